package consumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// One rule keeps the changes of a row in order: a change waits while an earlier one of its row is
// unfinished, in a batch or as an open dead letter. Behind a letter, it becomes a letter too, so
// that the offset can move on. The dead-letter topic then holds the row's queue across restarts,
// and a redrive sends it back in order. The rule also holds if the redrive is partial or mixes with
// new changes.

var (
	errBehindChange = errors.New("an earlier change of the row has failed")
	errBehindLetter = errors.New("an earlier change of the row is an open dead letter")
)

// inRowOrder is the Handler of a batch for OnChanges, and of the batches that pass it.
type inRowOrder struct {
	*worker

	p     *partition
	first *batch
}

// Handle calls the application's handler for each message that need not wait.
func (h *inRowOrder) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if h.letters != nil {
		if err := h.letters.catchUp(ctx); err != nil {
			return fmt.Errorf("reading the dead-letter topic %s, for the changes that must come first: %w", h.cfg.DeadLetters, err)
		}
	}

	unfinished := rowQueues{}
	isPassing := batch[0].Offset >= h.first.next
	if isPassing {
		unfinished.addAll(h.openRows, h.first.pending)
	}

	var failures []error
	for i := range batch {
		row := h.openRows.RowOf(&batch[i])
		if f := h.attempt(ctx, batch[i], row, unfinished); f != nil {
			failures = append(failures, f)
			unfinished.add(h.openRows, row)
		}

		// Effects are slow, so a crash should not repeat the whole batch.
		if len(failures) == 0 && !isPassing && len(h.first.undecodable) == 0 {
			h.p.markDone(batch[i].Offset + 1)
		}
	}
	return errors.Join(failures...)
}

// attempt returns nil if a message is done.
func (h *inRowOrder) attempt(ctx context.Context, m kafkasync.Message, row deadletter.Row, unfinished rowQueues) *failure {
	f := &failure{message: m, passable: true, held: true}

	switch rank, isBehindLetter := h.openRows.Rank(row); {
	case wait.IsClosed(h.p.stop): // the rest of the batch may take longer than Config.Drain
		f.err = group.ErrStopped
	case isBehindLetter:
		f.err = errBehindLetter
	case unfinished.hasEarlier(row, rank):
		f.err = errBehindChange
	default:
		f.held = false
		h.p.handlerStartedAt.Store(new(time.Now())) // a handler that advances is not stuck
		f.err = h.handler.Handle(ctx, []kafkasync.Message{m})
	}

	if f.err == nil {
		h.letters.resolve(ctx, []kafkasync.Message{m}, nil) // the row's next change may be in this batch
		return nil
	}

	if marked := failedMessages(f.err)[m.Offset]; marked != nil {
		f.err = marked.err
		f.rejected = marked.rejected
	}
	return f
}

// rowQueues holds the lowest rank among some changes of each row, by deadletter.Row.Queue.
type rowQueues map[uint64]int64

func (q rowQueues) add(open *deadletter.Set, row deadletter.Row) {
	if rank, _ := open.Rank(row); row.HoldsUp && !q.hasEarlier(row, rank) {
		q[row.Queue] = rank
	}
}

func (q rowQueues) addAll(open *deadletter.Set, messages []kafkasync.Message) {
	for i := range messages {
		q.add(open, open.RowOf(&messages[i]))
	}
}

func (q rowQueues) hasEarlier(row deadletter.Row, rank int64) bool {
	lowest, found := q[row.Queue]
	return found && lowest < rank
}

// A letter that does not fit into the set would not hold up its row. So near that limit, changes
// stay in their partition. Failed ones stop first: a redrive is read only after the changes before
// it, and those behind a letter must be able to make way. The rest is for other processes' letters.
const (
	maxFailedChanges = deadletter.MaxRows / 2
	maxDeadChanges   = deadletter.MaxRows * 9 / 10
)

// chooseDeadChanges returns isHopeless for a batch of an OnChange.
func (w *worker) chooseDeadChanges(ctx context.Context, b *batch) func(*kafkasync.Message, messageFailure) bool {
	dead := w.findDeadChanges(b)

	// An operator may just have discarded the letter that a change waits for.
	if len(dead) > 0 {
		dead = nil
		if w.letters.read(ctx) == nil {
			dead = w.findDeadChanges(b)
		}
	}
	return func(m *kafkasync.Message, _ messageFailure) bool { return dead[m.Offset] }
}

// findDeadChanges returns the offsets of the changes that get no further retry, and of those that
// wait for a letter.
func (w *worker) findDeadChanges(b *batch) map[int64]bool {
	dead := map[int64]bool{}
	buried := rowQueues{}

	for i := range b.pending {
		m := &b.pending[i]
		row := w.openRows.RowOf(m)
		rank, isBehindLetter := w.openRows.Rank(row)
		failed := b.failureOf(m)
		letters := w.openRows.Len() + len(dead)

		var isDead bool
		switch {
		case failed.err == nil: // it has had no attempt
		case isBehindLetter, buried.hasEarlier(row, rank):
			isDead = letters < maxDeadChanges || w.openRows.IsOpen(row)
		case w.isHopeless(m, failed):
			isDead = letters < maxFailedChanges || w.openRows.IsOpen(row)
		}

		if isDead {
			dead[m.Offset] = true
			buried.add(w.openRows, row)
		}
	}
	return dead
}
