package consumer

import (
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

// skew is how far apart the clocks of the group's processes and of the brokers may be. A process that joins a new
// group with Latest may therefore get messages that are older than the start by this much.
const skew = time.Second

// note is committed beside each offset. Its id shows whether the topic was deleted and created again since. With count,
// begin tells a partition that was added to the topic later from one that the group has not begun to read yet.
type note struct {
	id    string // the topic's
	count int64  // how many partitions the topic had when the group began to read it
	from  int64  // the time at which the group began, in milliseconds since 1970; 0: at the earliest message
}

func (n note) String() string { return group.Note(n.id, n.count, n.from) }

// parseNote parses the result of String. It returns false for any other text.
func parseNote(text string) (n note, ok bool) {
	n.id, ok = group.ParseNote(text, &n.count, &n.from)
	return n, ok
}

// beginning is where a partition is read from.
type beginning struct {
	offset int64
	since  time.Time // if set, begin at the first message that is not older, instead of at offset
	gap    *Gap
	note   note // committed beside the offsets
}

// origins returns, for each topic of which the group has committed any partition, the note about where the group began.
// A topic without an entry is new to the group. Of several notes, the one with the most partitions counts.
func origins(found []group.Partition) map[string]note {
	known := map[string]note{}
	for i := range found {
		if found[i].Committed < 0 {
			continue
		}
		n, ok := parseNote(found[i].Note)
		if old, seen := known[found[i].Topic]; !seen || ok && n.count > old.count {
			known[found[i].Topic] = n
		}
	}
	return known
}

// begin decides where a partition is read from: at the committed offset; for a topic that is new to the group, where start
// says; and for a partition that was added to the topic later, at its beginning. known comes from origins, and count is the
// number of partitions that the topic has.
func begin(p *group.Partition, known map[string]note, count int64, start Start, now time.Time) beginning {
	origin, found := known[p.Topic]
	b := beginning{offset: p.Committed, note: note{id: p.ID, count: origin.count, from: origin.from}}
	if p.Committed >= 0 {
		b.gap = gapOf(p)
		if b.gap != nil {
			b.offset = p.Begin
		}
		return b
	}
	b.offset = p.Begin
	if !found {
		b.note.count = count
		switch {
		case start.latest:
			b.offset, b.note.from = p.End, now.UnixMilli()
		case !start.at.IsZero():
			b.since, b.note.from = start.at, max(1, start.at.UnixMilli())
		}
		return b
	}
	// Another process of the group has begun with the topic, and maybe died before it committed this partition. Begin at the
	// same time as that process: beginning now would skip what was published since.
	if int64(p.Number) < origin.count && origin.from > 0 {
		b.since = time.UnixMilli(origin.from)
		if start.latest {
			b.since = b.since.Add(-skew)
		}
	}
	return b
}

// gapOf returns the gap between the committed offset and the messages that are there, or nil if there is none.
func gapOf(p *group.Partition) *Gap {
	g := &Gap{Topic: p.Topic, Partition: p.Number, From: p.Committed, To: p.Committed}
	n, _ := parseNote(p.Note)
	switch {
	case group.Recreated(n.id, p.ID):
		g.Cause = errRecreated.Error()
	case p.Committed < p.Begin:
		g.To, g.Cause = p.Begin, "the messages were deleted by the topic's retention, or manually, before they were read"
	case p.Committed > p.End:
		g.Cause = fmt.Sprintf("the partition ends at offset %d, because a broker has lost the newest messages or was restored from a backup", p.End)
	default:
		return nil
	}
	return g
}

// isSentAgain reports whether kafkasync sends all rows of the topic's tables again by itself: it does so for a topic that was created
// again, and for one that has lost what Kafka had acknowledged. The messages that a topic's retention deletes do not come again.
func (g *Gap) isSentAgain() bool { return g.From == g.To }

// fault returns the error with which Run reports that messages were deleted before they were read. Its command moves the offsets of all
// partitions, because mostly all have such a gap. found has every partition of the topics.
func (c Config) fault(g *Gap, found []group.Partition) error {
	var lost int64
	var topics []string
	for i := range found {
		if one := gapOf(&found[i]); found[i].Committed >= 0 && !found[i].Leaderless && one != nil {
			lost += one.To - one.From
			topics = append(topics, "--topic "+one.Topic)
		}
	}
	slices.Sort(topics)
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("partition %d of topic %s cannot be read at offset %d, the position of consumer %s: %s",
			g.Partition, g.Topic, g.From, c.Name, g.Cause),
		Risk: fmt.Sprintf("%d messages that this consumer has not read; its copy of the affected rows may be stale", lost),
		Fix: fmt.Sprintf("stop all of the consumer's processes and run: %s --group %s %s --reset-offsets --to-earliest --execute; "+
			"then start the consumer and repair its copy of the rows: kafkasync consumer rebuild %s. Alternatively, handle lost messages in Config.OnGap",
			rdkafka.Command("kafka-consumer-groups.sh", c.Brokers, c.Kafka), c.Name, strings.Join(slices.Compact(topics), " "), c.Name),
	}
}

// lastRead is what this process knows of a partition that it has given back.
type lastRead struct {
	offset     int64     // before which nothing was left to do
	outOfRange bool      // there was no record at the offset to read from
	newest     time.Time // when the last record was written that was taken; zero if there was none
	asked      time.Time // when OnGap was asked about the last gap that it has accepted; zero if there was none
}

// cutBack returns the time from which a partition must be read again, or zero if it can go on at the committed offset. It must be read
// again if a broker has lost its end (an unclean election). librdkafka then finds no record at the next offset. But until begin looks, the
// log may have grown past that offset, and the new records before it were never read.
func (l *lastRead) cutBack(f *group.Partition) time.Time {
	if !l.outOfRange || l.newest.IsZero() || f.Committed > l.offset { // another process has read on
		return time.Time{}
	}
	return l.newest.Add(-skew)
}

// begin decides where each partition is read from. See group.Work.
func (m *member) begin(ctx context.Context, found []*group.Partition, all []group.Partition) (places []rdkafka.Place, partitions []*partition, err error) {
	if err := group.CheckSize(m.group, len(m.Partitions)+len(found)); err != nil {
		return nil, nil, err
	}
	known, counts := origins(all), map[string]int64{}
	for i := range all {
		counts[all[i].Topic]++
	}
	for _, f := range found {
		f, stored, err := m.withStoredOffset(ctx, f)
		if err != nil {
			return nil, nil, err
		}
		b := begin(f, known, counts[f.Topic], m.cfg.Start, time.Now())
		last := m.lastRead[f.Key()]
		if b.gap == nil && f.Committed >= 0 {
			b.since = last.cutBack(f)
		}
		if f.Committed < 0 && m.cfg.Start.latest && m.missing[f.Topic] { // all of its messages were published after the start
			b.offset, b.since, b.note.from = f.Begin, time.Time{}, 0
		}
		if err := m.judgeGap(ctx, f, all, &b); err != nil {
			return nil, nil, err
		}
		if err := m.locate(ctx, f, &b); err != nil {
			return nil, nil, err
		}
		p := &partition{
			PartitionKey: f.Key(), note: b.note, began: time.Now(), stop: make(chan struct{}), gap: b.gap, asked: last.asked,
			decode: decoder{topic: f.Topic, partition: f.Number, consumer: m.cfg.Name, skipForeign: m.cfg.SkipForeign}, rows: group.NewRows(), buffers: &m.buffers,
			stored: stored, unfolded: m.cfg.LoadOffset != nil,
		}
		p.done.Store(b.offset)
		places, partitions = append(places, rdkafka.Place{Topic: f.Topic, Partition: f.Number, Offset: b.offset}), append(partitions, p)
	}
	return places, partitions, nil
}

// judgeGap decides whether to go on after a gap. It leaves those in b that OnGap is to be asked about.
func (m *member) judgeGap(ctx context.Context, f *group.Partition, all []group.Partition, b *beginning) error {
	switch {
	case b.gap == nil:
	case m.cfg.OnGap != nil:
		answered, err := m.isAnswered(ctx, f, b.gap)
		if err != nil {
			return fmt.Errorf("finding the start offsets: %w", m.cfg.explain(err))
		}
		if answered {
			b.gap = nil
		}
	case m.cfg.LoadOffset != nil && b.gap.Cause != errRecreated.Error():
		return m.cfg.storedGapFault(b.gap)
	case !b.gap.isSentAgain():
		return m.cfg.fault(b.gap, all)
	default:
		m.log.WarnContext(ctx, "unread messages were lost, and kafkasync resends all rows automatically; resuming at the oldest available message",
			"topic", f.Topic, "partition", f.Number, "from", b.gap.From, "at", b.offset, "cause", b.gap.Cause)
		b.gap = nil
	}
	return nil
}

// locate looks up the offset of a beginning that is given as a time.
func (m *member) locate(ctx context.Context, f *group.Partition, b *beginning) error {
	if b.since.IsZero() {
		return nil
	}
	at, err := m.group.At(ctx, f.Topic, f.Number, b.since)
	if err != nil {
		return fmt.Errorf("finding the start offsets: %w", m.cfg.explain(err))
	}
	if f.Committed < 0 {
		b.offset = at
	} else if at < b.offset {
		m.log.WarnContext(ctx, "a broker lost the newest messages of a partition, and their offsets were reused: "+
			"rereading the partition from the timestamp of the last handled message",
			"topic", f.Topic, "partition", f.Number, "from", at, "committed", b.offset)
		b.offset = at
	}
	return nil
}

// askOnGap asks Config.OnGap whether to go on after a gap. As with a handler, only the partition waits for the answer: the application may
// refresh its store before it gives one. OnGap is asked about one gap at a time.
func (m *member) askOnGap(ctx context.Context, p *partition) {
	all := slices.AppendSeq(slices.Collect(maps.Values(m.Partitions)), maps.Values(m.lingering))
	if slices.ContainsFunc(all, func(p *partition) bool { return p.busy && p.gap != nil }) {
		return
	}
	m.log.WarnContext(ctx, "unread messages were lost: calling Config.OnGap to decide whether to continue",
		"topic", p.Topic, "partition", p.Number, "from", p.gap.From, "cause", p.gap.Cause)
	asking, cancel := context.WithCancelCause(ctx)
	p.busy, p.cancel, p.asked = true, cancel, time.Now()
	gap := *p.gap
	m.working.Go(func() {
		p.refused = m.cfg.OnGap(asking, gap)
		m.worker.end(p)
	})
}

// gapAnswered has a partition read if OnGap has accepted its gap, else it returns the error of OnGap.
func (m *member) gapAnswered(ctx context.Context, p *partition) error {
	if p.refused != nil {
		return &refusal{p.refused}
	}
	p.gap = nil
	m.log.WarnContext(ctx, "resuming the partition after the lost messages, because Config.OnGap returned nil",
		"topic", p.Topic, "partition", p.Number, "at", p.done.Load())
	m.CommitNow(ctx, p) // before the first message is handled, so that the partition's next owner begins there too
	return nil
}

// isAnswered reports whether the last answer of OnGap also covers a new gap. The topic's retention deletes more messages while OnGap
// refreshes the store. If all of them are older than the call, the refresh has seen their changes. Without this check, OnGap could be
// called for ever.
func (m *member) isAnswered(ctx context.Context, f *group.Partition, g *Gap) (bool, error) {
	asked := m.lastRead[f.Key()].asked
	if asked.IsZero() || g.From == g.To { // the messages were not deleted by the topic's retention
		return false, nil
	}
	newer, err := m.group.At(ctx, f.Topic, f.Number, asked.Add(-skew))
	if err != nil || newer <= f.Begin { // messages from after the call may be among the deleted ones
		return false, err
	}
	m.log.WarnContext(ctx, "skipping unread messages that the topic's retention deleted while Config.OnGap was running",
		"topic", f.Topic, "partition", f.Number, "from", g.From, "at", g.To)
	return true, nil
}

// refusal holds an error of OnGap. It ends Run, also if it looks like one that passes, such as the end of a context.
type refusal struct{ error }

func (r *refusal) Unwrap() error { return r.error }
