package delayer

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// startPoint says where to start reading a partition. If that is not the committed offset, it also
// gives the reason.
type startPoint struct {
	offset int64
	since  time.Time // if set, start at the first record at or after this time
	lost   int64     // upper bound of the messages deleted before they were resent
	cause  resetCause
}

// resetCause is the reason why a partition does not resume at the committed offset.
type resetCause int

const (
	resumed   resetCause = iota
	deleted              // records were deleted before their messages were due
	recreated            // the topic was deleted and created again
	// The log ends before the committed offset: unclean election or broker restore.
	logTruncated
	expired // the group has committed nothing, or its offsets have expired
)

// expiredAge is how overdue a record must be before the delayer warns that the group's committed
// offset has expired. A missing offset alone does not prove expiry: the offset is also missing just
// after a delay is first configured for the topic.
const expiredAge = time.Hour

// chooseStartOffset decides at which offset reading a partition starts. Normally that is the
// committed offset.
//
// Without a committed offset, reading starts where the partition ended when the delay was
// enabled for the topic (pair.Ends). The same applies if the delay was disabled and later
// enabled again. A partition that was added after that point is read from its beginning.
//
// Set outOfRange if an earlier fetch failed with "offset out of range". The log is then treated as
// truncated, even if it has since grown past the committed offset again.
func chooseStartOffset(p group.Partition, pair *kafkasync.Pair, outOfRange bool) startPoint {
	if p.Committed < 0 {
		return startOffsetIfNoneCommitted(p, pair)
	}

	n, hasMeta := parseCommitMeta(p.Note)
	if n.delayRemoved {
		// The delay was disabled for this topic, and may have been enabled again. Skip to the
		// offset at which it was last enabled, but never move backwards. A node with an outdated
		// config may briefly own the partition, and that node knows only the much older offset at
		// which the delay was first enabled.
		p.Committed = max(p.Committed, offsetWhenDelayWasEnabled(&p, pair))
	}

	switch {
	case group.TopicRecreated(n.id, p.ID):
		return startPoint{offset: p.Begin, lost: max(0, n.end-p.Committed), cause: recreated}
	case p.Committed < p.Begin:
		return startPoint{offset: p.Begin, lost: p.Begin - p.Committed, cause: deleted}
	case (outOfRange || p.Committed > p.End) && hasMeta:
		return startPoint{offset: p.Begin, since: time.UnixMilli(n.resumeTimestamp), cause: logTruncated}
	case p.Committed > p.End:
		return startPoint{offset: p.Begin, cause: logTruncated}
	default:
		return startPoint{offset: p.Committed}
	}
}

// startOffsetIfNoneCommitted decides at which offset reading a partition starts if the group has no
// committed offset for it.
func startOffsetIfNoneCommitted(p group.Partition, pair *kafkasync.Pair) startPoint {
	if pair != nil && group.TopicRecreated(pair.ID, p.ID) {
		// The brokers deleted the committed offsets along with the old topic.
		return startPoint{offset: p.Begin, cause: recreated}
	}

	from := offsetWhenDelayWasEnabled(&p, pair)
	switch {
	case from < 0:
		return startPoint{offset: p.Begin}
	case from < p.Begin:
		return startPoint{offset: p.Begin, lost: p.Begin - from, cause: deleted}
	case from < p.End:
		return startPoint{offset: from, cause: expired}
	default:
		return startPoint{offset: from}
	}
}

// offsetWhenDelayWasEnabled returns the end offset that the partition had when the topic's
// delay was configured, or -1 if that is unknown. No earlier record needs to be resent.
func offsetWhenDelayWasEnabled(p *group.Partition, pair *kafkasync.Pair) int64 {
	switch {
	case pair == nil || pair.ID != p.ID:
		return -1
	case int(p.Number) >= len(pair.Ends): // the partition was added later
		return 0
	case pair.Ends[p.Number] > p.End:
		return -1
	default:
		return pair.Ends[p.Number]
	}
}

// setOffsetFromTime sets the start offset of a partition that is to be read from the time s.since.
// offsetAtTime is the offset of the first record at or after that time.
func (s *startPoint) setOffsetFromTime(offsetAtTime int64) {
	switch {
	case s.cause == logTruncated:
		s.offset = max(offsetAtTime, s.offset)
	case offsetAtTime <= s.offset: // the delay is new, since no record is old: see expiredAge
		s.cause = resumed
	}
}

// chooseStartOffsets decides where each partition is read from. It is the callback
// group.AssignmentConfig.Begin.
func (m *groupMember) chooseStartOffsets(
	ctx context.Context, found []*group.Partition, _ []group.Partition,
) (positions []rdkafka.Position, partitions []*partition, err error) {
	starts := make([]startPoint, len(found))
	times := map[rdkafka.PartitionKey]time.Time{}
	for i, f := range found {
		starts[i] = m.chooseStartPoint(f)
		times[f.Key()] = starts[i].since
	}

	offsets, err := m.group.OffsetsAtTimes(ctx, times)
	if err != nil {
		return nil, nil, fmt.Errorf("finding the start offsets: %w", m.cfg.explainKafkaError(err))
	}

	report := offsetResetReport{}
	for i, f := range found {
		if at, ok := offsets[f.Key()]; ok {
			starts[i].setOffsetFromTime(at)
		}
		report.add(f, starts[i])

		p := newPartition(f, starts[i])
		positions = append(positions, p.position)
		partitions = append(partitions, p)
	}
	report.log(ctx, m)
	return positions, partitions, nil
}

func (m *groupMember) chooseStartPoint(f *group.Partition) startPoint {
	n, _ := parseCommitMeta(f.Note)
	s := chooseStartOffset(*f, m.pairs[f.Topic], n.truncated || m.outOfRange[f.Key()])
	if s.cause == expired {
		s.since = time.Now().Add(-m.cfg.Delay - expiredAge)
	}
	return s
}

func newPartition(f *group.Partition, s startPoint) *partition {
	p := &partition{id: f.ID, end: f.End, nextReadOffset: s.offset}
	if n, ok := parseCommitMeta(f.Note); ok && s.cause == resumed {
		p.newest = n.resumeTimestamp
	}

	p.position = rdkafka.Position{Topic: f.Topic, Partition: f.Number, Offset: s.offset}
	p.advanceCommitOffset()
	return p
}
