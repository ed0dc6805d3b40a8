package sinktest

import (
	"reflect"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/sink"
)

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
