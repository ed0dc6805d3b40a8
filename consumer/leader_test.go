package consumer_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
)

// The only broker that has a partition is down while a consumer starts.
func TestLeaderless_DoesNotBlockOtherPartitions(t *testing.T) {
	s, cluster := newKfakeFixture(t, 2)
	s.publish(t, 0, 0, 3)
	s.publish(t, 1, 0, 3)
	lead := devfake.MakePartitionsLeaderless(t, cluster, s.topic, 0)

	var r recorder
	c := run(t, s.config(), &r)
	eventually(t, "the partition with a leader is read", func() bool { return slices.Equal(r.offsets(1), upTo(3)) })
	eventually(t, "the status names the other one", func() bool {
		err := c.Status().Err
		return err != nil && strings.Contains(err.Error(), "partition 0 of topic "+s.topic)
	})

	checkLeaderless(t, s)

	// The group assigns one of the two partitions to another process, possibly the waiting one.
	other := run(t, s.config(), &r)
	eventually(t, "the other process has a partition", func() bool {
		return len(assignedPartitions(other)) == 1 || other.Status().Err != nil
	})

	lead()
	eventually(t, "the other one is read as well", func() bool { return slices.Equal(r.offsets(0), upTo(3)) })
	eventually(t, "no status has an error", func() bool { return c.Status().Err == nil && other.Status().Err == nil })
}

// checkLeaderless checks the consumer's progress while partition 0 has no leader and partition 1 is
// fully consumed.
func checkLeaderless(t *testing.T, s *kafkaFixture) {
	t.Helper()
	eventually(t, "the partition with a leader is done", func() bool {
		all, err := consumer.Lag(t.Context(), s.config())
		if len(all) != 2 || all[0].End != -1 || all[0].Behind() != 0 || all[1].End != 3 || err == nil ||
			!strings.Contains(err.Error(), "Kafka has no leader for partition 0 of "+s.topic) {
			t.Fatalf("got %+v and %v, want both partitions, and an error about the one without a leader", all, err)
		}
		return all[1].Done == 3
	})

	soon, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := consumer.Barrier(soon, s.config()); err == nil || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Barrier() = %v, want a timeout, since the end of partition 0 is unknown", err)
	}

	cfg := s.config()
	cfg.Name += "-ended"
	if _, err := consumer.Reset(t.Context(), cfg, consumer.Latest()); err == nil ||
		!strings.Contains(err.Error(), "Kafka has no leader for partition 0") {
		t.Errorf("Reset() = %v, want an error that names the partition without a leader", err)
	}
}
