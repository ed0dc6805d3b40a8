package kafka_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestPublish_LeaderlessPartitionBlocksOnlyItsRecords(t *testing.T) {
	tier.Set(t, tier.Integration)
	cluster, cfg := startFake(t, kfake.SeedTopics(2, "products"))
	electLeader := devfake.MakePartitionsLeaderless(t, cluster, "products", 1)
	notified := make(chan error, 100)
	s := open(t, cfg, kafka.Options{Notify: func(err error) { notified <- err }})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	if err := s.EnsureTopicsExist(ctx, []string{"products"}); err != nil {
		t.Fatalf("preparing: %v", err)
	}

	msgs := sinktest.Messages("products", 1, 2)
	msgs[0].Key, msgs[1].Key = []byte("42"), []byte("1") // on the first and on the second partition
	if err := s.Publish(ctx, msgs[:1]); err != nil {
		t.Fatalf("publishing to the partition with a leader: %v", err)
	}

	// A pipeline asks for the ends before it publishes the first message with a delay.
	pair, err := sinktest.PrepareDelayedTopic(ctx, s, "products", time.Minute)
	if err != nil || !slices.Equal(pair.Ends, []int64{1, 0}) {
		t.Fatalf("locating: got %+v and %v, want the end 1, and 0 for the partition without a leader", pair, err)
	}

	done := inBackground(t, func() error { return s.Publish(ctx, msgs[1:]) })
	if reason := receive(t, notified, "a notification about the missing leader"); reason == nil || len(done) > 0 {
		t.Errorf("got the notification %v, and Publish ended: %t, want it to wait and to say so", reason, len(done) > 0)
	}

	electLeader()
	if err := receive(t, done, "Publish"); err != nil {
		t.Errorf("once there is a leader: got %v, want nil", err)
	}

	for _, r := range readFrom(t, cfg.Brokers, "products", 2) {
		if int64(r.Partition)+1 != r.Seq {
			t.Errorf("got seq %d on partition %d, want it on %d", r.Seq, r.Partition, r.Seq-1)
		}
	}
}

// While librdkafka does not know the partitions, the first record is counted for another partition
// than the one that it goes to.
func TestPublish_SucceedsWhilePartitionCountIsUnknown(t *testing.T) {
	_, cfg := startFake(t, kfake.SeedTopics(4, "products"))
	s := open(t, cfg, kafka.Options{})
	s.ForgetPartitions(t, "products")
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	for _, m := range sinktest.Messages("products", 1, 3) {
		m.Key = []byte("1") // on the last partition
		if err := s.Publish(ctx, []kafkasync.Message{m}); err != nil {
			t.Fatalf("publishing seq %d: %v", m.Seq, err)
		}
	}
}
