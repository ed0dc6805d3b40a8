package sinktest

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

func testReportsEndOffsets(t *testing.T, h Harness) {
	const before, after, delay = 100, 50, 5 * time.Minute
	topic, partitions := h.Topic(t)
	s := h.Open(t)

	fresh := mustPrepareDelayedTopic(t, s, topic, delay)
	if fresh.Topic != topic || fresh.Delay != delay || !reflect.DeepEqual(fresh.Ends, make([]int64, partitions)) {
		t.Errorf("of a new topic: got %+v, want %s, %s and the beginning of %d partitions", fresh, topic, delay, partitions)
	}

	mustPublish(t, s, Messages(topic, 1, before))
	pair := mustPrepareDelayedTopic(t, s, topic, delay)
	if pair.ID != fresh.ID || len(pair.Ends) != int(partitions) {
		t.Fatalf("of the topic in use: got %+v, want the same id as in %+v and as many partitions", pair, fresh)
	}

	mustPublish(t, s, Messages(topic, before+1, after))
	closeSink(t, s)
	for _, r := range h.Read(t, topic, before+after) {
		if end := pair.Ends[r.Partition]; (r.Seq > before) != (r.Offset >= end) {
			t.Errorf("got seq %d at %d on partition %d that ended at %d, want it on the other side", r.Seq, r.Offset, r.Partition, end)
		}
	}

	if _, err := PrepareDelayedTopic(t.Context(), s, topic, delay); err == nil {
		t.Error("locating after Close: got nil, want an error")
	}
}

func testRecreatedTopicHasNewID(t *testing.T, h Harness) {
	topic, partitions := h.Topic(t)
	s := h.Open(t)
	mustPublish(t, s, Messages(topic, 1, 10))
	was := mustPrepareDelayedTopic(t, s, topic, time.Minute)
	closeSink(t, s)

	h.Drop(t, topic)
	s = h.Open(t)
	is := mustPrepareDelayedTopic(t, s, topic, time.Minute)
	closeSink(t, s)

	if is.ID == was.ID || !reflect.DeepEqual(is.Ends, make([]int64, partitions)) {
		t.Errorf("got %+v after %+v, want another id and the beginnings", is, was)
	}
}

func mustPrepareDelayedTopic(t *testing.T, s sink.Sink, topic string, delay time.Duration) kafkasync.Pair {
	t.Helper()
	pair, err := PrepareDelayedTopic(t.Context(), s, topic, delay)
	if err != nil {
		t.Fatalf("locating topic %s: %v", topic, err)
	}
	return pair
}

// PrepareDelayedTopic calls PrepareDelayedTopics for one topic.
func PrepareDelayedTopic(ctx context.Context, s sink.Sink, topic string, delay time.Duration) (kafkasync.Pair, error) {
	pairs := []kafkasync.Pair{{Topic: topic, Delay: delay}}
	err := s.PrepareDelayedTopics(ctx, pairs)
	return pairs[0], err
}
