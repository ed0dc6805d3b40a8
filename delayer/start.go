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
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// note is committed beside each offset. The partition's next owner checks by it that the offset is still valid, and every node shows
// from it which messages wait.
type note struct {
	id   string // the topic's; a topic that was created again has another one
	end  int64  // the partition's end, when it was last known
	at   int64  // if the log is cut back, it must be read again from this time on, in milliseconds since 1970
	next int64  // when the next message is due, in milliseconds since 1970; 0: none is known to wait

	// cut is true if the log was cut back under the member. By the time that another member begins, it may have grown past the offset
	// again, with other records. The text has a negative end then, from which older releases conclude only that nothing is lost.
	cut bool

	// released is true if the topic no longer had this delay when the member gave the partition back, and no message waited. If it ever has
	// the delay again, the records until then need not be read. The text has a fourth number then. Older releases take it for the note of
	// another tool, and read on at the offset.
	released bool
}

func (n note) String() string {
	if n.cut {
		n.end = ^n.end
	}
	if n.released {
		return group.Note(n.id, n.end, n.at, n.next, 1)
	}
	return group.Note(n.id, n.end, n.at, n.next)
}

// parseNote parses the result of String. It returns false for any other text.
func parseNote(text string) (n note, ok bool) {
	if n.id, ok = group.ParseNote(text, &n.end, &n.at, &n.next); !ok {
		var released int64
		n.id, ok = group.ParseNote(text, &n.end, &n.at, &n.next, &released)
		n.released = released != 0
	}
	if n.end < 0 {
		n.cut, n.end = true, ^n.end
	}
	return n, ok
}

// start says where a partition is read from, and why not at the committed offset.
type start struct {
	offset int64
	since  time.Time // if set, begin at the first record that is not older, instead of at offset
	lost   int64     // upper bound of the messages that were deleted before they were re-sent
	cause  cause
}

// cause is why a partition does not go on at the committed offset.
type cause int

const (
	goesOn    cause = iota
	deleted         // records were deleted before their messages were due
	recreated       // the topic was deleted and created again
	cutBack         // the log ends before what was committed: an unclean election, or a restored broker
	forgotten       // the group has committed nothing, or its offsets have expired
)

// forgottenAge tells offsets that have expired from a pair that is new: if the group has committed nothing, its offsets are reported as
// forgotten only if there are records that are older than the delay by this much.
const forgottenAge = time.Hour

// begin decides where a partition is read from: at the committed offset; else, or if its pair was released since, where the partition ended
// when the pair became known; else, for a partition that was added later, at its beginning. outOfRange means that a member has read up to an
// offset that was not there any more. If the log was cut back, it may have grown past that offset again since.
func begin(p group.Partition, pair *kafkasync.Pair, outOfRange bool) start {
	if p.Committed < 0 {
		return beginAnew(p, pair)
	}
	n, noted := parseNote(p.Note)
	if n.released {
		// A node that has not heard of the release yet may get the partition for a moment. Its pair has the end from long before.
		p.Committed = max(p.Committed, endOf(&p, pair))
	}
	switch {
	case group.Recreated(n.id, p.ID):
		return start{offset: p.Begin, lost: max(0, n.end-p.Committed), cause: recreated}
	case p.Committed < p.Begin:
		return start{offset: p.Begin, lost: p.Begin - p.Committed, cause: deleted}
	case (outOfRange || p.Committed > p.End) && noted:
		return start{offset: p.Begin, since: time.UnixMilli(n.at), cause: cutBack}
	case p.Committed > p.End:
		return start{offset: p.Begin, cause: cutBack}
	default:
		return start{offset: p.Committed}
	}
}

// beginAnew is begin for a partition of which the group has committed nothing.
func beginAnew(p group.Partition, pair *kafkasync.Pair) start {
	if pair != nil && group.Recreated(pair.ID, p.ID) {
		return start{offset: p.Begin, cause: recreated} // the brokers have deleted the committed offsets with the old topic
	}
	from := endOf(&p, pair)
	switch {
	case from < 0:
		return start{offset: p.Begin}
	case from < p.Begin:
		return start{offset: p.Begin, lost: p.Begin - from, cause: deleted}
	case from < p.End:
		return start{offset: from, cause: forgotten}
	default:
		return start{offset: from}
	}
}

// endOf returns where the partition ended when its pair became known, or -1 if that is not known.
func endOf(p *group.Partition, pair *kafkasync.Pair) int64 {
	if pair == nil || pair.ID != p.ID || int(p.Number) >= len(pair.Ends) || pair.Ends[p.Number] > p.End {
		return -1
	}
	return pair.Ends[p.Number]
}

// resolve sets the offset of a start that is given as a time. at is the offset of the first record that is not older than since.
func (s *start) resolve(at int64) {
	switch {
	case s.cause == cutBack:
		s.offset = max(at, s.offset)
	case at <= s.offset: // no record is older than since, so the pair is new: see forgottenAge
		s.cause = goesOn
	}
}

// begin decides where each partition is read from. See group.Work.
func (m *member) begin(ctx context.Context, found []*group.Partition, _ []group.Partition) (places []rdkafka.Place, partitions []*partition, err error) {
	report := newReport()
	for _, f := range found {
		p, err := m.locate(ctx, f, report)
		if err != nil {
			return nil, nil, err
		}
		places, partitions = append(places, p.place), append(partitions, p)
	}
	report.log(ctx, m)
	return places, partitions, nil
}

// locate decides where one partition is read from, and adds what is lost or read again to the report.
func (m *member) locate(ctx context.Context, f *group.Partition, report *report) (*partition, error) {
	n, noted := parseNote(f.Note)
	s := begin(*f, m.pairs[f.Topic], n.cut || m.outOfRange[f.Key()])
	if s.cause == forgotten {
		s.since = time.Now().Add(-m.cfg.Delay - forgottenAge)
	}
	if !s.since.IsZero() {
		at, err := m.group.At(ctx, f.Topic, f.Number, s.since)
		if err != nil {
			return nil, fmt.Errorf("finding the start offsets: %w", m.cfg.explain(err))
		}
		s.resolve(at)
	}
	report.add(f, s)
	p := &partition{id: f.ID, end: f.End, taken: s.offset}
	if noted && s.cause == goesOn {
		p.newest = n.at
	}
	p.place = rdkafka.Place{Topic: f.Topic, Partition: f.Number, Offset: s.offset}
	p.advance()
	return p, nil
}

// report collects the partitions that do not go on at their committed offsets, so that the log has a line for each topic and cause, not
// for each partition.
type report struct {
	topics map[reported]*sum
}

type reported struct {
	topic string
	cause cause
}

type sum struct {
	partitions int
	lost       int64
	again      int64 // records that are read again; their messages may have been re-sent before
}

func newReport() *report { return &report{topics: map[reported]*sum{}} }

func (r *report) add(f *group.Partition, s start) {
	if s.cause == goesOn {
		return
	}
	key := reported{f.Topic, s.cause}
	if r.topics[key] == nil {
		r.topics[key] = &sum{}
	}
	r.topics[key].partitions++
	r.topics[key].lost += s.lost
	r.topics[key].again += f.End - s.offset
}

// log counts the lost messages in the status and logs the report.
func (r *report) log(ctx context.Context, m *member) {
	order := slices.SortedFunc(maps.Keys(r.topics), func(a, b reported) int {
		return cmp.Or(strings.Compare(a.topic, b.topic), cmp.Compare(a.cause, b.cause))
	})
	for _, key := range order {
		s := r.topics[key]
		if s.lost > 0 {
			m.status.lost(key.topic, s.lost)
		}
		about := []any{"topic", key.topic, "partitions", s.partitions, "records_read_again_at_most", s.again}
		if key.cause != recreated || s.lost > 0 { // without the old topic's note their number is unknown
			about = append(about, "delay_messages_lost_at_most", s.lost)
		}
		switch key.cause {
		case deleted:
			m.log.WarnContext(ctx, "records were deleted before their delay messages were sent: "+
				"the topic's retention is shorter than the delay plus kafkasync's downtime", about...)
		case recreated:
			m.log.WarnContext(ctx, "the topic was deleted and created again: the pending delay messages of the old topic are lost", about...)
		case cutBack:
			m.log.WarnContext(ctx, "the committed offset for delay messages is beyond the end of the topic, "+
				"after an unclean leader election or a broker restore. Reading resumes by record timestamp, "+
				"so some delay messages may be sent twice", about...)
		case forgotten:
			m.log.WarnContext(ctx, "the consumer group for delay messages has lost its offsets (they expire after offsets.retention.minutes). "+
				"Messages published since the delay was configured are read again, so some delay messages are sent twice", about...)
		case goesOn:
		}
	}
}
