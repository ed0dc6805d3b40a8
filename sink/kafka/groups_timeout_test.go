package kafka_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// withGroups returns a cluster of three brokers, on which n groups have committed an offset for the
// topic products.
func withGroups(t *testing.T, n int) (*kfake.Cluster, kafka.Config) {
	t.Helper()
	cluster, cfg := startFake(t, kfake.NumBrokers(3), kfake.SeedTopics(1, "products", "foreign"))
	if err := open(t, cfg, kafka.Options{}).Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
		t.Fatal(err)
	}

	addGroups(t, cluster, "app", "products", n)
	return cluster, cfg
}

// addGroups lets n groups, named prefix0 and so on, commit an offset for a topic.
func addGroups(t *testing.T, cluster *kfake.Cluster, prefix, topic string, n int) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	for i := range n {
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group = fmt.Sprint(prefix, i)
		request.Topics = []kmsg.OffsetCommitRequestTopic{{
			Topic:      topic,
			TopicID:    cluster.TopicInfo(topic).TopicID,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}},
		}}
		if _, err := request.RequestWith(t.Context(), client); err != nil {
			t.Fatal(err)
		}
	}
}

// librdkafka aborts the process if an admin request times out while the coordinator is looked up
// (confluentinc/librdkafka#4605).
func TestGroups_RequestTimeoutDoesNotCrashProcess(t *testing.T) {
	tier.Set(t, tier.Integration)
	const n = 200
	cluster, cfg := withGroups(t, n)

	var lookups atomic.Int32
	cluster.ControlKey(kmsg.FindCoordinator.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		// The lookup of the client's own group.id is not for an admin request.
		if r.(*kmsg.FindCoordinatorRequest).CoordinatorKey != "kafkasync" {
			lookups.Add(1)
		}
		return nil, nil, false
	})
	stopDelaying := devfake.DelayResponses(cluster, 3*time.Millisecond,
		kmsg.FindCoordinator, kmsg.Metadata, kmsg.ListGroups, kmsg.OffsetFetch, kmsg.DeleteGroups, kmsg.ListOffsets)

	groups := kafka.NewGroups(cfg)
	defer groups.Close()
	find := func(ctx context.Context) ([]kafka.Group, error) {
		listing, err := groups.Find(ctx, productsQuery())
		return listing.Groups, err
	}

	// The deadline passes in every phase.
	for timeout := time.Millisecond; timeout < 150*time.Millisecond; timeout += timeout / 2 {
		for _, call := range []func(context.Context){
			func(ctx context.Context) { _, _ = find(ctx) },
			func(ctx context.Context) { _, _ = groups.Topics(ctx, "app1") },
			func(ctx context.Context) { _ = groups.Delete(ctx, "absent") },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			call(ctx)
			cancel()
		}
	}

	stopDelaying()
	if found, err := find(t.Context()); err != nil || len(found) != n {
		t.Errorf("got %d groups, %v, want %d", len(found), err, n)
	}
	if lookups.Load() > 0 {
		t.Errorf("got %d coordinator lookups for admin requests, want none: each can abort the process",
			lookups.Load())
	}
}

func TestGroups_KeepWorkingAfterCoordinatorMoves(t *testing.T) {
	cluster, cfg := withGroups(t, 12)
	groups := kafka.NewGroups(cfg)
	defer groups.Close()

	listing, err := groups.Find(t.Context(), productsQuery())
	found := listing.Groups
	if err != nil || len(found) != 12 {
		t.Fatalf("got %d groups, %v, want 12", len(found), err)
	}

	cluster.RehashCoordinators()
	for _, g := range found {
		topics, err := groups.Topics(t.Context(), g.Name)
		if err != nil || !slices.Equal(topics, []string{"products"}) {
			t.Errorf("group %s: got topics %v, %v, want products", g.Name, topics, err)
		}
		if err := groups.Delete(t.Context(), g.Name); err != nil || cluster.GroupInfo(g.Name) != nil {
			t.Errorf("group %s: got %v, want it deleted", g.Name, err)
		}
	}
}
