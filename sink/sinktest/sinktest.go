// Package sinktest provides the conformance suite that every Sink must pass, and an in-memory Sink
// with scripted failures.
//
// A Sink that passes Run is fit for a pipeline. Run uses only the Sink's methods and the Harness's
// reader.
package sinktest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// cancelTimeout is how long Publish may take to return after its context has ended.
const cancelTimeout = 5 * time.Second

// Harness gives the suite access to one kind of sink.
type Harness struct {
	// Open opens a sink that publishes to the backend under test, such as a Kafka cluster.
	Open func(t *testing.T) sink.Sink
	// Topic returns the name of an unused topic, and how many partitions it has (or will have).
	Topic func(t *testing.T) (name string, partitions int32)
	// Read waits until the topic has at least n records, and returns all of its records. The
	// records of each partition are in order.
	Read func(t *testing.T, topic string, n int) []Record
	// Drop deletes a topic, and returns once it no longer exists.
	Drop func(t *testing.T, topic string)
	// Break makes the next Publish of s fail.
	Break func(t *testing.T, s sink.Sink)
	// Stuck opens a sink whose Publish waits until its context ends.
	Stuck func(t *testing.T) sink.Sink
	// Large is a batch size in bytes that exceeds the sink's in-flight limit.
	Large int
}

// Run tests everything that a Sink must do.
func Run(t *testing.T, h Harness) {
	t.Helper()
	tests := []struct {
		name string
		run  func(*testing.T, Harness)
	}{
		{"what Publish returned nil for is durable", testPublishedMessagesAreDurable},
		{"messages of one key keep their order", testKeepsOrderPerKey},
		{"a truncate reaches every partition, in its place", testTruncateReachesAllPartitions},
		{"a tombstone has no value, a message without key no key", testKeepsTombstoneAndEmptyKey},
		{"publishing nothing succeeds", testEmptyPublishSucceeds},
		{"the messages are the caller's after Publish", testCallerMayReuseMessages},
		{"a batch above the bound in flight passes", testPublishesBatchAboveInFlightLimit},
		{"the end of the context returns promptly", testCancellationStopsPublish},
		{"a sink that failed is of no further use, and a new one continues", testUnusableAfterFailure},
		{"a closed sink refuses, and closes twice", testUnusableAfterClose},
		{"what is published lies behind where the topic was located", testReportsEndOffsets},
		{"a topic that was created again is another", testRecreatedTopicHasNewID},
		{"a log that was cut back is noticed", testDetectsLogTruncation},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) { test.run(t, h) })
	}
}

func testPublishedMessagesAreDurable(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)

	want := Messages(topic, 1, 100)
	for i := 1; i < 10; i++ { // the rows of one transaction, each with its own changes
		want[i].Committed = want[0].Committed
		want[i].Changes = fmt.Appendf(nil, `{"n":[null,%d]}`, i/2)
	}
	mustPublish(t, s, want)
	closeSink(t, s)

	got := h.Read(t, topic, len(want))
	if len(got) != len(want) {
		t.Fatalf("got %d records, want %d", len(got), len(want))
	}

	bySeq := make(map[int64]Record)
	for _, r := range got {
		bySeq[r.Seq] = r
	}
	for _, m := range want {
		got := bySeq[m.Seq]
		got.Partition, got.Offset = 0, 0
		if FormatMessage(got) != FormatMessage(m) {
			t.Errorf("got  %s\nwant %s", FormatMessage(got), FormatMessage(m))
		}
	}
}

func testKeepsOrderPerKey(t *testing.T, h Harness) {
	const keys, rounds = 20, 50
	topic, _ := h.Topic(t)
	s := h.Open(t)

	var msgs []kafkasync.Message
	for range rounds {
		msgs = append(msgs, Messages(topic, int64(len(msgs)+1), keys)...)
	}
	for i := range msgs {
		msgs[i].Key = fmt.Append(nil, i%keys)
	}

	// Publish in several calls, because the order must hold across calls as well as within one.
	for some := range slices.Chunk(msgs, 130) {
		mustPublish(t, s, some)
	}
	closeSink(t, s)

	last := make(map[string]int64)
	home := make(map[string]int32)
	for _, r := range h.Read(t, topic, keys*rounds) {
		key := string(r.Key)
		if r.Seq <= last[key] {
			t.Fatalf("key %s: got seq %d after %d, want them to grow", key, r.Seq, last[key])
		}
		if at, ok := home[key]; ok && at != r.Partition {
			t.Fatalf("key %s: got partitions %d and %d, want one", key, at, r.Partition)
		}
		last[key] = r.Seq
		home[key] = r.Partition
	}

	if len(last) != keys {
		t.Errorf("got %d keys, want %d", len(last), keys)
	}
}

func testTruncateReachesAllPartitions(t *testing.T, h Harness) {
	const before, after = 200, 200
	topic, partitions := h.Topic(t)
	s := h.Open(t)

	msgs := Messages(topic, 1, before+1+after)
	cut := &msgs[before]
	cut.Op = kafkasync.Truncated
	cut.Key = nil
	cut.Value = []byte(`{"id":null}`)
	cut.Delay = 0

	mustPublish(t, s, msgs)
	closeSink(t, s)

	seen := make(map[int32]bool)
	for _, r := range h.Read(t, topic, before+after+int(partitions)) {
		switch {
		case r.Op == kafkasync.Truncated:
			if seen[r.Partition] || r.Key != nil || string(r.Value) != `{"id":null}` {
				t.Errorf("got %s, want one truncate without key on each partition", FormatMessage(r))
			}
			seen[r.Partition] = true
		case seen[r.Partition] != (r.Seq > cut.Seq):
			t.Errorf("partition %d: got seq %d on the wrong side of the truncate %d", r.Partition, r.Seq, cut.Seq)
		}
	}

	if len(seen) != int(partitions) {
		t.Errorf("got the truncate on %d partitions, want %d", len(seen), partitions)
	}
}

func testKeepsTombstoneAndEmptyKey(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)

	msgs := Messages(topic, 1, 2)
	msgs[0].Value = nil
	msgs[1].Key = []byte{}
	mustPublish(t, s, msgs)
	closeSink(t, s)

	for _, r := range h.Read(t, topic, 2) {
		if r.Seq == 1 && r.Value != nil {
			t.Errorf("tombstone: got value %q, want none", r.Value)
		}
		if r.Seq == 2 && (r.Key == nil || len(r.Key) != 0) {
			t.Errorf("empty key: got %#v, want one that is empty", r.Key)
		}
	}
}

func testEmptyPublishSucceeds(t *testing.T, h Harness) {
	s := h.Open(t)
	mustPublish(t, s, nil)
	mustPublish(t, s, []kafkasync.Message{})
	closeSink(t, s)
}

func testCallerMayReuseMessages(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)

	msgs := Messages(topic, 1, 50)
	mustPublish(t, s, msgs)
	for i := range msgs {
		for _, memory := range [][]byte{msgs[i].Key, msgs[i].Value} {
			copy(memory, bytes.Repeat([]byte{'X'}, len(memory)))
		}
	}

	mustPublish(t, s, Messages(topic, 51, 50))
	closeSink(t, s)

	for _, r := range h.Read(t, topic, 100) {
		if bytes.Contains(r.Key, []byte("X")) || bytes.Contains(r.Value, []byte("X")) {
			t.Fatalf("got %s, want what it was when Publish was called", FormatMessage(r))
		}
	}
}

func testPublishesBatchAboveInFlightLimit(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)

	const value = 16 << 10 // some of the messages are much larger than the others
	var msgs []kafkasync.Message
	for size := 0; size < h.Large; size += value {
		more := Messages(topic, int64(len(msgs)+1), 10)
		more[0].Value = fmt.Appendf(nil, `{"id":%d,"text":"%s"}`, more[0].Seq, strings.Repeat("x", value))
		msgs = append(msgs, more...)
	}

	mustPublish(t, s, msgs)
	closeSink(t, s)
	if got := len(h.Read(t, topic, len(msgs))); got != len(msgs) {
		t.Errorf("got %d records, want %d", got, len(msgs))
	}
}

func testCancellationStopsPublish(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Stuck(t)

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Publish(ctx, Messages(topic, 1, 10)) }()
	select {
	case err := <-done:
		t.Fatalf("got %v before the context ended, want it to wait", err)
	case <-time.After(300 * time.Millisecond):
	}

	cancel()
	ended := time.Now()
	select {
	case err := <-done:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the context's error", err)
		}
	case <-time.After(cancelTimeout):
		t.Fatalf("got no return %s after the context ended", cancelTimeout)
	}

	closeSink(t, s)
	if took := time.Since(ended); took > cancelTimeout {
		t.Errorf("got %s for return and close, want less than %s", took, cancelTimeout)
	}
}

func testUnusableAfterFailure(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)
	mustPublish(t, s, Messages(topic, 1, 10))

	h.Break(t, s)
	second := Messages(topic, 11, 10)
	if err := s.Publish(t.Context(), second); err == nil {
		t.Fatal("broken sink: got nil, want an error")
	}
	if err := s.Publish(t.Context(), Messages(topic, 21, 10)); err == nil {
		t.Error("after an error: got nil, want an error")
	}
	closeSink(t, s)

	s = h.Open(t)
	mustPublish(t, s, second)
	closeSink(t, s)

	seen := make(map[int64]int)
	for _, r := range h.Read(t, topic, 20) {
		seen[r.Seq]++
	}
	for seq := int64(1); seq <= 30; seq++ {
		switch n := seen[seq]; {
		case seq <= 10 && n != 1:
			t.Errorf("seq %d: got it %d times, want once", seq, n)
		case seq > 10 && seq <= 20 && n == 0:
			t.Errorf("seq %d: got nothing, want it at least once", seq)
		case seq > 20 && n != 0:
			t.Errorf("seq %d: got it %d times, want nothing from a sink that has failed", seq, n)
		}
	}
}

func testUnusableAfterClose(t *testing.T, h Harness) {
	topic, _ := h.Topic(t)
	s := h.Open(t)
	closeSink(t, s)
	if err := s.Publish(t.Context(), Messages(topic, 1, 1)); err == nil {
		t.Error("publishing after Close: got nil, want an error")
	}
	if err := s.EnsureTopicsExist(t.Context(), []string{topic}); err == nil {
		t.Error("preparing after Close: got nil, want an error")
	}
	closeSink(t, s)
}

func mustPublish(t *testing.T, s sink.Sink, msgs []kafkasync.Message) {
	t.Helper()
	if err := s.Publish(t.Context(), msgs); err != nil {
		t.Fatalf("publishing %d messages: %v", len(msgs), err)
	}
}

func closeSink(t *testing.T, s sink.Sink) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatalf("closing: %v", err)
	}
}
