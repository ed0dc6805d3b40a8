package kafka_test

import (
	"context"
	"reflect"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestConsumerGroups_AreListedWithTheirLag(t *testing.T) {
	tier.Set(t, tier.Integration)
	cfg := sinkConfig(t)
	s := open(t, cfg, kafka.Options{})
	a, b, other := devtest.Topic(t), devtest.Topic(t), devtest.Topic(t)

	var messages []kafkasync.Message
	for _, topic := range []string{a, b, other} {
		for key := range byte(10) {
			messages = append(messages, kafkasync.Message{Topic: topic, Key: []byte{key}, Value: []byte("{}")})
		}
	}
	if err := s.Publish(t.Context(), messages); err != nil {
		t.Fatal(err)
	}

	for group, topics := range map[string][]string{
		"groups-behind": {a, other}, "groups-delayer-5000": {a}, "groups-elsewhere": {other},
	} {
		for _, topic := range topics {
			commit(t, cfg, group, topic, 1)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	groups := kafka.NewGroups(cfg)
	defer groups.Close()

	assertLag := func(behind int64) {
		t.Helper()
		listing, err := groups.Find(ctx, kafka.GroupQuery{
			Topics: map[string]bool{a: true, b: true},
			Skip:   func(group string) bool { return strings.Contains(group, "-delayer-") },
		})
		if err != nil {
			t.Fatal(err)
		}

		got := listing.Groups
		inA := kafka.GroupTopic{Topic: a, Done: 1, Behind: behind, Reports: map[int32]group.Report{}}
		want := []kafka.Group{{Name: "groups-behind", Topics: []kafka.GroupTopic{inA}}}
		if len(got) == 1 && len(got[0].Topics) == 1 {
			place := &got[0].Topics[0]
			var left int64
			for p, end := range place.Ends {
				left += end - place.Next[p]
			}
			if left != behind {
				t.Errorf("got the offsets %v and the ends %v, want %d messages between them",
					place.Next, place.Ends, behind)
			}
			place.Committed, place.Next, place.Starts, place.Ends = nil, nil, nil, nil
		}

		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}

	// The group has read only the first record of one partition.
	assertLag(9)

	if err := s.Publish(t.Context(), messages[:1]); err != nil {
		t.Fatal(err)
	}
	assertLag(10) // over the same client

	groups.Close()
	assertLag(10)
}

func TestConsumerGroups_AreListedEvenIfPartitionHasNoLeader(t *testing.T) {
	cluster, cfg := startFake(t, kfake.SeedTopics(2, "products"))
	if err := open(t, cfg, kafka.Options{}).Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
		t.Fatal(err)
	}
	commit(t, cfg, "indexer", "products", 0)

	groups := kafka.NewGroups(cfg)
	defer groups.Close()
	for _, when := range []string{"with a leader", "without one"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		listing, err := groups.Find(ctx, productsQuery())
		got := listing.Groups
		if err != nil || len(got) != 1 || got[0].Topics[0].Behind != 1 { // nobody can have written to it since
			t.Errorf("%s: got %+v, %v, want a group that is one message behind", when, got, err)
		}

		devfake.MakePartitionsLeaderless(t, cluster, "products", 0, 1)
	}
}

// commit sets the offset of a group in the first partition that has records.
func commit(t *testing.T, cfg kafka.Config, group, topic string, offset ck.Offset) {
	t.Helper()
	c, err := ck.NewConsumer(&ck.ConfigMap{
		"bootstrap.servers":  strings.Join(cfg.Brokers, ","),
		"group.id":           group,
		"enable.auto.commit": false,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := c.Close(); err != nil {
			t.Errorf("closing the consumer: %v", err)
		}
	}()

	for partition := range int32(4) {
		_, end, err := c.QueryWatermarkOffsets(topic, partition, 10000)
		if err != nil {
			t.Fatal(err)
		}
		if end == 0 {
			continue
		}

		// On a new broker, the first group creates __consumer_offsets. The broker names itself as the
		// coordinator before it has become one, and then loads the topic.
		for {
			_, err := c.CommitOffsets([]ck.TopicPartition{{Topic: &topic, Partition: partition, Offset: offset}})
			if err == nil {
				return
			}
			if !rdkafka.IsCode(err,
				ck.ErrCoordinatorNotAvailable, ck.ErrNotCoordinator, ck.ErrCoordinatorLoadInProgress) {
				t.Fatal(err)
			}
		}
	}
	t.Fatalf("topic %s has no records", topic)
}

func TestConsumerGroups_ListingFailsIfKafkaDoesNotRespond(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	groups := kafka.NewGroups(kafka.Config{Brokers: []string{muteAddr(t)}})
	defer groups.Close()

	got, err := groups.Find(ctx, productsQuery())
	if err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

func TestGroups_DeleteRequiresEmptyGroup(t *testing.T) {
	tier.Set(t, tier.Integration)
	name := devtest.Topic(t)
	if err := open(t, sinkConfig(t), kafka.Options{}).Publish(t.Context(), sinktest.Messages(name, 1, 1)); err != nil {
		t.Fatal(err)
	}

	member, err := kgo.NewClient(kgo.SeedBrokers(brokers(t)...), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name))
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	if err := member.CommitRecords(t.Context(), member.PollFetches(t.Context()).Records()...); err != nil {
		t.Fatal(err)
	}

	groups := kafka.NewGroups(sinkConfig(t))
	defer groups.Close()
	if err := groups.Delete(t.Context(), name); !rdkafka.IsCode(err, ck.ErrNonEmptyGroup) {
		t.Errorf("while it has a member: got %v, want ErrNonEmptyGroup", err)
	}

	member.LeaveGroup()
	for _, when := range []string{"without members", "once it is gone"} {
		if err := groups.Delete(t.Context(), name); err != nil {
			t.Errorf("%s: got %v, want nil", when, err)
		}
	}

	if left, err := groups.Topics(t.Context(), name); len(left) > 0 || err != nil {
		t.Errorf("got offsets for %s and %v, want neither", left, err)
	}
}
