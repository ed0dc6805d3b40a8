package consumer_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func onBothBrokers(t *testing.T, partitions int, test func(*testing.T, *kafkaFixture)) {
	t.Run("Kafka", func(t *testing.T) { test(t, newKafkaFixture(t, partitions)) })
	t.Run("kfake", func(t *testing.T) {
		s, _ := newKfakeFixture(t, partitions)
		test(t, s)
	})
}

// Three of the four partitions are in a slow batch, so at least one of them has to move.
func TestRebalance_SlowBatchHoldsUpOnlyItsPartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothBrokers(t, 4, func(t *testing.T, s *kafkaFixture) {
		var slow atomic.Int64
		var mu sync.Mutex
		var offsets []int64
		proceed := make(chan struct{})
		release := sync.OnceFunc(func() { close(proceed) })
		defer release()
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			if batch[0].Partition > 0 {
				slow.Add(1)
				<-proceed
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			for i := range batch {
				offsets = append(offsets, batch[i].Offset)
			}
			return nil
		})

		sent := 0
		roundTrip := func() {
			s.publish(t, 0, sent, 10)
			sent += 10
			eventually(t, "the idle partition is read", func() bool {
				mu.Lock()
				defer mu.Unlock()
				return len(offsets) >= sent
			})
		}

		cfg := s.config()
		cfg.Drain = time.Hour
		first := run(t, cfg, h)
		for p := range int32(3) {
			s.publish(t, 1+p, 0, 1)
		}
		eventually(t, "the slow batches run", func() bool { return slow.Load() == 3 })

		second := run(t, cfg, h)
		// Do not wait for the second process to join. If it misses this round of the rebalance, the
		// next round needs the first process, which is waiting for the slow batches.
		eventually(t, "the first process has its revocation", func() bool {
			roundTrip()
			return strings.Contains(first.log.String(), "a rebalance is slow")
		})
		for range 5 {
			roundTrip()
		}

		release()
		eventually(t, "the second process has its share", func() bool {
			roundTrip()
			return len(second.Status().Partitions) == 2
		})
		roundTrip()

		mu.Lock()
		defer mu.Unlock()
		for i, offset := range offsets {
			if offset != int64(i) {
				t.Fatalf("got the offset %d after %d, want each once and in order", offset, i-1)
			}
		}
	})
}

func TestStaticMember_ReadsTopicAddedAtRestart(t *testing.T) {
	tier.Set(t, tier.Kafka)
	onBothBrokers(t, 2, func(t *testing.T, s *kafkaFixture) {
		t.Parallel()
		cfg := s.config()
		cfg.Instance = "pod-0"
		h := consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil })
		first := run(t, cfg, h)
		eventually(t, "the first release runs", func() bool { return len(first.Status().Partitions) == 2 })

		first.cancel()
		<-first.done
		added := fmt.Sprint(s.topic, "-added")
		s.create(t, added, 2)
		cfg.Topics = append(cfg.Topics, added)

		second := run(t, cfg, h, func(c *consumer.Consumer) { c.SetPollInterval(time.Second) })
		eventually(t, "both topics are read", func() bool {
			status := second.Status()
			return len(status.Partitions) == 4 && status.Err == nil && status.Joined
		})
	})
}
