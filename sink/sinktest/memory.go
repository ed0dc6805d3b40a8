package sinktest

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
)

var _ sink.Sink = (*MemorySink)(nil)

// ErrScripted is the error of the call that FailPublishAt makes fail.
var ErrScripted = errors.New("scripted failure")

// Record is one durable record: a copy of the message, with Partition and
// Offset as a reader would see them.
type Record = kafkasync.Message

// Memory is a store of messages that outlives the sinks opened on it, as a
// Kafka cluster does. The zero value has 1 partition per topic and never fails.
// It is safe for concurrent use.
type Memory struct {
	Partitions int32 // of every topic; 0: 1
	Anonymous  bool  // topics have no ids

	// Before, if set, is called at the start of each Publish. Its argument `call` numbers the
	// Publish calls of all sinks, from 1. If Before returns an error, Publish stores only the first
	// `accept` messages, and then fails with that error. Before may block until ctx ends, and must
	// not retain msgs.
	Before func(ctx context.Context, call int, msgs []kafkasync.Message) (accept int, err error)

	mu      sync.Mutex
	calls   int
	records []Record
	next    map[partitionKey]int64
	dropped map[string]int // how often each topic was dropped
	created map[string]bool
	refused map[string]*kafkasync.Fault
}

type partitionKey struct {
	topic     string
	partition int32
}

// FailPublishAt returns a hook for Memory.Before: Publish call number `call` stores its first
// `accept` messages and then fails with ErrScripted. Every other call succeeds.
func FailPublishAt(call, accept int) func(context.Context, int, []kafkasync.Message) (int, error) {
	return func(_ context.Context, c int, _ []kafkasync.Message) (int, error) {
		if c == call {
			return accept, ErrScripted
		}
		return 0, nil
	}
}

// Open returns a new sink on the store.
func (m *Memory) Open(context.Context) (*MemorySink, error) {
	return &MemorySink{store: m, seen: map[string][]int64{}}, nil
}

// Records returns a copy of all durable records, in write order.
func (m *Memory) Records() []Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.records)
}

// DropTopic deletes a topic and its records. The next use recreates it.
func (m *Memory) DropTopic(topic string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.records = slices.DeleteFunc(m.records, func(r Record) bool { return r.Topic == topic })
	for p := range m.partitions() {
		delete(m.next, partitionKey{topic, p})
	}

	if m.dropped == nil {
		m.dropped = make(map[string]int)
	}
	m.dropped[topic]++
	delete(m.created, topic)
}

// PublishCallCount returns how many times Publish has been called, over all sinks.
func (m *Memory) PublishCallCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls
}

func (m *Memory) partitions() int32 { return max(1, m.Partitions) }

func (m *Memory) countPublishCall() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.calls++
	return m.calls
}

func (m *Memory) store(msgs []kafkasync.Message) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for i := range msgs {
		if msgs[i].Op == kafkasync.Truncated {
			for p := range m.partitions() {
				m.append(&msgs[i], p)
			}
			continue
		}

		h := fnv.New32a()
		_, _ = h.Write(msgs[i].Key) // a hash never fails
		m.append(&msgs[i], int32(h.Sum32()%uint32(m.partitions())))
	}
}

func (m *Memory) append(msg *kafkasync.Message, partition int32) {
	if m.next == nil {
		m.next = make(map[partitionKey]int64)
	}

	at := partitionKey{msg.Topic, partition}
	r := *msg
	// The caller may reuse the message's memory after Publish. Clone keeps nil as nil.
	r.Key = slices.Clone(msg.Key)
	r.Value = slices.Clone(msg.Value)
	r.Partition = partition
	r.Offset = m.next[at]

	m.next[at]++
	m.records = append(m.records, r)
}

// topicIDAndEndOffsets returns a topic's ID and end offsets, creating the topic if necessary.
func (m *Memory) topicIDAndEndOffsets(topic string) (id string, ends []int64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.created == nil {
		m.created = make(map[string]bool)
	}
	m.created[topic] = true

	for p := range m.partitions() {
		ends = append(ends, m.next[partitionKey{topic, p}])
	}
	if m.Anonymous {
		return "", ends
	}
	return fmt.Sprintf("%s-%d", topic, m.dropped[topic]+1), ends
}

// MemorySink is a sink that publishes to an in-memory fake of Kafka (the type Memory). It is not
// safe for concurrent use.
type MemorySink struct {
	store  *Memory
	mu     sync.Mutex
	seen   map[string][]int64 // end offsets by topic, as in sink.Topic
	broken error
}

// Publish stores the messages, or as many of them as the hook Memory.Before accepts.
func (s *MemorySink) Publish(ctx context.Context, msgs []kafkasync.Message) error {
	if err := s.checkUsable(ctx); err != nil {
		return err
	}

	if err := s.store.refusalOf(slicesx.Map(msgs, func(m kafkasync.Message) string { return m.Topic })); err != nil {
		s.broken = err
		return err
	}

	accept := len(msgs)
	var err error
	call := s.store.countPublishCall()
	if before := s.store.Before; before != nil {
		var n int
		if n, err = before(ctx, call, msgs); err != nil {
			accept = min(n, len(msgs))
		}
	}

	grown := s.trackEndOffsets(msgs[:accept])
	s.store.store(msgs[:accept])
	if cut := grown(); err == nil {
		err = cut
	}

	if !errors.As(err, new(*sink.PartialError)) {
		s.broken = err
	}
	return err
}

// PrepareDelayedTopics sets the topics' IDs and current end offsets. It never waits.
func (s *MemorySink) PrepareDelayedTopics(ctx context.Context, pairs []kafkasync.Pair) error {
	if err := s.checkUsable(ctx); err != nil {
		return err
	}
	for i := range pairs {
		pairs[i].ID, pairs[i].Ends = s.store.topicIDAndEndOffsets(pairs[i].Topic)
	}
	return nil
}

func (s *MemorySink) checkUsable(ctx context.Context) error {
	if s.broken != nil {
		return errors.Join(errors.New("the sink is of no further use"), s.broken)
	}
	s.broken = ctx.Err()
	return s.broken
}

// Close makes the sink unusable; the store keeps its records.
func (s *MemorySink) Close() error {
	s.broken = errors.New("the sink is closed")
	return nil
}
