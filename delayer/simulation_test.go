package delayer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/sink"
)

// simulation is an in-memory Kafka and the pairs that the cluster knows.
type simulation struct {
	*memory

	t    *testing.T
	logs *lines
	seq  int64

	mu      sync.Mutex
	pairs   []kafkasync.Pair
	changes chan struct{}
}

// simulate runs a test in a testing/synctest bubble, with virtual time.
func simulate(t *testing.T, tell func(t *testing.T, w *simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &simulation{memory: newMemory(), t: t, logs: &lines{}, changes: make(chan struct{})}
		t.Cleanup(func() {
			for _, wrong := range w.APIViolations() {
				t.Error(wrong)
			}
		})

		tell(t, w)
	})
}

// topic creates a topic whose messages have these delays.
func (s *simulation) topic(name string, partitions int, delays ...time.Duration) {
	s.CreateTopic(name, partitions, false)
	s.use(name, delays...)
}

// use adds the pairs of a topic and these delays to those that the cluster knows.
func (s *simulation) use(topic string, delays ...time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, delay := range delays {
		s.pairs = append(s.pairs, s.pair(topic, delay))
	}

	close(s.changes)
	s.changes = make(chan struct{})
}

// release removes a pair.
func (s *simulation) release(topic string, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pairs = slices.DeleteFunc(s.pairs, func(p kafkasync.Pair) bool { return p.Topic == topic && p.Delay == delay })
	close(s.changes)
	s.changes = make(chan struct{})
}

func (s *simulation) known() ([]kafkasync.Pair, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.pairs), s.changes
}

// message returns the pipeline's next message, about a row.
func (s *simulation) message(topic string, row int, delay time.Duration) kafkasync.Message {
	s.seq++
	return kafkasync.Message{
		Topic:    topic,
		Key:      fmt.Appendf(nil, "%d", row),
		Value:    fmt.Appendf(nil, `{"id":%d}`, row),
		Op:       kafkasync.Updated,
		Pipeline: "shop", Table: "public.products", Seq: s.seq, Committed: time.Now(), Pos: "0/16B3748", Delay: delay,
	}
}

// send publishes the messages of rows from first to last.
func (s *simulation) send(topic string, first, last int, delay time.Duration) {
	s.t.Helper()
	for row := first; row <= last; row++ {
		s.publish(s.message(topic, row, delay))
	}
}

func (s *simulation) publish(msgs ...kafkasync.Message) {
	s.t.Helper()
	if _, err := s.write(nil, msgs...); err != nil {
		s.t.Fatal(err)
	}
}

// sleep lets virtual time pass.
func (s *simulation) sleep(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// node is a process that runs delayers.
type node struct {
	process

	w     *simulation
	clock *Clock
	sized []int // the number of partitions that each membership was opened for
	seats []*grouptest.Member
	wrap  func(GroupClient) GroupClient // may be nil
}

// node starts a process that reads its time from now; nil means an accurate clock.
func (s *simulation) node(now func() time.Time) *node {
	n := &node{w: s}
	n.now = now
	n.clock = NewClock(n.wall)
	return n
}

// ahead returns a clock that is ahead of the true time by this much.
func ahead(by time.Duration) func() time.Time {
	return func() time.Time { return time.Now().Add(by) }
}

func (n *node) make(delay time.Duration) *Delayer {
	n.w.t.Helper()
	d, err := New(Config{
		Name: "kafkasync", Delay: delay, Pairs: n.w.known, Clock: n.clock,
		Logger:   slog.New(slog.NewTextHandler(n.w.logs, nil)),
		OpenSink: func(context.Context) (sink.Sink, error) { return n.sink() },
		open:     func(partitions int) (GroupClient, error) { return n.open(delay, partitions) },
	})
	if err != nil {
		n.w.t.Fatal(err)
	}
	return d
}

func (n *node) sink() (sink.Sink, error) {
	if err := n.pass("OpenSink"); err != nil {
		return nil, err
	}
	return &memSink{m: n.w.memory, process: &n.process, clock: n.clock}, nil
}

func (n *node) open(delay time.Duration, partitions int) (GroupClient, error) {
	if err := n.pass("Open"); err != nil {
		return nil, err
	}

	x := n.w.Group(ConsumerGroupName("kafkasync", delay)).Join(partitions, n.pass)
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.sized = append(n.sized, partitions)
	n.seats = append(n.seats, x)

	member := &processMember{x, &n.process}
	if n.wrap != nil {
		return n.wrap(member), nil
	}
	return member, nil
}

// running is a delayer that a test has started.
type running struct {
	*Delayer

	t    *testing.T
	end  context.CancelFunc
	done chan error
}

// run runs a delayer until the test ends, or stop is called.
func (n *node) run(delay time.Duration) *running {
	ctx, end := context.WithCancel(n.w.t.Context())
	r := &running{Delayer: n.make(delay), t: n.w.t, end: end, done: make(chan error, 1)}
	go func() { r.done <- r.Run(ctx) }()
	n.w.t.Cleanup(func() { r.end() })
	return r
}

// stop ends the run and returns how long that took. It fails the test if the run has failed.
func (r *running) stop() time.Duration {
	r.t.Helper()
	began := time.Now()
	r.end()

	if err := <-r.done; !errors.Is(err, context.Canceled) {
		r.t.Errorf("got %v from a canceled run, want context.Canceled", err)
	}
	return time.Since(began)
}

// counts returns the delayer's Counts of a topic.
func (r *running) counts(topic string) Counts {
	r.t.Helper()
	all, _ := r.Status().Snapshot()
	for _, c := range all {
		if c.Topic == topic {
			return c
		}
	}
	r.t.Fatalf("got counts of %d topics, want %s among them", len(all), topic)
	panic("unreachable")
}

// lines collects the lines of a log.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

// find returns the lines with a text.
func (l *lines) find(text string) (found []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.buf.String()) {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// jumped returns a time whose wall clock was stepped while its monotonic clock was not. Times in a
// synctest bubble have no monotonic reading.
func jumped(t time.Time, by time.Duration) time.Time {
	// The bit for a time with both clocks, and the position of the wall clock's seconds.
	const both, seconds = 1 << 63, 30
	var made time.Time
	inside := (*struct {
		wall uint64 // since 1885
		ext  int64  // the monotonic clock
		loc  *time.Location
	})(unsafe.Pointer(&made))

	since := time.Unix(0, 0).Sub(time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC)) + time.Duration(t.UnixNano()) + by
	inside.wall = both | uint64(since/time.Second)<<seconds | uint64(since%time.Second)
	inside.ext = t.UnixNano()
	return made
}

func TestSimulatedClockJump_ChangesOnlyWallClock(t *testing.T) {
	for _, by := range []time.Duration{0, time.Hour, -time.Hour} {
		now := time.Now()
		then := jumped(now, by)
		if got := then.Round(0).Sub(now.Round(0)); got != by || then.Sub(jumped(now, 0)) != 0 {
			t.Errorf("got a jump by %s of the wall clock and by %s of the other, want %s and 0",
				got, then.Sub(jumped(now, 0)), by)
		}
	}
}
