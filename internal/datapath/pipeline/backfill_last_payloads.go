package pipeline

import (
	"cmp"
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// A backfill reads a row, the row changes, and the backfill publishes the row after that change.
// The change has the higher seq, but compaction keeps the last record, and with it the old payload.
//
// So the backfill publishes such a change once more, behind its row. Omitting the row would not do,
// because the change lacks the large values that it has left alone.

const (
	// maxLastChangesBytes bounds each of the two sets of lastChanges.
	maxLastChangesBytes = 8 << 20
	// lastChangeOverhead is about what a set needs for a message besides its key and value.
	lastChangeOverhead = 300
)

// lastChanges holds the newest change of each recently changed row, for the tables whose compacted
// topics have a payload. The lock of recentTombstones guards it.
type lastChanges struct {
	isKept func(table string) bool // nil if no table is

	recent, older map[tombstoneKey]*kafkasync.Message
	recentBytes   int
	recentFrom    int64 // the first seq in recent
	knownFrom     int64 // the first seq in older; the changes before it are forgotten
}

// recordBeforePublishing waits for a backfill that is publishing, so that the changes reach Kafka
// after its rows.
func (l *lastChanges) recordBeforePublishing(ctx context.Context, lock chan struct{}, messages []kafkasync.Message) error {
	runs := l.keptRuns(messages)
	if len(runs) == 0 {
		return nil
	}

	unlock, err := wait.Acquire(ctx, lock, nil)
	if err != nil {
		return err
	}
	defer unlock()

	for _, run := range runs {
		for i := range run {
			l.add(run[i])
		}
	}
	return nil
}

// keptRuns returns the stretches of the messages that are of the tables in question.
func (l *lastChanges) keptRuns(messages []kafkasync.Message) (runs [][]kafkasync.Message) {
	for rest := messages; l.isKept != nil && len(rest) > 0; {
		n := leadingRunLength(rest, sameTopic) // a compacted topic has one table
		if l.isKept(rest[0].Table) {
			runs = append(runs, rest[:n])
		}
		rest = rest[n:]
	}
	return runs
}

func (l *lastChanges) add(m kafkasync.Message) {
	if l.recent == nil || l.recentBytes >= maxLastChangesBytes {
		l.older, l.knownFrom = l.recent, l.recentFrom
		l.recent = map[tombstoneKey]*kafkasync.Message{}
		l.recentFrom = m.Seq
		l.recentBytes = 0
		if l.older == nil {
			l.recentFrom = 0 // nothing precedes the first set
		}
	}

	m.Key, m.Value = slices.Clone(m.Key), slices.Clone(m.Value)
	l.recent[tombstoneKey{m.Topic, string(m.Key)}] = &m
	l.recentBytes += lastChangeOverhead + 2*len(m.Key) + len(m.Value)
}

// withOvertakenChanges returns a backfill's messages, followed by the newer changes of their rows.
// It returns ErrReadAgain if such a change may be forgotten.
func (l *lastChanges) withOvertakenChanges(messages []kafkasync.Message) ([]kafkasync.Message, error) {
	var overtaken []kafkasync.Message

	for _, run := range l.keptRuns(messages) {
		for i := range run {
			row := &run[i]
			if row.Seq < l.knownFrom {
				return nil, ErrReadAgain
			}

			key := tombstoneKey{row.Topic, string(row.Key)}
			if change := cmp.Or(l.recent[key], l.older[key]); change != nil && change.Seq > row.Seq {
				overtaken = append(overtaken, *change)
			}
		}
	}
	return append(slices.Clip(messages), overtaken...), nil
}
