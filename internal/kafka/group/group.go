// Package group contains the consumer group code that packages consumer and delayer share:
// membership, fetched records, librdkafka settings, offset commit metadata, and deduplication of
// messages for the same row. Assignment handles rebalances for both.
//
// The calls to librdkafka, and the meaning of its errors, are in internal/kafka/rdkafka.
package group

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Member is a membership in a consumer group. Only one goroutine may use it, except for
// InterruptPoll and the methods of Offsets.
type Member interface {
	Subscriber
	PartitionAssigner
	Offsets
	// InterruptPoll makes the current Poll return, or the next one if none is running.
	InterruptPoll()
	// Close leaves the group. All partition readers must have been closed.
	Close()
}

// Identified is a Member with its own librdkafka client, to which the broker assigns an ID.
type Identified interface {
	MemberID() string
}

// Subscriber subscribes a member and delivers the events of its group.
type Subscriber interface {
	// Subscribe sets the topics. It replaces those of an earlier call.
	Subscribe(topics []string) error
	// Poll waits up to limit for the next event, and returns nil if there is none. An event is an
	// rdkafka.Assigned (answer it with Assign), an rdkafka.Revoked (answer it with Unassign), an
	// rdkafka.Committed, or an error to show in the status. A non-nil err ends the membership.
	Poll(limit time.Duration) (event any, err error)
	// ExpectedPartitionCount returns the number of partitions that the member's prefetch buffers
	// were sized for.
	ExpectedPartitionCount() int
}

// PartitionAssigner assigns and unassigns partitions, and commits their offsets.
type PartitionAssigner interface {
	// Assign accepts the partitions of a rebalance. Call it after Poll has returned an
	// rdkafka.Assigned event. It returns one reader per position, in order, each starting at that
	// position's offset.
	Assign(positions []rdkafka.Position) ([]PartitionReader, error)
	// Unassign releases partitions. Call it after Poll has returned an rdkafka.Revoked event. The
	// partitions' readers must have been closed.
	Unassign(positions []rdkafka.Position) error
	// Commit stores offsets with their metadata. It fails if the group has fenced this member. If
	// wait is false it returns immediately, and Poll later returns an rdkafka.Committed.
	Commit(positions []rdkafka.Position, wait bool) error
}

// PartitionReader delivers the records of one partition, in order. One goroutine at a time may use
// it, which need not be the Member's goroutine.
type PartitionReader interface {
	// TakeFetchedRecords passes the records that are already fetched to the callback, without
	// waiting for more. It stops at maxRecords records or at about the given size in bytes, but the
	// first record may have any size. A Record is valid only during the callback. Its bytes are
	// stored in the buffer, and stay valid until the buffer is reused. If the partition ends in
	// something other than a record, such as a transaction marker, buffer.PartitionEndOffset
	// reports how far it has been read.
	//
	// After an error that satisfies rdkafka.IsOutOfRange, the reader delivers no more records.
	// After one that satisfies rdkafka.IsRetriedFetchError, it may deliver more.
	TakeFetchedRecords(buffer *rdkafka.Records, maxRecords, size int, each func(*Record)) error
	Close()
}

// Record is a record of a partition.
type Record struct {
	Offset     int64
	Written    time.Time // the timestamp; zero if the record has none
	Appended   bool      // the broker has set Written (LogAppendTime), not the producer
	Key, Value []byte    // nil if the record has none
	Headers    []Header
}

// Header is a header of a record.
type Header struct{ Name, Value []byte }

// Offsets asks the brokers for the offsets of partitions.
type Offsets interface {
	// FetchOffsets returns the start, end and committed offsets of each partition of the given
	// topics. It skips topics that do not exist.
	FetchOffsets(ctx context.Context, topics []string) ([]Partition, error)
	// OffsetAtTime returns the offset of the partition's first record whose timestamp is not before
	// t, or the partition's end.
	OffsetAtTime(ctx context.Context, topic string, partition int32, t time.Time) (int64, error)
}

// Client is a Member that can also diagnose stalled partitions, and force a rebalance.
type Client interface {
	Member
	PartitionOwnership
	// OffsetsAtTimes is OffsetAtTime for many partitions, in as few requests. It leaves out those
	// with the zero time.
	OffsetsAtTimes(ctx context.Context, times map[rdkafka.PartitionKey]time.Time) (map[rdkafka.PartitionKey]int64, error)
	// WakeOnRecords makes Poll return when records arrive, at most once per interval.
	WakeOnRecords(interval time.Duration) error
	// Rejoin subscribes again, and makes the group rebalance.
	Rejoin(topics []string) error
	// AllowSlowTieredStorageReads raises the fetch wait for some minutes, so that brokers have time
	// to read from tiered storage.
	AllowSlowTieredStorageReads()
	// FetchedEndOffset returns a partition's end offset as of the last fetch, or -1 if it was never
	// fetched. Any goroutine may call it.
	FetchedEndOffset(topic string, partition int32) int64
}

// PartitionOwnership asks the group coordinator who owns partitions. It is safe for concurrent use.
type PartitionOwnership interface {
	// ExcludePartitionsOfOthers filters positions: it drops each one whose partition is assigned to
	// another member of the group. It drops all of them while the group is rebalancing.
	ExcludePartitionsOfOthers(ctx context.Context, positions []rdkafka.Position) ([]rdkafka.Position, error)
}

// Partition holds a partition's start, end and committed offsets.
type Partition = rdkafka.PartitionOffsets

// FetchPartitionOffsets returns two lists of offsets: those of the given partitions, in order, and
// those of all partitions of the same topics.
func FetchPartitionOffsets(ctx context.Context, o Offsets, positions []rdkafka.Position) (of []*Partition, all []Partition, err error) {
	topics := map[string]bool{}
	for _, p := range positions {
		topics[p.Topic] = true
	}
	if all, err = o.FetchOffsets(ctx, slices.Sorted(maps.Keys(topics))); err != nil {
		return nil, nil, err
	}

	index := make(map[rdkafka.PartitionKey]int, len(all))
	for i := range all {
		index[all[i].Key()] = i
	}

	for _, p := range positions {
		at, known := index[p.Key()]
		if !known { // not every broker knows the partition yet
			return nil, nil, ck.NewError(ck.ErrUnknownPartition, fmt.Sprintf("partition %d of topic %s is assigned to this consumer, "+
				"but is missing from the broker's metadata", p.Partition, p.Topic), false)
		}
		of = append(of, &all[at])
	}
	return of, all, nil
}
