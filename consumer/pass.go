package consumer

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// A Sync acts on the current state of a row, so its later messages need not wait for a row that
// fails. They pass it, and only the committed offset stays behind. With OnChange, the changes of
// other rows do.

// awaitRetry waits until a failed batch may be retried, and meanwhile handles the messages that may
// pass it. It returns false if the worker must stop.
func (w *worker) awaitRetry(ctx context.Context, p *partition, b *batch, pause time.Duration) bool {
	due := time.After(pause)

	var arrivals chan struct{} // nil while no message may pass
	if b.verdict >= inDoubt {
		arrivals = p.arrivals
		wait.Notify(arrivals)
	}

	for {
		select {
		case <-p.stop:
			return false
		case <-due:
			return true
		case <-arrivals:
		}

		if !w.passFailedMessages(ctx, p, b) {
			arrivals = nil
		}
		if b.unfinishedCount() == 0 { // newer messages have repaired the failed rows
			return true
		}
	}
}

// passFailedMessages handles the batch after b, if there is one, and adds to b what is left of it.
// It returns false if further batches must wait: b is full, or an outage may have begun.
func (w *worker) passFailedMessages(ctx context.Context, p *partition, b *batch) (goOn bool) {
	if b.unfinishedCount() >= p.batchLimit() {
		return false
	}

	later := p.laterBatch()
	if later == nil {
		return true
	}

	later.handler = b.handler
	b.handOverRepeatedRows(later, w.mergesMessages())
	err := w.attemptAndBury(ctx, p, later)
	b.takeOverRest(later)
	p.noteProgress(b)

	wait.Notify(p.arrivals) // more may be waiting
	return err == nil || later.verdict == rowsFailed
}

// handOverRepeatedRows lets the newer messages in the following batch replace the failed ones of
// their rows, if messages may be merged. They inherit the offsets and the failures.
func (b *batch) handOverRepeatedRows(later *batch, merge bool) {
	mergedFrom := map[int64]int64{}
	maps.Copy(mergedFrom, b.mergedFrom)
	maps.Copy(mergedFrom, later.mergedFrom)

	b.mergedFrom = mergedFrom
	b.pending = slices.Concat(b.pending, later.pending)
	if merge {
		b.deduplicateByRow(new(group.NewMessageIndexByRow()))
	}

	isLater := func(m kafkasync.Message) bool { return m.Offset >= b.next }
	later.pending = slices.DeleteFunc(slices.Clone(b.pending), func(m kafkasync.Message) bool { return !isLater(m) })
	b.pending = slices.DeleteFunc(b.pending, isLater)

	later.mergedFrom = b.mergedFrom
	later.failuresByOffset = b.failuresByOffset
}

// takeOverRest follows handOverRepeatedRows. It keeps nothing of the messages that are done,
// because b may last for any number of batches.
func (b *batch) takeOverRest(later *batch) {
	b.pending = slices.Concat(b.pending, later.pending)
	b.undecodable = append(b.undecodable, later.undecodable...)
	b.commits = later.commits
	b.next = later.next

	mergedFrom := map[int64]int64{}
	failures := map[int64]messageFailure{}
	for i := range b.pending {
		m := &b.pending[i]
		mergedFrom[m.Offset] = b.oldestOffset(m)
		failures[b.oldestOffset(m)] = b.failureOf(m)
	}

	b.mergedFrom = mergedFrom
	b.failuresByOffset = failures
}

func (b *batch) unfinishedCount() int { return len(b.pending) + len(b.undecodable) }
