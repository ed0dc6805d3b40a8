package delayer

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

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
