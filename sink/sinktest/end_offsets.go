package sinktest

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// ErrCutBack reports a log truncation: Publish got lower offsets than earlier messages had.
var ErrCutBack = errors.New("the log was cut back")

func testDetectsLogTruncation(t *testing.T, h Harness) {
	topic, partitions := h.Topic(t)
	s := h.Open(t)
	mustPublish(t, s, Messages(topic, 1, 100))
	acknowledged := s.AckedEndOffsets()
	polled := mustFetchTopic(t, s, topic)
	closeSink(t, s)
	if len(acknowledged) != 1 || acknowledged[0].Name != topic ||
		len(polled.Ends) != int(partitions) || !reflect.DeepEqual(acknowledged[0].Ends, polled.Ends) {
		t.Fatalf("got %+v acknowledged, want one topic that ends as in %+v", acknowledged, polled)
	}

	// Give a new sink the end offsets that the first sink reached. The log is intact, so publishing
	// must succeed.
	s = h.Open(t)
	mustEnsureTopicExists(t, s, topic)
	s.SetKnownEndOffsets([]sink.Topic{polled, {Name: "unused", Ends: []int64{1}}})
	mustPublish(t, s, Messages(topic, 101, 100))
	polled = mustFetchTopic(t, s, topic)
	closeSink(t, s)

	// A sink that expects a higher end offset detects a log truncation.
	s = h.Open(t)
	mustEnsureTopicExists(t, s, topic)
	expected := sink.Topic{Name: topic, Ends: slices.Clone(polled.Ends)}
	for p := range expected.Ends {
		expected.Ends[p] += 1000
	}
	s.SetKnownEndOffsets([]sink.Topic{expected})

	if err := s.Publish(t.Context(), Messages(topic, 201, 100)); err == nil {
		t.Error("of messages with lower offsets than earlier ones: got nil, want an error")
	}

	found := s.AckedEndOffsets()
	if len(found) != 1 || !slices.ContainsFunc(found[0].Ends, func(end int64) bool { return end < 0 }) {
		t.Errorf("got %+v, want the complement of an end in %+v", found, expected)
	}
	for p, end := range found[0].Ends {
		if end != expected.Ends[p] && end != ^expected.Ends[p] {
			t.Errorf("partition %d: got the end %d, want %d or its complement", p, end, expected.Ends[p])
		}
	}
	closeSink(t, s)
}

func mustFetchTopic(t *testing.T, s sink.Sink, topic string) sink.Topic {
	t.Helper()
	found, err := s.FetchTopics(t.Context(), []string{topic, topic + "-that-is-not-there"})
	if err != nil || len(found) == 0 || found[0].Name != topic {
		t.Fatalf("got %+v and %v, want the topic %s", found, err, topic)
	}
	return found[0]
}

func mustEnsureTopicExists(t *testing.T, s sink.Sink, topic string) {
	t.Helper()
	if err := s.EnsureTopicsExist(t.Context(), []string{topic}); err != nil {
		t.Fatal(err)
	}
}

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
		s.ensureTopic(topic)
	}
	return err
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
		if s.store.topicExists(name) {
			id, ends := s.store.topicIDAndEndOffsets(name)
			topics = append(topics, sink.Topic{Name: name, ID: id, Ends: ends})
		}
	}
	return topics, ctx.Err()
}
