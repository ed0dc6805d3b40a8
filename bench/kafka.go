package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// partitions is the number of partitions of a topic that kafkasync creates by default.
	partitions = 12
	// stallTimeout is how long the benchmark waits without progress before it fails.
	stallTimeout = time.Minute
)

// createTopic creates a topic with kafkasync's defaults unless it exists, and returns once all
// partitions have a leader.
func createTopic(ctx context.Context, admin *kgo.Client, topic string) error {
	wanted := kmsg.NewCreateTopicsRequestTopic()
	wanted.Topic, wanted.NumPartitions, wanted.ReplicationFactor = topic, partitions, -1
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, wanted)
	resp, err := request.RequestWith(ctx, admin)
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("creating topic %s: %w", topic, err)
	}
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	var last error
	err = pollEvery(ctx, 50*time.Millisecond, func() (bool, error) {
		_, last = countTopicRecords(ctx, admin, topic) // fails while a partition has no leader
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("creating topic %s: %w", topic, errors.Join(err, last))
	}
	return nil
}

// countTopicRecords returns how many records a topic has.
func countTopicRecords(ctx context.Context, admin *kgo.Client, topic string) (sum int64, err error) {
	ends, err := endOffsets(ctx, admin, topic)
	for _, end := range ends {
		sum += end.EpochOffset().Offset
	}
	return sum, err
}

// endOffsets returns the end of each partition. It avoids librdkafka: once asked about
// partitions that had no leader yet, librdkafka still reported them as leaderless a minute later.
func endOffsets(ctx context.Context, admin *kgo.Client, topic string) (map[int32]kgo.Offset, error) {
	asked := kmsg.NewListOffsetsRequestTopic()
	asked.Topic = topic
	for p := range int32(partitions) {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition, one.Timestamp = p, -1 // asks for the end offset
		asked.Partitions = append(asked.Partitions, one)
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = append(request.Topics, asked)
	resp, err := request.RequestWith(ctx, admin)
	if err != nil {
		return nil, fmt.Errorf("asking Kafka for the ends of topic %s: %w", topic, err)
	}
	ends := map[int32]kgo.Offset{}
	for _, p := range resp.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return nil, fmt.Errorf("asking Kafka for the end of partition %d of topic %s: %w", p.Partition, topic, err)
		}
		ends[p.Partition] = kgo.NewOffset().At(p.Offset)
	}
	return ends, nil
}
