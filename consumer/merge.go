package consumer

import (
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// deduplicateByRow keeps only the message with the highest version for each row, without reordering
// messages. A dropped message may have marked the end of a backfill with a nonzero Sweep field, so
// the kept message takes the larger Sweep of the two. It hides no instant message: see instants.
//
// Tombstones, truncates and messages with Changes are always kept, and messages on different sides
// of a truncate are never merged.
func (b *batch) deduplicateByRow(rows *group.MessageIndexByRow) {
	rows.Reset()
	messages := b.pending
	var merged []instants // by index in messages; nil until the first merge

	for i := range messages {
		if messages[i].Op == kafkasync.Truncated {
			rows.IgnoreEarlierMessages()
			continue
		}

		dropped, found := rows.Find(messages, &messages[i])
		kept := i
		if found && Version(&messages[dropped]) > Version(&messages[i]) {
			kept, dropped = dropped, kept
		} else {
			rows.SetNewestIndex(i)
		}
		if !found {
			continue
		}

		if merged == nil {
			merged = instantsOf(messages)
		}
		merged[kept].add(merged[dropped])
		merged[kept].showIn(&messages[kept])

		if kept == i {
			inheritCommit(&messages[kept], &messages[dropped], messages[:i])
		}
		b.replace(&messages[dropped], &messages[kept])
	}

	if merged != nil {
		b.pending = slices.DeleteFunc(messages, func(m kafkasync.Message) bool { return m.Topic == "" })
	}
}

// inheritCommit serves a touch or backfill message. It has no commit, but the handler must still
// wait for the change that it replaces.
func inheritCommit(newer, older *kafkasync.Message, before []kafkasync.Message) {
	if newer.Pos == "" && older.Pos != "" && newer.Delayed == 0 && older.Delayed == 0 {
		newer.Pos = positionAfter(before, older.Pos)
		newer.Xid = older.Xid
	}
}

// replace lets newer stand for older, which it marks for removal.
func (b *batch) replace(older, newer *kafkasync.Message) {
	newer.Sweep = max(newer.Sweep, older.Sweep)
	newer.Routine = newer.Routine && older.Routine // a handler may skip routine messages
	older.Topic = ""

	if b.mergedFrom == nil {
		b.mergedFrom = map[int64]int64{}
	}
	b.mergedFrom[newer.Offset] = min(b.oldestOffset(newer), b.oldestOffset(older))
	delete(b.mergedFrom, older.Offset)
}

// instants sums up the instant messages among merged ones. A handler may skip delay messages, or
// act on inserts, and must not miss a row only because it is behind.
type instants struct {
	seq       int64        // of the newest one
	op        kafkasync.Op // 0 if there is none
	hasInsert bool
}

func instantsOf(messages []kafkasync.Message) []instants {
	all := make([]instants, len(messages))
	for i := range messages {
		if m := &messages[i]; m.Delayed == 0 {
			all[i] = instants{seq: m.Seq, op: m.Op, hasInsert: m.Op == kafkasync.Created}
		}
	}
	return all
}

func (s *instants) add(other instants) {
	hasInsert := s.hasInsert || other.hasInsert
	if s.op == 0 || other.seq > s.seq {
		*s = other
	}
	s.hasInsert = hasInsert
}

// showIn makes the merged message an instant one, unless it stands only for delay messages.
func (s *instants) showIn(m *kafkasync.Message) {
	if s.op == 0 {
		return
	}

	if m.Delayed > 0 {
		m.MergedDelay = true
		m.Delay = m.Delayed
		m.Delayed = 0
	}

	m.Op = s.op
	if s.hasInsert && s.op != kafkasync.Deleted {
		m.Op = kafkasync.Created
	}
}
