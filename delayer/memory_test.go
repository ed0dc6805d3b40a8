package delayer

import (
	"context"
	"errors"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

// memory is an in-memory Kafka. conform_test.go checks that it behaves like the real one.
type memory struct {
	*grouptest.Kafka

	latency time.Duration // until a published message arrives

	mu      sync.Mutex
	stalled chan struct{} // if set, nothing is acknowledged until it is closed
}

func newMemory() *memory {
	m := &memory{Kafka: grouptest.New()}
	m.Session, m.Trip = sessionTimeout, time.Millisecond
	return m
}

// pair returns the pair that a node would record now for a topic.
func (m *memory) pair(topic string, delay time.Duration) kafkasync.Pair {
	pair := kafkasync.Pair{Topic: topic, Delay: delay}
	m.InspectTopics(func(topics map[string]*grouptest.Topic) {
		pair.ID = topics[topic].ID
		for _, p := range topics[topic].Partitions {
			pair.Ends = append(pair.Ends, p.End())
		}
	})
	return pair
}

// stall holds back all acknowledgements until resume.
func (m *memory) stall() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stalled = make(chan struct{})
}

func (m *memory) resume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.stalled)
	m.stalled = nil
}

// partitionsFor returns the partitions that a message goes to, with the leaders that they wait for.
func (m *memory) partitionsFor(msg *kafkasync.Message) (to []int, led []chan struct{}) {
	m.InspectTopics(func(topics map[string]*grouptest.Topic) {
		if t := topics[msg.Topic]; t != nil {
			h := fnv.New32a()
			_, _ = h.Write(msg.Key) // a hash never fails
			for i, p := range t.Partitions {
				if msg.Op == kafkasync.Truncated || i == int(h.Sum32()%uint32(len(t.Partitions))) {
					to, led = append(to, i), append(led, p.Led)
				}
			}
		}
	})
	return to, led
}

// write appends messages as a node's sink would, and returns the brokers' time of the last one,
// zero if a topic does not show it.
func (m *memory) write(by *process, msgs ...kafkasync.Message) (appended time.Time, err error) {
	for i := range msgs {
		msg := &msgs[i]
		headers, _ := msg.AppendHeaders(nil, nil)
		to, _ := m.partitionsFor(msg)
		if len(to) == 0 {
			return time.Time{}, ck.NewError(ck.ErrUnknownTopicOrPart, "", false)
		}

		for _, p := range to {
			r, _ := m.Append(msg.Topic, p, grouptest.Record{
				Key:     msg.Key,
				Value:   msg.Value,
				Headers: headers,
				Written: by.wall(),
				By:      by,
			})
			if r.Appended {
				appended = r.Written
			}
		}
	}
	return appended, nil
}

var errDead = errors.New("the process is dead")

// process is a node, or a part of one, that can be frozen and killed. While it is frozen, its
// requests to Kafka are neither sent nor answered.
type process struct {
	fetchMode atomic.Int64 // the last group.FetchMode

	now   func() time.Time   // nil: its clock is right
	point func(string) error // called by pass, if set

	mu     sync.Mutex
	dead   bool
	frozen chan struct{}
}

func (p *process) wall() time.Time {
	if p == nil || p.now == nil {
		return time.Now()
	}
	return p.now()
}

func (p *process) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.frozen = make(chan struct{})
}

func (p *process) thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.frozen)
	p.frozen = nil
}

func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dead = true
}

// pass is called before and after each call of the process to Kafka.
func (p *process) pass(point string) error {
	if err := p.running(); err != nil || p.point == nil {
		return err
	}
	if err := p.point(point); err != nil {
		return err
	}
	return p.running() // the point may have frozen or killed it
}

// running waits while the process is frozen.
func (p *process) running() error {
	for {
		p.mu.Lock()
		dead, frozen := p.dead, p.frozen
		p.mu.Unlock()
		switch {
		case dead:
			return errDead
		case frozen == nil:
			return nil
		}
		<-frozen
	}
}

// processMember is the membership of a process. A dead process does not leave its group; its
// session times out later.
type processMember struct {
	*grouptest.Member

	process *process
}

// SetFetchMode records the mode. The simulated fetches take no time in any mode.
func (m *processMember) SetFetchMode(mode group.FetchMode) { m.process.fetchMode.Store(int64(mode)) }

func (m *processMember) Close() {
	m.process.mu.Lock()
	dead := m.process.dead
	m.process.mu.Unlock()
	if !dead {
		m.Member.Close()
	}
}

// memSink is the sink.Sink for a memory.
type memSink struct {
	sink.Sink // for what a delayer does not need

	m       *memory
	process *process
	clock   *Clock
	broken  error
}

// Publish implements sink.Sink.
func (s *memSink) Publish(ctx context.Context, msgs []kafkasync.Message) (err error) {
	if s.broken != nil {
		return s.broken
	}
	defer func() { s.broken = err }()

	if err := s.process.pass("Publish, before"); err != nil {
		return err
	}
	if !wait.For(ctx, s.m.latency) {
		return context.Cause(ctx)
	}

	for i := range msgs {
		_, led := s.m.partitionsFor(&msgs[i])
		if err := await(ctx, led...); err != nil {
			return err
		}
	}

	half := len(msgs) / 2
	if _, err := s.m.write(s.process, msgs[:half]...); err != nil {
		return err
	}
	if err := s.process.pass("Publish, half"); err != nil {
		return err
	}
	appended, err := s.m.write(s.process, msgs[half:]...)
	if err != nil {
		return err
	}

	if !wait.For(ctx, s.m.Trip) {
		return context.Cause(ctx)
	}

	s.m.mu.Lock()
	stalled := s.m.stalled
	s.m.mu.Unlock()
	if err := await(ctx, stalled); err != nil {
		return err
	}

	if err := s.process.pass("Publish, after"); err != nil {
		return err
	}
	if !appended.IsZero() {
		s.clock.ObserveBrokerTime(appended)
	}
	return nil
}

// await returns once all channels that are set are closed.
func await(ctx context.Context, all ...chan struct{}) error {
	for _, one := range all {
		if one == nil {
			continue
		}
		select {
		case <-one:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// Close implements sink.Sink.
func (s *memSink) Close() error {
	s.broken = errors.New("the sink is closed")
	return nil
}

// errRefused is a coordinator's answer to a member that its group has removed.
var errRefused = ck.NewError(ck.ErrUnknownMemberID, "", false)
