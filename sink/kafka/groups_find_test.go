package kafka_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func productsQuery(expected ...string) kafka.GroupQuery {
	return kafka.GroupQuery{Topics: map[string]bool{"products": true}, Expected: expected}
}

func newGroups(t *testing.T, cfg kafka.Config) *kafka.Groups {
	groups := kafka.NewGroups(cfg)
	t.Cleanup(groups.Close)
	return groups
}

func findGroups(
	ctx context.Context, t *testing.T, groups *kafka.Groups, expected ...string,
) (names []string, _ kafka.GroupListing) {
	t.Helper()
	listing, err := groups.Find(ctx, productsQuery(expected...))
	if err != nil {
		t.Fatal(err)
	}
	return slicesx.Map(listing.Groups, func(g kafka.Group) string { return g.Name }), listing
}

// countRequests counts the requests of one kind from now on.
func countRequests(cluster *kfake.Cluster, key kmsg.Key) *atomic.Int64 {
	var count atomic.Int64
	cluster.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		count.Add(1)
		return nil, nil, false
	})
	return &count
}

// refuseOffsets answers each request for a group's offsets with an error.
func refuseOffsets(cluster *kfake.Cluster, group string, refusal *kerr.Error) {
	cluster.ControlKey(kmsg.OffsetFetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		request := r.(*kmsg.OffsetFetchRequest)
		if len(request.Groups) == 0 || request.Groups[0].Group != group {
			return nil, nil, false
		}

		response := request.ResponseKind().(*kmsg.OffsetFetchResponse)
		response.Groups = []kmsg.OffsetFetchResponseGroup{{Group: group, ErrorCode: refusal.Code}}
		return response, nil, true
	})
}

func TestFind_FindsConsumerAmongTenThousandOtherGroups(t *testing.T) {
	tier.Set(t, tier.Kafka)
	cluster, cfg := withGroups(t, 1)
	addGroups(t, cluster, "anonymous.", "foreign", 10_000)
	groups := newGroups(t, cfg)

	var names []string
	for listing := (kafka.GroupListing{Uninspected: 1}); !listing.IsComplete(); {
		names, listing = findGroups(t.Context(), t, groups)
	}
	if want := []string{"app0"}; !slices.Equal(names, want) {
		t.Fatalf("got the groups %q, want %q", names, want)
	}

	requests := countRequests(cluster, kmsg.OffsetFetch)
	names, _ = findGroups(t.Context(), t, groups)
	if len(names) != 1 || requests.Load() > 1100 {
		t.Errorf("got the groups %q after %d requests, want app0 after about 1,000", names, requests.Load())
	}
}

func TestFind_SaysWhatBecameOfExpectedGroups(t *testing.T) {
	cluster, cfg := withGroups(t, 2)
	addGroups(t, cluster, "moved", "foreign", 1)
	refuseOffsets(cluster, "app1", kerr.GroupAuthorizationFailed)

	names, got := findGroups(t.Context(), t, newGroups(t, cfg), "app0", "app1", "moved0", "gone")

	if !slices.Equal(names, []string{"app0"}) || !slices.Equal(got.Denied, []string{"app1"}) || !got.IsComplete() {
		t.Errorf("got %+v, want app0 found and app1 denied", got)
	}
	if want := map[string]bool{"moved0": true, "gone": false}; !maps.Equal(got.Missing, want) {
		t.Errorf("got the missing groups %v, want %v", got.Missing, want)
	}
}

func TestFind_KeepsOtherGroupsIfOneGetsNoAnswer(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	cluster, cfg := withGroups(t, 2)
	refuseOffsets(cluster, "app0", kerr.CoordinatorLoadInProgress)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	names, got := findGroups(ctx, t, newGroups(t, cfg), "app0")

	if !slices.Equal(names, []string{"app1"}) || !slices.Equal(got.Unanswered, []string{"app0"}) || got.IsComplete() {
		t.Errorf("got %+v, want app1 found and app0 unanswered", got)
	}
}

func TestFind_IsIncompleteIfBrokerCannotListItsGroups(t *testing.T) {
	cluster, cfg := withGroups(t, 12)
	cluster.ControlKey(kmsg.ListGroups.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.ListGroupsResponse)
		response.ErrorCode = kerr.UnknownServerError.Code
		return response, nil, cluster.CurrentNode() == cluster.CoordinatorFor("app0")
	})

	names, got := findGroups(t.Context(), t, newGroups(t, cfg))

	if len(names) == 0 || slices.Contains(names, "app0") || got.IsComplete() {
		t.Errorf("got the groups %q and the error %v, want those of the other brokers, and an error", names, got.Err)
	}
}

func TestGroups_StayConnectedIfGroupIsDenied(t *testing.T) {
	cluster, cfg := startFake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "products"))
	addGroups(t, cluster, "app", "products", 2)
	refuseOffsets(cluster, "app1", kerr.GroupAuthorizationFailed)
	groups := newGroups(t, cfg)
	findGroups(t.Context(), t, groups, "app1")

	const polls = 10
	handshakes := countRequests(cluster, kmsg.ApiVersions)
	for range polls {
		findGroups(t.Context(), t, groups, "app1")
		if _, err := groups.Topics(t.Context(), "app1"); err == nil {
			t.Fatal("got the topics of a denied group, want an error")
		}
	}

	if got := handshakes.Load(); got >= polls {
		t.Errorf("got %d new connections in %d polls, want fewer than one for each", got, polls)
	}
}

// The status takes a start beyond a group's offset for a loss.
func TestFind_ShowsDeletionButNotCompactionAsNewStart(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	const messages = 100

	devtest.InstallComponents(t, devstack.ComponentKafka)
	broker, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{Settings: map[string]string{
		"log.cleaner.enable": "true", "log.cleaner.backoff.ms": "100", "log.cleaner.dedupe.buffer.size": "4194304",
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := broker.Close(); err != nil {
			t.Error(err)
		}
	})

	cfg := kafka.Config{
		Brokers: []string{broker.Brokers()},
		Topics: kafka.Topics{Create: true, Partitions: 1, Config: map[string]string{
			"cleanup.policy": "compact,delete", "segment.ms": "1", "min.cleanable.dirty.ratio": "0",
		}},
	}
	out := open(t, cfg, kafka.Options{})
	for range messages {
		if err := out.Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
			t.Fatal(err)
		}
	}
	commit(t, cfg, "indexer", "products", 1)

	groups := newGroups(t, cfg)
	start := func() int64 {
		_, listing := findGroups(t.Context(), t, groups)
		return listing.Groups[0].Topics[0].Starts[0]
	}

	devtest.Eventually(t, time.Minute, func() string {
		if oldest := oldestOffset(t, cfg, "products"); oldest < messages/2 {
			return fmt.Sprintf("got the record %d, want it compacted away", oldest)
		}
		return ""
	})
	if got := start(); got != 0 {
		t.Errorf("after compaction: got the start %d, want 0", got)
	}

	deleteRecords(t, cfg, "products", messages)
	if got := start(); got != messages {
		t.Errorf("after a deletion: got the start %d, want %d", got, messages)
	}
}

func newFranzClient(t *testing.T, cfg kafka.Config, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(cfg.Brokers...))...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func oldestOffset(t *testing.T, cfg kafka.Config, topic string) int64 {
	t.Helper()
	client := newFranzClient(t, cfg, kgo.ConsumeTopics(topic))
	defer client.Close()

	fetches := client.PollFetches(t.Context())
	if err := fetches.Err(); err != nil {
		t.Fatal(err)
	}
	return fetches.Records()[0].Offset
}

func deleteRecords(t *testing.T, cfg kafka.Config, topic string, before int64) {
	t.Helper()
	client := newFranzClient(t, cfg)
	defer client.Close()

	request := kmsg.NewPtrDeleteRecordsRequest()
	request.Topics = []kmsg.DeleteRecordsRequestTopic{
		{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: before}}},
	}
	if _, err := request.RequestWith(t.Context(), client); err != nil {
		t.Fatal(err)
	}
}
