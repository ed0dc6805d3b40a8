package consumer

import (
	"bytes"
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// A bad row that is updated often would fill the dead-letter topic. A Sync needs only a row's newest
// letter, so the repeats of an open row wait, and replace each other, until the topic's next read.
// Dropping them would not do: the destination may ignore the redrive of an older version.

// maxRepeatBytes bounds the waiting letters. Further ones are sent at once.
const maxRepeatBytes = 8 << 20

// repeats holds the newest unsent letter of open rows.
type repeats struct {
	// mu is also held while a row is resolved. Its letter could otherwise follow the resolution.
	mu    wait.Mutex
	byRow map[uint64]repeat
	bytes int
}

type repeat struct {
	row    deadletter.Row
	letter broker.Record
	bytes  int
}

func newRepeat(row deadletter.Row, letter broker.Record) repeat {
	r := repeat{row: row, bytes: len(letter.Key) + len(letter.Value)}
	r.letter = broker.Record{Key: bytes.Clone(letter.Key), Value: bytes.Clone(letter.Value), Headers: slices.Clone(letter.Headers)}

	for i, h := range r.letter.Headers {
		r.letter.Headers[i].Value = bytes.Clone(h.Value)
		r.bytes += len(h.Key) + len(h.Value)
	}
	return r
}

// postponeIfRepeat keeps the letter of a message whose row is open, and reports whether it has.
func (t *deadLetterTopic) postponeIfRepeat(m *kafkasync.Message, letter broker.Record) bool {
	t.repeats.mu.Lock()
	defer t.repeats.mu.Unlock()

	row := t.open.RowOf(m)
	if !t.open.IsOpen(row) {
		return false
	}
	if !t.open.IsRepairedBy(row) { // the row has a newer letter
		return true
	}

	next := newRepeat(row, letter)
	total := t.repeats.bytes - t.repeats.byRow[row.ID].bytes + next.bytes
	if total > maxRepeatBytes {
		return false
	}

	if t.repeats.byRow == nil {
		t.repeats.byRow = map[uint64]repeat{}
	}
	t.repeats.byRow[row.ID] = next
	t.repeats.bytes = total
	t.open.NoteLetter(row)
	return true
}

// sendRepeats sends the waiting letters whose rows have had neither a success nor a newer letter.
func (t *deadLetterTopic) sendRepeats(ctx context.Context) {
	t.repeats.mu.Lock()
	defer t.repeats.mu.Unlock()

	var letters []broker.Record
	for _, r := range t.repeats.byRow {
		if t.open.IsRepairedBy(r.row) {
			letters = append(letters, r.letter)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, lettersTimeout)
	defer cancel()

	if err := t.send(ctx, letters); err != nil {
		t.log.WarnContext(ctx, "open rows keep older dead letters, because their topic cannot be written", "count", len(letters), "err", err)
		return
	}

	clear(t.repeats.byRow)
	t.repeats.bytes = 0
}
