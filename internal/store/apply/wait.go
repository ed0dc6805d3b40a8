package apply

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// yieldTurn passes a turn on to the later stages, and returns once they have set its result. It
// returns false if no further turn is wanted. The context ends if the turn is aborted.
type yieldTurn = func(context.Context, *turn) bool

// errWriteAlone means that a shared turn was given up, perhaps because of another partition.
var errWriteAlone = errors.New("the documents cannot be written together with others")

// wait is the second stage. It yields the turns that this goroutine must load and write, and holds a
// writer slot during each. It ends once all turns that have documents of the lot have ended.
func (w *work) wait(ctx context.Context, l *lot) iter.Seq2[context.Context, *turn] {
	return func(yield yieldTurn) {
		if l.sharing == alone {
			l.pieces, l.err = w.waitAlone(ctx, l.docs, yield)
			return
		}

		defer w.startOvertaking(ctx, l.docs)()
		if l.sharing == interleaved {
			l.pieces, l.err = w.waitInterleaved(ctx, l.docs, yield)
			return
		}

		take := func() ([]*pendingDoc, []source.Commit) { return l.docs, w.commitsToAwait() }
		if t, err := w.waitCombined(ctx, ctx, w.cfg.Slots, take, yield); err != nil {
			l.err = err
		} else {
			l.pieces = []piece{{t, l.docs}}
		}
	}
}

// commitsToAwait returns the transactions that must be visible before a load. A transaction can
// reach Kafka before queries see it.
//
// They include the transaction that has triggered the reconciliation of a write-only target. Such a
// reconciliation is a backfill, and its messages do not name that transaction.
func (w *work) commitsToAwait() []source.Commit {
	if pass := w.cfg.state().Passes.Current; pass != nil && w.cfg.WriteOnly {
		return slices.Concat(w.commits, pass.CommitsToAwait())
	}
	return w.commits
}

// waitAlone yields one turn. While it waits for a writer slot, any newer small transaction may
// overtake the documents. Afterwards, only the changes of other documents may.
func (w *work) waitAlone(ctx context.Context, docs []*pendingDoc, yield yieldTurn) ([]piece, error) {
	// One mark serves all lots. With a mark for each, a lagging replica would limit the store to a
	// few writes in the time of its lag, and the backlog would grow without bound.
	if w.atMark == nil {
		if err := w.cfg.Loader.AwaitVisible(ctx, w.commitsToAwait()); err != nil {
			return nil, err
		}
		w.atMark = w.cfg.Loader.AtNextMark(ctx)
	}

	stop := w.startOvertaking(ctx, nil)
	release, err := wait.Acquire(ctx, w.cfg.Slots, nil)
	stop()
	if err != nil {
		return nil, err
	}

	defer w.startOvertaking(ctx, docs)()
	defer release()

	t := &turn{docs: docs, from: w.atMark.ForBatch(ctx, len(docs)), suspects: len(w.docs) == 0}
	yield(ctx, t)
	return []piece{{t, docs}}, nil
}

// waitCombined waits for a slot: one of writers, which may be nil, or the one reserved for small
// transactions. It returns the ended turn that had the documents from take, and yields that turn
// unless another goroutine was faster. It gives up if waiting ends before any turn has taken them.
func (h *Handler) waitCombined(ctx, waiting context.Context, writers write.Slots, take takeFunc, yield yieldTurn) (*turn, error) {
	waiting, wake := context.WithCancel(waiting)
	defer wake()

	own := &smallWrite{take: take, wake: wake}
	h.combiner.add(own)

	var reserved write.Slots
	if h.isReadByApplications() {
		reserved = h.cfg.SmallSlot
	}

	release, err := wait.Acquire(waiting, writers, reserved)
	if err == nil {
		// The writes that arrive until the mark is read can share it, and so the load.
		h.cfg.Loader.AwaitMarkTime(waiting)

		writing, abort := context.WithCancel(ctx)
		if t := h.combiner.combine(own, abort); t != nil {
			h.yieldOnceVisible(writing, t, yield)
			t.end(writing)
		}
		abort()
		release()
	}

	// Acquire also fails if another goroutine has taken this write and woken it. Its error
	// therefore counts only if nobody has taken the write.
	t := h.combiner.remove(own)
	if t == nil {
		return nil, err
	}

	t.await(ctx)
	return t, nil
}

// yieldOnceVisible saves an edit a round trip: the load itself checks that the commits are visible.
// Only if they are not does it wait for them, and yield the turn again.
func (h *Handler) yieldOnceVisible(ctx context.Context, t *turn, yield yieldTurn) {
	if t.from, t.err = h.cfg.Loader.IfVisible(ctx, t.commits); t.err == nil && !yield(ctx, t) {
		return
	}
	if !errors.Is(t.err, source.ErrNotVisible) {
		return
	}

	visible, cancel := context.WithTimeout(ctx, overtake.MaxWait)
	defer cancel()
	if err := h.cfg.Loader.AwaitVisible(visible, t.commits); err != nil {
		t.err = errors.Join(errWriteAlone, err)
		return
	}

	t.from = h.cfg.Loader.AtNextMark(ctx)
	yield(ctx, t)
}

// waitInterleaved yields turns with the oldest documents of all strands, until its own are taken.
func (w *work) waitInterleaved(ctx context.Context, docs []*pendingDoc, yield yieldTurn) ([]piece, error) {
	if err := w.cfg.Loader.AwaitVisible(ctx, w.commitsToAwait()); err != nil {
		return nil, err
	}

	waiting, wake := context.WithCancel(ctx)
	defer wake()

	own := &strand{docs: docs, wake: wake}
	w.interleaver.add(own)

	wait.For(waiting, strandLinger)
	for more := true; more && waiting.Err() == nil && !w.isStopping(); {
		release, err := wait.Acquire(waiting, w.cfg.Slots, nil)
		if err != nil {
			break
		}
		more = w.yieldOldest(ctx, own, yield)
		release()
	}

	w.interleaver.remove(own)
	for _, p := range own.pieces {
		p.in.await(ctx)
	}
	return own.pieces, nil // record finds that documents are left
}

// yieldOldest returns false if the turn fails, or if all of own are already taken.
func (h *Handler) yieldOldest(ctx context.Context, own *strand, yield yieldTurn) bool {
	ctx, abort := context.WithCancel(ctx)
	defer abort()

	t := h.interleaver.take(own, abort)
	if t == nil {
		return false
	}
	defer t.end(ctx)

	t.from = h.cfg.Loader.ForBatch(ctx, len(t.docs))
	return yield(ctx, t) && t.err == nil
}

// end passes the result of a shared turn to all who have documents in it. ctx is the turn's.
func (t *turn) end(ctx context.Context) {
	if t.err != nil && ctx.Err() != nil {
		t.err = errWriteAlone
	}
	close(t.done)
}

// await waits for the end of a shared turn. If ctx ends first, as when the partition is revoked, it
// aborts the turn. The others in it then get errWriteAlone, unless it has already succeeded.
func (t *turn) await(ctx context.Context) {
	defer context.AfterFunc(ctx, t.abort)()
	<-t.done
}
