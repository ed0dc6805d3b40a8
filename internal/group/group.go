// Package group contains the consumer group code that packages consumer and delayer share: membership, fetched records, librdkafka
// settings, offset commit metadata, and deduplication of messages for the same row. Each of the two packages handles rebalances
// itself.
//
// The calls to librdkafka, and the meaning of its errors, are in internal/rdkafka.
package group

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// Member is a membership in a consumer group. Only one goroutine may use it, except for Wake and the methods of Offsets.
type Member interface {
	Events
	Holder
	Offsets
	// Wake makes the Poll that is under way, or else the next one, return.
	Wake()
	// Close leaves the group. All feeds must have been closed.
	Close()
}

// Events subscribes a member and delivers the events of its group.
type Events interface {
	// Subscribe sets the topics. It replaces those of an earlier call.
	Subscribe(topics []string) error
	// Poll waits up to limit for the next event, and returns nil if there was none. An event is an rdkafka.Assigned, to be
	// answered with Assign; an rdkafka.Revoked, to be answered with Unassign; an rdkafka.Committed; or an error to show in
	// the status. err is an error that ends the membership.
	Poll(limit time.Duration) (event any, err error)
	// Size returns the number of partitions that the membership is made for. How much is fetched ahead of each depends on it.
	Size() int
}

// Holder takes over partitions, gives them back, and commits their offsets.
type Holder interface {
	// Assign answers an rdkafka.Assigned. It returns a Feed for each of places, in their order, which begins at the place's
	// offset.
	Assign(places []rdkafka.Place) ([]Feed, error)
	// Unassign answers an rdkafka.Revoked. The partitions' feeds must have been closed.
	Unassign(places []rdkafka.Place) error
	// Commit stores offsets with their notes (Place.Metadata). It fails if the group has gone on without this member. Without wait
	// it returns at once, and Poll returns an rdkafka.Committed later.
	Commit(places []rdkafka.Place, wait bool) error
}

// Feed delivers the records of one partition, in order. One goroutine at a time may use it; it need not be that of the Member.
type Feed interface {
	// Take calls each for the records that have arrived, without waiting: for at most maxRecords records, and about size bytes. The first
	// record always fits. The bytes of the records are in buffer, and valid until its next use. A Record is valid only during the call.
	// buffer.End tells how far the partition is read if it ends with something that is no record.
	// After an error for which rdkafka.IsOutOfRange is true, Take returns no records any more; after rdkafka.IsFetchedAgain it may.
	Take(buffer *rdkafka.Records, maxRecords, size int, each func(*Record)) error
	Close()
}

// Record is a record of a partition.
type Record struct {
	Offset     int64
	Written    time.Time // zero if it has none
	Appended   bool      // the broker has set Written (LogAppendTime), not the producer
	Key, Value []byte    // nil if the record has none
	Headers    []Header
}

// Header is a header of a record.
type Header struct{ Name, Value []byte }

// Offsets asks the brokers for the offsets of partitions.
type Offsets interface {
	// Survey returns every partition of the topics that exist.
	Survey(ctx context.Context, topics []string) ([]Partition, error)
	// At returns the offset of the partition's first record whose timestamp is not before t, or the partition's end.
	At(ctx context.Context, topic string, partition int32, t time.Time) (int64, error)
}

// Client is a Member that also tells whether records arrive.
type Client interface {
	Member
	Claims
	// WaitLonger gives the brokers more time for the fetches of the next minutes, to read records from tiered storage.
	WaitLonger()
	// Fetched returns where a partition ended when records were last fetched from it, or -1 if they never were. Any goroutine may call it.
	Fetched(topic string, partition int32) int64
}

// Claims tells whether a group goes on. Any goroutine may use it.
type Claims interface {
	// Unclaimed returns those of places that the group has assigned to no member other than this one. While the group is
	// rebalancing, it returns none.
	Unclaimed(ctx context.Context, places []rdkafka.Place) ([]rdkafka.Place, error)
}

// Partition holds the offsets of a partition: its first and last, and what the group has committed.
type Partition = rdkafka.Standing

// SurveyOf returns the partitions in places, in their order, and all partitions of their topics.
func SurveyOf(ctx context.Context, o Offsets, places []rdkafka.Place) (of []*Partition, all []Partition, err error) {
	topics := map[string]bool{}
	for _, p := range places {
		topics[p.Topic] = true
	}
	if all, err = o.Survey(ctx, slices.Sorted(maps.Keys(topics))); err != nil {
		return nil, nil, err
	}
	index := make(map[rdkafka.PartitionKey]int, len(all))
	for i := range all {
		index[all[i].Key()] = i
	}
	for _, p := range places {
		at, known := index[p.Key()]
		if !known { // not every broker knows the partition yet
			return nil, nil, ck.NewError(ck.ErrUnknownPartition, fmt.Sprintf("partition %d of topic %s is assigned to this consumer, "+
				"but is missing from the broker's metadata", p.Partition, p.Topic), false)
		}
		of = append(of, &all[at])
	}
	return of, all, nil
}

// Contact notices that the client of a member has lost its brokers for good. librdkafka may go on asking the old address of a
// coordinator that has moved. Only a new client finds the new one.
type Contact struct{ unanswered int }

// unansweredPolls is how many offset polls in a row must get no answer for the member's client. Each takes up to ten seconds.
const unansweredPolls = 3

// Check takes the result of an offset poll. It returns an error if the member has to make way for a new one.
func (c *Contact) Check(ctx context.Context, member Claims, polled error) error {
	if !errors.Is(polled, rdkafka.ErrNoCommits) {
		c.unanswered = 0
		return nil
	}
	if c.unanswered++; c.unanswered < unansweredPolls {
		return nil
	}
	if _, err := member.Unclaimed(ctx, nil); err == nil { // another client asks; else Kafka is away, or the group's coordinator
		return errors.New("this consumer's Kafka client has lost its broker connections, " +
			"although Kafka responds to other clients; the consumer will rejoin its group")
	}
	return nil
}

// ErrOutgrown ends a membership, for a new one to begin. How much librdkafka fetches ahead of each partition is fixed at the start,
// for the partitions that there are then; with many more of them it would take too much memory.
var ErrOutgrown = errors.New("the consumer has been assigned many more partitions, and will rejoin its group to resize its fetch buffers")

// outgrown is how many times as many partitions as the membership was made for there may be.
const outgrown = 4

// CheckSize returns ErrOutgrown if m was made for much fewer partitions.
func CheckSize(m Events, partitions int) error {
	if partitions > outgrown*m.Size() {
		return ErrOutgrown
	}
	return nil
}
