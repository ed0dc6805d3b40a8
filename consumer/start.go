package consumer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// maxClockSkew is the tolerated clock difference between the group's processes and the brokers.
// With Latest, a process that joins a new group may receive messages published up to this long
// before the group first ran.
const maxClockSkew = time.Second

// startPoint is where reading a partition starts.
type startPoint struct {
	offset int64
	since  time.Time // if set, start at the first message at or after this time
	gap    *Gap
	meta   group.Report // committed with the offsets
}

// commitMetadataByTopic returns the commit metadata of each topic, which says where the group
// started reading it. Topics without a committed offset have no entry. If a topic's partitions
// disagree, the metadata with the highest partition count is used.
func commitMetadataByTopic(found []group.Partition) map[string]group.Report {
	known := map[string]group.Report{}
	for i := range found {
		if found[i].Committed < 0 {
			continue
		}
		n, ok := group.ParseReport(found[i].Note)
		if old, seen := known[found[i].Topic]; !seen || ok && n.Partitions > old.Partitions {
			known[found[i].Topic] = n
		}
	}
	return known
}

func countPartitions(all []group.Partition) (byTopic map[string]int64) {
	byTopic = map[string]int64{}
	for i := range all {
		byTopic[all[i].Topic]++
	}
	return byTopic
}

// chooseStartPoint decides where to start reading a partition. Normally that is the
// committed offset. If the group has never read the topic, Config.Start decides. A partition that
// was added to the topic later is read from its oldest message. metadataByTopic comes from
// commitMetadataByTopic.
func chooseStartPoint(
	p *group.Partition, metadataByTopic map[string]group.Report, partitionCount int64, start Start, now time.Time,
) startPoint {
	origin, found := metadataByTopic[p.Topic]
	b := startPoint{offset: p.Committed, meta: group.Report{TopicID: p.ID, Partitions: origin.Partitions, StartTime: origin.StartTime}}

	if p.Committed >= 0 {
		b.gap = detectGap(p)
		if b.gap != nil {
			b.offset = p.Begin
		}
		return b
	}

	b.offset = p.Begin
	if !found {
		b.meta.Partitions = partitionCount
		switch {
		case start.latest:
			b.offset = p.End
			b.meta.StartTime = now.UnixMilli()
		case !start.at.IsZero():
			b.since = start.at
			b.meta.StartTime = max(1, start.at.UnixMilli())
		}
		return b
	}

	// The group has committed offsets for this topic, but not for this partition. The process that
	// first read the topic may have died before committing all partitions. Start at the time saved
	// in the commit metadata. Applying Latest again would skip the messages published since that
	// time.
	if int64(p.Number) < origin.Partitions && origin.StartTime > 0 {
		b.since = time.UnixMilli(origin.StartTime)
		if start.latest {
			b.since = b.since.Add(-maxClockSkew)
		}
	}
	return b
}

// lastRead records how far this process had read a partition when the partition was revoked or
// closed. It is used if the process opens the partition again.
type lastRead struct {
	offset        int64     // all messages before this offset were handled
	outOfRange    bool      // the next offset was out of range
	newest        time.Time // timestamp of the last record read; zero if none
	onGapCalledAt time.Time // when OnGap was called for the last accepted gap; zero if none
}

// timestampToRereadFrom returns the timestamp from which a partition must be reread, or zero
// if reading can resume at the committed offset. After a log truncation (an unclean election),
// librdkafka reports that the next offset is out of range. By the time the partition is reopened,
// the log may have grown past that offset again. Resuming at that offset would then skip the new
// records before it (KIP-320).
func (l *lastRead) timestampToRereadFrom(f *group.Partition) time.Time {
	// Do not rewind if the committed offset is beyond the point where this process stopped: another
	// process has read the partition in the meantime.
	if !l.outOfRange || l.newest.IsZero() || f.Committed > l.offset {
		return time.Time{}
	}
	return l.newest.Add(-maxClockSkew)
}

// chooseStartOffsets decides where each partition is read from. It is the callback
// group.AssignmentConfig.Begin.
func (m *groupMember) chooseStartOffsets(
	ctx context.Context, found []*group.Partition, all []group.Partition,
) (positions []rdkafka.Position, partitions []*partition, err error) {
	if err := group.CheckPartitionGrowth(m.group, len(m.Partitions)+len(found)); err != nil {
		return nil, nil, err
	}

	var starts []partitionStart
	known := commitMetadataByTopic(all)
	counts := countPartitions(all)
	for _, f := range found {
		f, stored, err := m.applyStoredOffset(ctx, f)
		if err != nil {
			return nil, nil, err
		}

		b := chooseStartPoint(f, known, counts[f.Topic], m.cfg.Start, time.Now())
		last := m.lastRead[f.Key()]
		if b.gap == nil && f.Committed >= 0 {
			b.since = last.timestampToRereadFrom(f)
		}

		// The topic did not exist when Run started, so all of its messages are new.
		if f.Committed < 0 && m.cfg.Start.latest && slices.Contains(m.missing, f.Topic) {
			b.offset = f.Begin
			b.since = time.Time{}
			b.meta.StartTime = 0
		}
		if f.Committed < 0 && f.Begin > 0 && m.cfg.delivery.NeverNew {
			b.gap = &Gap{Topic: f.Topic, Partition: f.Number, To: f.Begin, Cause: causeDeleted}
		}

		if m.traits.isOnChange() {
			b.noteGapOfChanges(f)
		}

		m.completeReport(f, &b)
		if err := m.applyGapPolicy(ctx, f, all, &b); err != nil {
			return nil, nil, err
		}

		starts = append(starts, partitionStart{startPoint: b, found: f, stored: stored})
	}
	if err := m.resolveStartTimes(ctx, starts); err != nil {
		return nil, nil, err
	}

	for _, s := range starts {
		if m.traits.isOnChange() {
			s.noteMissingOffset()
		}
		m.warnIfOffsetsMayHaveExpired(ctx, &s)
		positions = append(positions, s.found.Key().At(s.offset))
		partitions = append(partitions, m.newPartition(s))
	}
	return positions, partitions, nil
}

// partitionStart is an assigned partition that is not being read yet.
type partitionStart struct {
	startPoint

	found  *group.Partition
	stored StoredOffset
}

func (m *groupMember) newPartition(s partitionStart) *partition {
	key := s.found.Key()
	p := &partition{
		PartitionKey:  key,
		meta:          s.meta,
		gap:           s.gap,
		stored:        s.stored,
		assignedAt:    time.Now(),
		onGapCalledAt: m.lastRead[key].onGapCalledAt,
		stop:          make(chan struct{}),
		arrivals:      make(chan struct{}, 1),

		decode: decoder{
			topic:       key.Topic,
			partition:   key.Number,
			consumer:    m.cfg.Name,
			skipForeign: m.cfg.SkipForeign,
			skipRoutine: m.cfg.skipRoutine,
			skipChanges: m.traits.isSync,
			onlyChanges: m.traits.isOnChange(),
			skipDelayed: m.traits.isOnChange() && !m.traits.wantsDelayed,
		},
		rows:    group.NewMessageIndexByRow(),
		buffers: m.buffers,

		awaitsCommits:     m.cfg.Primary != nil,
		skipDeduplication: !m.mergesMessages(),
	}
	p.done.Store(s.offset)
	return p
}

func (r *run) mergesMessages() bool {
	if r.cfg.delivery.Handle != nil {
		return r.cfg.delivery.Deduplicate
	}
	return r.cfg.LoadOffset == nil && !r.traits.isOnChange()
}

// resolveStartTimes sets the offsets of the partitions that start at a time.
func (m *groupMember) resolveStartTimes(ctx context.Context, starts []partitionStart) error {
	times := map[rdkafka.PartitionKey]time.Time{}
	for _, s := range starts {
		times[s.found.Key()] = s.since
	}

	offsets, err := m.group.OffsetsAtTimes(ctx, times)
	if err != nil {
		return fmt.Errorf("finding the start offsets: %w", m.cfg.explainKafkaError(err))
	}

	for i := range starts {
		s := &starts[i]
		switch at, ok := offsets[s.found.Key()]; {
		case !ok:
		case s.found.Committed < 0, s.gap != nil:
			s.offset = at
		case at < s.offset:
			m.log.WarnContext(ctx, "a broker lost the newest messages of a partition, and their offsets were reused: "+
				"rereading the partition from the timestamp of the last handled message",
				"topic", s.found.Topic, "partition", s.found.Number, "from", at, "committed", s.offset)
			s.offset = at
		}
	}
	return nil
}
