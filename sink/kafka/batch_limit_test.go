package kafka_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// publishWithRestarts replaces the sink after each refused batch, as a pipeline and a delayer do.
// It returns any other error.
func publishWithRestarts(t *testing.T, cfg kafka.Config, health *kafka.Health, msgs []kafkasync.Message) (err error) {
	t.Helper()

	const enoughToReachSingleMessages = 9
	for range enoughToReachSingleMessages {
		s := open(t, cfg, kafka.Options{Health: health})
		err = s.Publish(t.Context(), msgs)
		_ = s.Close() // always nil

		if kafkasync.ClassOf(err) != kafkasync.Retry || !strings.HasPrefix(fmt.Sprint(err), "a batch of up to") {
			break
		}
	}

	return err
}

func randomBytes(seed byte, size int) []byte {
	bytes := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(bytes) // never fails
	return bytes
}

func TestPublish_SendsSmallerBatchesIfTopicRefusesLargeOnes(t *testing.T) {
	tier.Set(t, tier.Integration)

	for name, c := range map[string]struct {
		partitions int
		codec      string
	}{
		"librdkafka": {1, "none"},
		"franz-go":   {3, "none"},
		"beside a large message that compresses well": {1, "gzip"},
	} {
		t.Run(name, func(t *testing.T) {
			topic := devtest.Topic(t)
			createTopic(t, topic, c.partitions, map[string]string{"max.message.bytes": "30000"})

			cfg := sinkConfig(t)
			cfg.Properties = map[string]string{"compression.type": c.codec, "linger.ms": "1000"}

			msgs := sinktest.Messages(topic, 1, 250)
			for i := range msgs {
				msgs[i].Value = randomBytes(byte(i), 1000)
			}
			if c.codec != "none" {
				msgs[100].Value = make([]byte, 400_000)
			}

			health := &kafka.Health{}
			if err := publishWithRestarts(t, cfg, health, msgs); err != nil {
				t.Fatalf("got %v, want all messages published", err)
			}

			seen := map[int64]bool{}
			for _, r := range read(t, topic, len(msgs)) {
				seen[r.Seq] = true
			}
			if len(seen) != len(msgs) {
				t.Errorf("got %d messages, want %d", len(seen), len(msgs))
			}

			notes := health.Notes()
			if len(notes) != 1 || !strings.Contains(notes[0], topic+" has refused a larger one") {
				t.Errorf("got the notes %q, want only the limit on batches", notes)
			}
		})
	}
}
