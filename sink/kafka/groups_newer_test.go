package kafka_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// joinStreamsGroup does what a Kafka Streams application with group.protocol=streams does: it joins
// with a topology, and commits an offset as a member.
func joinStreamsGroup(ctx context.Context, client *kgo.Client, group, topic string) error {
	join := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	join.Group = group
	join.MemberID = "member"
	join.ProcessID = new("process")
	join.RebalanceTimeoutMillis = 60_000
	join.ActiveTasks = []kmsg.TaskIDs{}
	join.StandbyTasks = []kmsg.TaskIDs{}
	join.WarmupTasks = []kmsg.TaskIDs{}
	join.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{topic}}},
	}

	coordinator := kmsg.NewPtrFindCoordinatorRequest()
	coordinator.CoordinatorKey = group
	found, err := coordinator.RequestWith(ctx, client)
	if err != nil || found.ErrorCode != 0 {
		return fmt.Errorf("finding the coordinator: %+v, %w", found, err)
	}

	joined, err := join.RequestWith(ctx, client.Broker(int(found.NodeID)))
	if err != nil || joined.ErrorCode != 0 {
		return fmt.Errorf("joining: %+v, %w", joined, err)
	}

	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group = group
	commit.MemberID = joined.MemberID
	commit.Generation = joined.MemberEpoch
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}}}

	committed, err := commit.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
}

// commitByName returns the versions in which a commit names its topic, and not the topic's id.
func commitByName() *kversion.Versions {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.OffsetCommit.Int16(), 9)
	return versions
}

func TestFind_SeesStreamsAndShareGroups(t *testing.T) {
	tier.Set(t, tier.Kafka)
	cfg := sinkConfig(t)
	streamed, shared := devtest.Topic(t), devtest.Topic(t)

	messages := []kafkasync.Message{{Topic: streamed, Key: []byte("1")}, {Topic: shared, Key: []byte("1")}}
	if err := open(t, cfg, kafka.Options{}).Publish(t.Context(), messages); err != nil {
		t.Fatal(err)
	}

	client, err := kgo.NewClient(kgo.SeedBrokers(cfg.Brokers...), kgo.ShareGroup(shared), kgo.ConsumeTopics(shared),
		kgo.MaxVersions(commitByName()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	devtest.Eventually(t, time.Minute, func() string {
		if err := joinStreamsGroup(t.Context(), client, streamed, streamed); err != nil {
			return err.Error()
		}
		return ""
	})

	groups := kafka.NewGroups(cfg)
	defer groups.Close()

	devtest.Eventually(t, time.Minute, func() string {
		got, err := groups.Find(t.Context(), kafka.GroupQuery{Topics: map[string]bool{streamed: true, shared: true}})
		seesStreams := len(got.Groups) == 1 && got.Groups[0].Name == streamed && got.Groups[0].Running
		if !seesStreams || !got.ShareTopics[shared] || got.ShareTopics[streamed] {
			return fmt.Sprintf("got %+v and %v, want the running streams group, and the share group's topic", got, err)
		}
		return ""
	})
}
