package embedded

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// backlogLimitPeriods sets how many unread messages are kept for a slow consumer group. A partition
// keeps at most as many messages as it received in its busiest span of backlogLimitPeriods
// retention periods. The limit is a count, not an age, so that a slow consumer can read a backfill
// of any size to the end.
const backlogLimitPeriods = 24

// probeBytes is the fetch size for checking that a stalled consumer's messages are readable. An
// unreadable batch fails the whole fetch, so a consumer can stall up to one fetch size before that
// batch. To reach the batch, probeBytes must exceed the consumer's fetch size per partition.
const probeBytes = 1 << 20

type partition struct {
	topic string
	index int32
}

// offsets maps partitions to offsets.
type offsets map[partition]int64

// retention decides which messages expire. A message expires after one period, unless a consumer
// group that is still advancing has yet to read it. Expiring by age alone would cause a loop: a
// backfill outruns a slow store, the unread rows expire, and the store starts another backfill. If
// a group makes no progress for a whole period, for example because its search index is down, its
// messages expire and its store is reindexed.
type retention struct {
	period time.Duration
	ends   []sample // oldest first
	groups map[string]sample
	limits map[partition]int64 // in messages: see backlogLimitPeriods
}

// sample is a set of partition offsets with a timestamp. In retention.ends, it holds end offsets
// and when they were read. In retention.groups, it holds a group's committed offsets and when they
// last changed.
type sample struct {
	at      time.Time
	offsets offsets
}

func newRetention(period time.Duration) *retention {
	return &retention{period: period, limits: map[partition]int64{}}
}

// computeDeletionCutoffs records the end offsets and each group's committed offsets, and returns
// the offsets below which messages can be deleted.
func (r *retention) computeDeletionCutoffs(now time.Time, ends offsets, committed map[string]offsets) offsets {
	r.ends = append(r.ends, sample{now, ends})
	for len(r.ends) > 1 && now.Sub(r.ends[1].at) >= backlogLimitPeriods*r.period {
		r.ends = r.ends[1:]
	}

	groups := make(map[string]sample, len(committed))
	for name, present := range committed {
		last, known := r.groups[name]
		if !known || !maps.Equal(last.offsets, present) {
			last = sample{now, present}
		}
		groups[name] = last
	}
	r.groups = groups

	expired := offsets{}
	oldest := r.endOffsetsAt(now.Add(-backlogLimitPeriods * r.period))
	for p, offset := range r.endOffsetsAt(now.Add(-r.period)) {
		for _, g := range groups {
			if read, reads := g.offsets[p]; reads && now.Sub(g.at) < r.period {
				offset = min(offset, read)
			}
		}
		r.limits[p] = max(r.limits[p], ends[p]-oldest[p])
		expired[p] = max(offset, ends[p]-r.limits[p])
	}
	return expired
}

// readByAll returns the offsets below which every group of a topic has read its messages. It spares
// the last sixth of a period, which a group without offsets may be about to read.
func (r *retention) readByAll(now time.Time) offsets {
	readers := map[string][]offsets{} // by topic
	for _, g := range r.groups {
		for p := range g.offsets {
			readers[p.topic] = append(readers[p.topic], g.offsets)
		}
	}

	read := offsets{}
	for p, offset := range r.endOffsetsAt(now.Add(-r.period / 6)) {
		for _, committed := range readers[p.topic] {
			offset = min(offset, committed[p])
			read[p] = offset
		}
	}
	return read
}

// endOffsetsAt returns the end offsets of the last sample at or before a time.
func (r *retention) endOffsetsAt(t time.Time) (ends offsets) {
	for _, s := range r.ends {
		if s.at.After(t) {
			break
		}
		ends = s.offsets
	}
	return ends
}

// deleteExpired deletes the expired messages. For each consumer group that has stopped advancing,
// it also checks that the group's next messages can still be read from disk.
func (b *Broker) deleteExpired(ctx context.Context, r *retention, now time.Time) error {
	topics, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, b.client)
	if err != nil {
		return fmt.Errorf("listing topics: %w", err)
	}
	groups, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, b.client)
	if err != nil {
		return fmt.Errorf("listing groups: %w", err)
	}

	starts := offsets{}
	ends := offsets{}
	names := map[[16]byte]string{}
	for _, t := range topics.Topics {
		names[t.TopicID] = *t.Topic
		for _, info := range b.cluster.PartitionInfos(*t.Topic) {
			p := partition{*t.Topic, info.Partition}
			starts[p] = info.LogStartOffset
			ends[p] = info.HighWatermark
		}
	}

	committed := map[string]offsets{}
	for _, g := range groups.Groups {
		committed[g.Group] = b.committedOffsets(g.Group)
	}

	expired := r.computeDeletionCutoffs(now, ends, committed)
	read := offsets{}
	if b.batches.isHigh() {
		read = r.readByAll(now)
	}

	for p, start := range starts {
		starts[p] = max(start, expired[p], read[p])
		if starts[p] > start {
			err = errors.Join(err, b.cluster.DeleteRecords(p.topic, p.index, starts[p]))
		}
	}
	b.batches.update(names, starts, ends)

	for name, g := range r.groups {
		for p, offset := range g.offsets {
			if g.at.Before(now) && offset < ends[p] {
				err = errors.Join(err, b.checkOffsetReadable(ctx, name, p, offset))
			}
		}
	}
	return err
}

// checkOffsetReadable fetches from the offset at which a consumer group is stuck. If the
// messages cannot be read from disk, it reports a fatal error through Broker.Err. Nothing else
// would reveal the problem: the broker library (kfake) does not log read errors, and clients retry
// them forever.
func (b *Broker) checkOffsetReadable(ctx context.Context, group string, p partition, offset int64) error {
	topic := b.cluster.TopicInfo(p.topic)
	if topic == nil {
		return nil
	}

	from := kmsg.NewFetchRequestTopicPartition()
	from.Partition = p.index
	from.FetchOffset = offset
	from.PartitionMaxBytes = probeBytes
	request := kmsg.NewPtrFetchRequest()
	request.Topics = []kmsg.FetchRequestTopic{
		{Topic: p.topic, TopicID: topic.TopicID, Partitions: []kmsg.FetchRequestTopicPartition{from}},
	}

	response, err := request.RequestWith(ctx, b.client.Broker(0))
	if err != nil {
		return fmt.Errorf("fetching from topic %s: %w", p.topic, err)
	}

	for _, t := range response.Topics {
		if len(t.Partitions) > 0 && t.Partitions[0].ErrorCode == kerr.UnknownServerError.Code {
			b.fail(fmt.Errorf("the messages of group %s in partition %d of topic %s cannot be read from the disk", group, p.index, p.topic))
		}
	}
	return nil
}

func (b *Broker) committedOffsets(group string) offsets {
	found := offsets{}
	if info := b.cluster.GroupInfo(group); info != nil {
		for topic, commits := range info.Commits {
			for index, commit := range commits {
				found[partition{topic, index}] = commit.Offset
			}
		}
	}
	return found
}
