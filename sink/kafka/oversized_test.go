package kafka_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// Only a real broker checks the sequence numbers of the producer's new epochs.
func TestPublish_ContinuesBehindOversizedMessages(t *testing.T) {
	tier.Set(t, tier.Integration)
	topic := devtest.Topic(t)
	createTopic(t, topic, 3, map[string]string{"max.message.bytes": "100000"})

	// The first is its partition's first record, and librdkafka refuses the second by itself.
	oversized := map[int64]int{1: 130_000, 12: 2_000_000, 13: 120_000, 30: 110_000, 31: 105_000, 40: 101_000}
	msgs := sinktest.Messages(topic, 1, 40)
	msgs[20].Value = randomBytes(0, 90_000)

	var want []int64
	for i := range msgs {
		if size, isOversized := oversized[msgs[i].Seq]; isOversized {
			msgs[i].Value = randomBytes(byte(i), size)
			if msgs[i].Seq == 30 { // its header is what makes it too large
				msgs[i].Value, msgs[i].Changes = msgs[i].Value[:8], msgs[i].Value[8:]
			}
		} else {
			want = append(want, msgs[i].Seq)
		}
	}

	s := open(t, sinkConfig(t), kafka.Options{})
	for range oversized {
		err := s.Publish(t.Context(), msgs)
		partial, ok := errors.AsType[*sink.PartialError](err)
		if !ok || oversized[msgs[partial.Durable].Seq] == 0 {
			t.Fatalf("got %v, want a stop at an oversized message", err)
		}
		msgs = msgs[partial.Durable+1:]
	}

	got := slicesx.Map(read(t, topic, len(want)), func(r record) int64 { return r.Seq })
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got the messages %v, want %v", got, want)
	}
}
