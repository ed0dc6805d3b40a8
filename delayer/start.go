package delayer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// commitMeta is the metadata committed with each offset. The partition's next owner uses it to
// check that the offset is still valid, and every node uses it to report the backlog.
type commitMeta struct {
	id              string // topic ID, which changes when the topic is recreated
	end             int64  // last known end offset
	resumeTimestamp int64  // timestamp to resume from after a log truncation, in Unix milliseconds
	next            int64  // when the next message is due, in Unix milliseconds; 0 if none is known

	// truncated is true if the broker lost the end of its log while this member was reading it. The
	// next owner of the partition could not detect that itself, because by then the log may have
	// grown past the committed offset again, with different records.
	//
	// In the commit metadata, this flag is stored by making the end offset negative. Older releases
	// tolerate that: they use the end offset only to count lost messages, and then count none.
	truncated bool

	// delayRemoved is true if the topic no longer had this delay at the time of the commit, and no
	// message was left to resend. If the delay is configured again later, the records written in
	// the meantime can be skipped.
	//
	// In the commit metadata, this flag is stored as an optional fourth number. Older releases
	// cannot parse metadata with four numbers, so they ignore it and resume at the committed
	// offset.
	delayRemoved bool
}

func (n commitMeta) String() string {
	if n.truncated {
		n.end = ^n.end
	}
	if n.delayRemoved {
		return group.FormatMetadata(n.id, n.end, n.resumeTimestamp, n.next, 1)
	}
	return group.FormatMetadata(n.id, n.end, n.resumeTimestamp, n.next)
}

// parseCommitMeta parses the output of commitMeta.String. It returns false for any other text.
func parseCommitMeta(text string) (n commitMeta, ok bool) {
	n.id, ok = group.ParseMetadata(text, &n.end, &n.resumeTimestamp, &n.next)
	if !ok {
		var released int64
		n.id, ok = group.ParseMetadata(text, &n.end, &n.resumeTimestamp, &n.next, &released)
		n.delayRemoved = released != 0
	}

	if n.end < 0 {
		n.truncated = true
		n.end = ^n.end
	}
	return n, ok
}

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

// offsetResetReport collects the partitions that do not resume at their committed offsets, in order
// to log one line per topic and cause instead of one per partition.
type offsetResetReport map[reportKey]*reportTotals

type reportKey struct {
	topic string
	cause resetCause
}

type reportTotals struct {
	partitions int
	lost       int64
	reread     int64 // records read again, which may already have been resent
}

func (r offsetResetReport) add(f *group.Partition, s startPoint) {
	if s.cause == resumed {
		return
	}

	key := reportKey{f.Topic, s.cause}
	if r[key] == nil {
		r[key] = &reportTotals{}
	}
	r[key].partitions++
	r[key].lost += s.lost
	r[key].reread += f.End - s.offset
}

// log writes one warning per topic and cause. It also adds the number of lost messages to the
// delayer's status counters.
func (r offsetResetReport) log(ctx context.Context, m *groupMember) {
	order := slices.SortedFunc(maps.Keys(r), func(a, b reportKey) int {
		return cmp.Or(strings.Compare(a.topic, b.topic), cmp.Compare(a.cause, b.cause))
	})

	for _, key := range order {
		s := r[key]
		if s.lost > 0 {
			m.status.countLostMessages(key.topic, s.lost)
		}

		attrs := []any{"topic", key.topic, "partitions", s.partitions, "records_read_again_at_most", s.reread}
		if key.cause != recreated || s.lost > 0 { // unknown without the old topic's metadata
			attrs = append(attrs, "delay_messages_lost_at_most", s.lost)
		}

		switch key.cause {
		case deleted:
			m.log.WarnContext(ctx, "records were deleted before their delay messages were sent: "+
				"the topic's retention is shorter than the delay plus kafkasync's downtime", attrs...)
		case recreated:
			m.log.WarnContext(ctx, "the topic was deleted and created again: the pending delay messages of the old topic are lost", attrs...)
		case logTruncated:
			m.log.WarnContext(ctx, "the committed offset for delay messages is beyond the end of the topic, "+
				"after an unclean leader election or a broker restore. Reading resumes by record timestamp, "+
				"so some delay messages may be sent twice", attrs...)
		case expired:
			m.log.WarnContext(ctx, "the consumer group for delay messages has lost its offsets (they expire after offsets.retention.minutes). "+
				"Messages published since the delay was configured are read again, so some delay messages are sent twice", attrs...)
		case resumed:
		}
	}
}
