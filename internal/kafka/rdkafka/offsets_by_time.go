package rdkafka

import (
	"context"
	"fmt"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// OffsetsAtTimes returns the offset of each partition's first record whose timestamp is not before
// the partition's time, or its end if there is none. It leaves out partitions with the zero time.
func (o *Offsets) OffsetsAtTimes(ctx context.Context, times map[PartitionKey]time.Time) (_ map[PartitionKey]int64, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	var partitions []PartitionOffsets
	var specs []ck.OffsetSpec
	for key, t := range times {
		if !t.IsZero() {
			partitions = append(partitions, PartitionOffsets{Topic: key.Topic, Number: key.Number})
			specs = append(specs, ck.NewOffsetSpecForTimestamp(t.UnixMilli()))
		}
	}

	// Read the ends first: a later end would skip a record that is written after the search by time
	// has found none.
	ends, err := o.List(ctx, partitions, ck.LatestOffsetSpec)
	if err != nil {
		return nil, fmt.Errorf("fetching the end offsets of partitions: %w", err)
	}
	found, err := o.listEach(ctx, partitions, specs)
	if err != nil {
		return nil, fmt.Errorf("fetching the offsets for timestamps: %w", err)
	}

	offsets := make(map[PartitionKey]int64, len(partitions))
	for i, offset := range found {
		if offset < 0 { // all records are older
			offset = ends[i]
		}
		offsets[partitions[i].Key()] = offset
	}
	return offsets, nil
}

// OffsetAtTime is OffsetsAtTimes for one partition.
func (o *Offsets) OffsetAtTime(ctx context.Context, topic string, partition int32, t time.Time) (int64, error) {
	key := KeyOf(topic, partition)
	offsets, err := o.OffsetsAtTimes(ctx, map[PartitionKey]time.Time{key: t})
	return offsets[key], err
}
