package rig

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Partitions is the number of partitions that kafkasync gives to a table that a rule names.
const Partitions = kafka.DefaultPartitions

// Admin creates topics and counts their records. It avoids librdkafka: once asked about partitions
// that had no leader yet, librdkafka still reported them as leaderless a minute later.
type Admin struct {
	*kgo.Client

	Partitions int32 // of each topic
}

// Offsets holds an offset for each topic and partition.
type Offsets map[string]map[int32]kgo.Offset

// NewAdmin opens a client.
func NewAdmin(brokers ...string) (Admin, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	return Admin{client, Partitions}, err
}

// CreateTopics creates the topics that do not exist, and returns once all partitions have a leader.
func (a Admin) CreateTopics(ctx context.Context, topics ...string) error {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = slicesx.Map(topics, func(topic string) kmsg.CreateTopicsRequestTopic {
		return kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: a.Partitions, ReplicationFactor: -1}
	})

	resp, err := request.RequestWith(ctx, a)
	if err != nil {
		return fmt.Errorf("creating topics: %w", err)
	}
	for _, t := range resp.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return fmt.Errorf("creating topic %s: %w", t.Topic, err)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, poll.StallTimeout)
	defer cancel()

	hasLeaders := func() bool {
		_, err = a.Ends(ctx, topics...)
		return err == nil
	}
	if !wait.Poll(ctx, 50*time.Millisecond, hasLeaders) {
		return fmt.Errorf("creating topics: %w", err)
	}
	return nil
}

// DeleteTopics deletes topics that exist.
func (a Admin) DeleteTopics(ctx context.Context, topics ...string) error {
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.Topics = slicesx.Map(topics, func(topic string) kmsg.DeleteTopicsRequestTopic {
		return kmsg.DeleteTopicsRequestTopic{Topic: &topic}
	})

	resp, err := request.RequestWith(ctx, a)
	if err != nil {
		return fmt.Errorf("deleting topics: %w", err)
	}
	for _, t := range resp.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return fmt.Errorf("deleting topics: %w", err)
		}
	}
	return nil
}

// Count returns how many records the topics have together.
func (a Admin) Count(ctx context.Context, topics ...string) (int, error) {
	ends, err := a.Ends(ctx, topics...)
	return ends.Sum(), err
}

// Ends returns the end of each partition of the topics.
func (a Admin) Ends(ctx context.Context, topics ...string) (Offsets, error) {
	var partitions []kmsg.ListOffsetsRequestTopicPartition
	for p := range a.Partitions {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition = p
		one.Timestamp = -1 // asks for the end offset
		partitions = append(partitions, one)
	}

	ends := Offsets{}
	for _, topic := range topics {
		request := kmsg.NewPtrListOffsetsRequest()
		request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: partitions}}
		resp, err := request.RequestWith(ctx, a)
		if err != nil {
			return nil, fmt.Errorf("asking Kafka for the ends of topic %s: %w", topic, err)
		}

		ends[topic] = map[int32]kgo.Offset{}
		for _, p := range resp.Topics[0].Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, fmt.Errorf("asking Kafka for the end of partition %d of topic %s: %w", p.Partition, topic, err)
			}
			ends[topic][p.Partition] = kgo.NewOffset().At(p.Offset)
		}
	}
	return ends, nil
}

// Sum adds all offsets up.
func (o Offsets) Sum() (sum int) {
	for _, partitions := range o {
		for _, offset := range partitions {
			sum += int(offset.EpochOffset().Offset)
		}
	}
	return sum
}
