package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// PartitionLag describes a consumer's lag in one partition.
type PartitionLag struct {
	Topic     string
	Partition int32
	Begin     int64 // oldest available offset; -1 if the partition has no leader
	End       int64 // next offset to be written; -1 if the partition has no leader
	Done      int64 // messages before this offset are done; -1 if nothing is committed

	DeadLetters string // the Config.DeadLetters of the process that committed last
}

// Behind returns the lag in offsets, or 0 if the lag is unknown.
func (l PartitionLag) Behind() int64 { return max(0, l.End-max(l.Done, l.Begin)) }

// Lag returns the lag of the consumer cfg.Name in every partition of cfg.Topics, sorted by topic
// and partition. Any process may call it: it does not join the group. It uses the fields Brokers,
// Topics, Name and Kafka of cfg.
//
// If some partitions have no leader, Lag returns all partitions, and an error that names the
// leaderless partitions.
func Lag(ctx context.Context, cfg Config) ([]PartitionLag, error) {
	o, found, err := cfg.fetchGroupOffsets(ctx)
	if err != nil {
		return nil, err
	}
	defer o.Close()
	return toPartitionLags(found), leaderlessError(found)
}

func toPartitionLags(found []rdkafka.PartitionOffsets) []PartitionLag {
	all := slicesx.Map(found, func(p rdkafka.PartitionOffsets) PartitionLag {
		if p.Leaderless {
			p.Begin, p.End = -1, -1
		}

		report, _ := group.ParseReport(p.Note)
		return PartitionLag{Topic: p.Topic, Partition: p.Number, Begin: p.Begin, End: p.End, Done: p.Committed, DeadLetters: report.DeadLetters}
	})
	slices.SortFunc(all, func(a, b PartitionLag) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}

// Reset resets the offsets of the consumer cfg.Name in every partition of cfg.Topics, and returns
// the resulting lag. It fails while a process of that consumer runs. It uses the fields Brokers,
// Topics, Name and Kafka of cfg.
func Reset(ctx context.Context, cfg Config, to Start) ([]PartitionLag, error) {
	o, found, err := cfg.fetchGroupOffsets(ctx)
	if err != nil {
		return nil, err
	}
	defer o.Close()

	if len(found) == 0 {
		return nil, fmt.Errorf("consumer: none of the topics %s exists", strings.Join(cfg.Topics, ", "))
	}
	if err := leaderlessError(found); err != nil {
		return nil, err
	}

	positions, err := o.offsetsForReset(ctx, found, to, time.Now())
	if err != nil {
		return nil, cfg.explainKafkaError(err)
	}

	if err := o.commit(ctx, positions); err != nil {
		return nil, cfg.explainResetError(err)
	}

	for i := range found {
		found[i].Committed = positions[i].Offset
	}
	return toPartitionLags(found), nil
}

// explainResetError explains why offsets could not be committed from outside the group.
func (c Config) explainResetError(err error) error {
	if !rdkafka.IsFenced(err) {
		return c.explainKafkaError(err)
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("consumer %s is running, so its offsets cannot be reset", c.Name),
		Fix:   "stop all of the consumer's processes, and try again",
		Err:   err,
	}
}

// offsetsForReset returns the offsets to commit in order to reset the partitions to the given
// Start: the earliest message, the latest message, or a point in time.
func (o *offsetClient) offsetsForReset(
	ctx context.Context, found []rdkafka.PartitionOffsets, to Start, now time.Time,
) ([]rdkafka.Position, error) {
	counts := countPartitions(found)
	positions := make([]rdkafka.Position, len(found))
	times := map[rdkafka.PartitionKey]time.Time{}
	for i, p := range found {
		p.Committed = -1 // as for a new group
		b := chooseStartPoint(&p, nil, counts[p.Topic], to, now)
		times[p.Key()] = b.since

		// Open dead letters stay in the status while the consumer is stopped.
		before, _ := group.ParseReport(p.Note)
		b.meta.DeadLetters = before.DeadLetters

		// An OnChange must learn what the reset has skipped.
		if !group.TopicRecreated(before.TopicID, p.ID) {
			b.meta.OnChange = before.OnChange
			b.meta.ReadTo = before.ReadTo
		}
		positions[i] = rdkafka.Position{Topic: p.Topic, Partition: p.Number, Offset: b.offset, Metadata: b.meta.String()}
	}

	offsets, err := o.OffsetsAtTimes(ctx, times)
	if err != nil {
		return nil, err
	}
	for i, p := range positions {
		if at, ok := offsets[p.Key()]; ok {
			positions[i].Offset = at
		}
	}
	return positions, nil
}

// barrierPollInterval is how often Barrier polls the committed offsets. A consumer commits every
// 200 ms.
const barrierPollInterval = 100 * time.Millisecond

// Barrier waits until the consumer cfg.Name has handled every message that is in cfg.Topics now, or
// until ctx ends. Any process may call it: it does not join the group. It uses the fields Brokers,
// Topics, Name and Kafka of cfg.
//
// A transaction's messages reach Kafka a moment after its commit, so a Barrier right after the
// commit may miss them. To wait for a specific change, use BarrierAt.
func Barrier(ctx context.Context, cfg Config) error {
	o, err := cfg.newOffsetClient()
	if err != nil {
		return err
	}
	defer o.Close()

	goal, err := o.fetchOffsets(ctx, cfg.Topics)
	for err == nil && leaderlessError(goal) != nil { // their end offsets are unknown
		if !wait.For(ctx, barrierPollInterval) {
			return fmt.Errorf("waiting for consumer %s: %w", cfg.Name, errors.Join(context.Cause(ctx), leaderlessError(goal)))
		}
		goal, err = o.fetchOffsets(ctx, cfg.Topics)
	}
	if err != nil {
		return cfg.explainKafkaError(err)
	}
	if len(goal) == 0 {
		return fmt.Errorf("consumer: none of the topics %s exists", strings.Join(cfg.Topics, ", "))
	}

	for {
		behind := describePartitionsBehind(goal)
		if len(behind) == 0 {
			return nil
		}

		if !wait.For(ctx, barrierPollInterval) {
			return fmt.Errorf("consumer %s has not caught up to %s: %w",
				cfg.Name, human.AbridgedList(behind, 3), errors.Join(context.Cause(ctx), err))
		}

		err = o.FetchCommittedOffsets(ctx, goal)
		if err != nil && !rdkafka.IsTransient(err) && ctx.Err() == nil {
			return cfg.explainKafkaError(err)
		}
	}
}

// describePartitionsBehind describes each partition whose committed offset has not reached its End.
func describePartitionsBehind(partitions []rdkafka.PartitionOffsets) (behind []string) {
	for i := range partitions {
		p := &partitions[i]
		n, _ := group.ParseReport(p.Note)
		// If the topic was recreated, the committed offset refers to the old topic, so none of the
		// new topic's messages have been handled.
		if p.Begin < p.End && (p.Committed < p.End || group.TopicRecreated(n.TopicID, p.ID)) {
			behind = append(behind, fmt.Sprintf("offset %d of partition %d of %s (the consumer is at %d)",
				p.End, p.Number, p.Topic, max(p.Committed, p.Begin)))
		}
	}
	return behind
}
