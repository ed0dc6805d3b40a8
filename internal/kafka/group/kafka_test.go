package group_test

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Users may set producer properties, or a shorter poll interval, which librdkafka would reject
// together with a member's own.
func TestJoin_ToleratesConflictingUserProperties(t *testing.T) {
	for name, value := range map[string]string{"message.max.bytes": "20000000", "max.poll.interval.ms": "6000"} {
		t.Run(name, func(t *testing.T) {
			brokers := []string{"127.0.0.1:1"}
			admin, err := rdkafka.NewAdmin("test", brokers, nil, nil)
			if err != nil {
				t.Fatal(err)
			}

			m, err := group.Join(admin, brokers, "g", 1, group.Settings{
				User:  map[string]string{name: value},
				Fixed: map[string]string{"fetch.max.bytes": "4194304", "session.timeout.ms": "15000"},
			}, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			m.Close()
		})
	}
}

// librdkafka aborts the process if an admin request times out while the coordinator is looked up
// (confluentinc/librdkafka#4605).
func TestExcludePartitionsOfOthers_TimeoutDoesNotCrashLibrdkafka(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(1, "products"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	other, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...),
		kgo.ConsumerGroup("g"), kgo.ConsumeTopics("products"))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := cluster.WaitGroupStable(t.Context(), "g", 1); err != nil {
		t.Fatal(err)
	}

	admin, err := rdkafka.NewAdmin("test", cluster.ListenAddrs(), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	m, err := group.Join(admin, cluster.ListenAddrs(), "g", 1, group.Settings{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	stopDelaying := devfake.DelayResponses(cluster, 20*time.Millisecond,
		kmsg.FindCoordinator, kmsg.ConsumerGroupDescribe, kmsg.DescribeGroups)
	positions := []rdkafka.Position{{Topic: "products"}, {Topic: "orders"}}
	// The deadline passes in every phase.
	for timeout := time.Millisecond; timeout < 100*time.Millisecond; timeout += timeout / 2 {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		_, _ = m.ExcludePartitionsOfOthers(ctx, positions)
		cancel()
	}
	stopDelaying()

	got, err := m.ExcludePartitionsOfOthers(t.Context(), positions)
	if err != nil || !slices.Equal(got, positions[1:]) {
		t.Errorf("got %v, %v, want only the partition that the other member does not have", got, err)
	}
}
