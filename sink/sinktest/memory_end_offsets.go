package sinktest

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// ErrCutBack reports a log truncation: Publish got lower offsets than earlier messages had.
var ErrCutBack = errors.New("the log was cut back")

func (m *Memory) topicExists(topic string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.created[topic]
}

// TruncateLog truncates each partition of a topic at an offset.
func (m *Memory) TruncateLog(topic string, end int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.records = slices.DeleteFunc(m.records, func(r Record) bool { return r.Topic == topic && r.Offset >= end })
	for p := range m.partitions() {
		at := partitionKey{topic, p}
		m.next[at] = min(m.next[at], end)
	}
}

// EnsureTopicsExist creates the topics in the in-memory Kafka. It never waits.
func (s *MemorySink) EnsureTopicsExist(ctx context.Context, topics []string) error {
	err := s.checkUsable(ctx)
	for _, topic := range topics {
		if s.store.refusalOf([]string{topic}) == nil {
			s.ensureTopic(topic)
		}
	}

	return cmp.Or(err, s.store.refusalOf(topics))
}

// RefuseTopic makes Kafka refuse a topic with a fault, as without an ACL. A nil fault ends that.
func (m *Memory) RefuseTopic(topic string, why *kafkasync.Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.refused == nil {
		m.refused = map[string]*kafkasync.Fault{}
	}
	m.refused[topic] = why
}

// refusalOf returns a sink.RefusedTopicsError if any of the topics is refused.
func (m *Memory) refusalOf(topics []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	refused := map[string]*kafkasync.Fault{}
	for _, topic := range topics {
		if why := m.refused[topic]; why != nil {
			refused[topic] = why
		}
	}
	return sink.RefuseTopics(refused)
}

// ensureTopic creates a topic if necessary, and returns its end offsets.
func (s *MemorySink) ensureTopic(topic string) []int64 {
	_, ends := s.store.topicIDAndEndOffsets(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen[topic] == nil {
		s.seen[topic] = make([]int64, len(ends))
	}
	return ends
}

// trackEndOffsets records the current end offsets of the messages' topics. Call it before storing
// the messages, and call checkTruncation afterwards. checkTruncation returns ErrCutBack if the
// messages got lower offsets than earlier messages.
func (s *MemorySink) trackEndOffsets(msgs []kafkasync.Message) (checkTruncation func() error) {
	before := map[string][]int64{}
	for i := range msgs {
		if topic := msgs[i].Topic; before[topic] == nil {
			before[topic] = s.ensureTopic(topic)
		}
	}

	return func() (err error) {
		s.mu.Lock()
		defer s.mu.Unlock()

		for topic, first := range before {
			_, ends := s.store.topicIDAndEndOffsets(topic)
			for p, seen := range s.seen[topic] {
				switch {
				case ends[p] == first[p] || seen < 0:
				case first[p] < seen:
					s.seen[topic][p] = ^seen
					err = ErrCutBack
				default:
					s.seen[topic][p] = ends[p]
				}
			}
		}
		return err
	}
}

// SetKnownEndOffsets implements sink.Sink.
func (s *MemorySink) SetKnownEndOffsets(topics []sink.Topic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range topics {
		if _, prepared := s.seen[t.Name]; prepared {
			s.seen[t.Name] = slices.Clone(t.Ends)
		}
	}
}

// AckedEndOffsets implements sink.Sink.
func (s *MemorySink) AckedEndOffsets() (topics []sink.Topic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, ends := range s.seen {
		topics = append(topics, sink.Topic{Name: name, Ends: slices.Clone(ends)})
	}
	return topics
}

// FetchTopics implements sink.Sink. A topic exists if it has been used since it was last dropped.
func (s *MemorySink) FetchTopics(ctx context.Context, names []string) (topics []sink.Topic, err error) {
	for _, name := range names {
		if s.store.topicExists(name) && s.store.refusalOf([]string{name}) == nil {
			id, ends := s.store.topicIDAndEndOffsets(name)
			topics = append(topics, sink.Topic{Name: name, ID: id, Ends: ends})
		}
	}
	return topics, cmp.Or(ctx.Err(), s.store.refusalOf(names))
}
