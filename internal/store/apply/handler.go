package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// Handler applies the messages of one generation.
type Handler struct {
	cfg        Config
	backfilled atomic.Int64

	// inFlight maps each partition to its oldest unfinished message.
	inFlight sync.Map
	// truncating lets only one TRUNCATE message be applied at a time. Every partition delivers a
	// copy of the message, and only the first copy has many documents to delete.
	truncating sync.Mutex

	smallTxns   overtake.Queues
	combiner    combiner
	interleaver interleaver
	recent      overtake.Recent
	repeats     atomic.Pointer[pace.Account] // see repeatAccount
}

// Apply applies a batch of one partition, and the backlog behind it. The row's current state, not
// the message's operation, decides whether a document is written or deleted. After an error, the
// caller must repeat the call with the same cursor.
func (h *Handler) Apply(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
	apply := h.applyBatch
	if h.cfg.Queue {
		apply = h.forwardMessagesToQueueTarget
	}

	account := write.Changes
	if isBackfill(batch) {
		account = write.Loads
	}

	if err := apply(h.cfg.Meter.Charging(ctx, account), cursor, batch); err != nil {
		return err
	}
	h.inFlight.Delete(batch[0].Partition)
	return nil
}

func countBackfilled(batch []kafkasync.Message) (n int) {
	for i := range batch {
		if batch[i].Op == kafkasync.Refreshed {
			n++
		}
	}
	return n
}

func isBackfill(batch []kafkasync.Message) bool { return 2*countBackfilled(batch) > len(batch) }

// applyBatch applies a batch and the messages that it merges into the batch. A retry continues
// where the last attempt has failed.
func (h *Handler) applyBatch(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
	if h.cfg.Definition.Tenants != nil && h.keyForm() == "" {
		return errNoKeyForm
	}

	w, retry := cursor.State.(*work)
	if !retry {
		w = &work{Handler: h, cursor: cursor, partition: batch[0].Partition, offset: batch[0].Offset}
		cursor.State = w
		w.add(batch)
		h.inFlight.Store(w.partition, h.newUnfinished(&batch[0]))
	}
	w.retry = retry
	w.began = time.Now()

	if err := h.cfg.Writer.LongPause(); err != nil {
		return err
	}
	if err := h.collectRepeats(ctx, w, batch); err != nil {
		return err
	}
	if err := h.mergeBacklog(ctx, w, batch); err != nil {
		return err
	}
	if err := h.writePending(ctx, w); err != nil {
		return err
	}

	if w.truncate > 0 { // the documents of later messages have higher versions, and survive
		h.truncating.Lock()
		err := h.cfg.Writer.Truncate(ctx, w.truncate)
		h.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", h.cfg.Definition.Table, err)
		}
	}

	if w.sweep > h.cfg.state().Sweep || w.passReason != "" || w.tenants != nil {
		return h.cfg.Leader.Send(ctx, record.Event{
			Generation:  h.cfg.Generation,
			Sweep:       w.sweep,
			RequestPass: w.passReason,
			Tenants:     w.tenants,
		})
	}
	return nil
}

// mergeBacklog adds the partition's backlog to w, so that all changes of a document cost one write.
// A retry also adds the newer messages, which then do not wait for a failing document.
func (h *Handler) mergeBacklog(ctx context.Context, w *work, batch []kafkasync.Message) error {
	lag := w.cursor.Lag()
	w.lag = lag + int64(len(batch))
	if lag == 0 || lag <= pace.Small && !w.retry {
		return nil
	}

	defer h.startOvertaking(ctx, w, nil)()

	memory := h.cfg.Memory
	memory.Release(w.reserved)
	limit := memory.Take()
	defer func() {
		w.reserved = w.size
		memory.Release(limit - w.size)
	}()

	backfill := isBackfill(batch)
	fetched := time.Now()
	for ; lag > 0 && w.size < limit && time.Since(w.began) < maxMergeTime; lag = min(lag, w.cursor.Lag()) {
		// A backfill repeats no document, so only the interleaver gains from more than a load.
		extendsStrand := len(w.docs) < strandDocs && h.isStrand(w.docs)
		if backfill && !extendsStrand && len(w.docs) >= write.MaxKeys/2 {
			break
		}

		if len(w.commits) >= write.MaxKeys {
			if err := h.cfg.Loader.AwaitVisible(ctx, w.commits); err != nil {
				return err
			}
			w.commits = nil
		}

		if more := w.cursor.Next(); len(more) > 0 {
			w.add(more)
			lag -= int64(len(more))
			fetched = time.Now()
			backfill = isBackfill(more)
		} else if backfill && !extendsStrand || time.Since(fetched) > overtake.MaxWait || !wait.For(ctx, fetchPollInterval) {
			break
		}
	}
	return nil
}

// writePending writes all documents of w: first those that have not failed, oldest first.
func (h *Handler) writePending(ctx context.Context, w *work) error {
	if !w.retry && len(w.docs) > 0 {
		if err := h.writeShared(ctx, w, w.docs); !errors.Is(err, errWriteAlone) {
			return err
		}
	}

	if err := h.cfg.Loader.AwaitVisible(ctx, w.commitsToAwait()); err != nil {
		return err
	}

	// One mark serves all documents. With a mark for each write, a lagging replica would limit the
	// store to a few writes in the time of its lag, and the backlog would grow without bound.
	from := h.cfg.Loader
	if len(w.byID) > 0 {
		from = from.AtNextMark(ctx)
	}

	for len(w.byID) > 0 {
		untried := len(w.docs)
		if err := h.writeAlone(ctx, w, from, w.nextDocs()); err != nil {
			// Once unavailable documents are set aside, the others need not wait for the next
			// attempt.
			setAside := target.UnavailableIDs(err) != nil && len(w.docs) != untried
			if !setAside {
				return err
			}
		}

		if len(w.byID) > 0 && w.isStopping() {
			return group.ErrStopped
		}
	}
	return nil
}

// writeShared writes documents of w together with those of other partitions. It returns
// errWriteAlone unless they are few, or a strand.
func (h *Handler) writeShared(ctx context.Context, w *work, docs []*pendingDoc) error {
	isStrand := h.isStrand(docs)
	if !isStrand && len(docs) > pace.Small {
		return errWriteAlone
	}
	if slices.ContainsFunc(docs, func(d *pendingDoc) bool { return h.cfg.Writer.IsFailing(d.id) }) {
		return errWriteAlone
	}

	defer h.startOvertaking(ctx, w, docs)()
	if isStrand {
		return h.writeInterleaved(ctx, w, docs)
	}

	err := h.writeCombined(ctx, ctx, h.cfg.Slots, func() ([]*pendingDoc, []source.Commit) { return docs, w.commitsToAwait() })
	return w.finishShared(docs, err)
}

// finishShared records the result of a shared write for the documents that w had in it.
func (w *work) finishShared(docs []*pendingDoc, err error) error {
	if err == nil {
		w.commits = nil
		w.finish(docs, nil)
		return nil
	}

	if target.UnavailableIDs(err) != nil {
		w.finish(nil, unavailableAmong(docs, err))
		return errWriteAlone
	}
	if _, ok := errors.AsType[write.UnwrittenError](err); ok {
		w.finish(nil, docs)
	}
	return err
}

// writeAlone loads and writes documents of w whose commits are visible.
//
// While they wait for a writer slot, any newer small transaction may overtake them. Afterwards,
// only the changes of other documents may.
func (h *Handler) writeAlone(ctx context.Context, w *work, from *write.Loader, docs []*pendingDoc) error {
	stop := h.startOvertaking(ctx, w, nil)
	release, err := wait.Acquire(ctx, h.cfg.Slots, nil)
	stop()
	if err != nil {
		return err
	}

	defer h.startOvertaking(ctx, w, docs)()
	defer release()

	send := h.cfg.Writer.WriteLoaded
	if len(w.docs) == 0 {
		send = h.cfg.Writer.WriteSuspects
	}
	done, err := h.loadAndWrite(ctx, from.ForBatch(ctx, len(docs)), send, docs)

	unwritten, _ := errors.AsType[write.UnwrittenError](err)
	failed := slices.Concat(docs[done:done+unwritten.Suspects], unavailableAmong(docs[done:], err))
	w.finish(docs[:done], failed)
	return err
}

type sendFunc func(ctx context.Context, loaded []target.Document, rejected map[string]error) error

// loadAndWrite returns how many of the first documents are done. The caller holds a writer slot.
func (h *Handler) loadAndWrite(ctx context.Context, from *write.Loader, send sendFunc, pending []*pendingDoc) (done int, _ error) {
	docs := make([]target.Document, len(pending))
	for i, d := range pending {
		docs[i] = target.Document{ID: d.id, Version: d.version}
	}

	ctx, elapsed := source.WithStopwatch(ctx)
	var began time.Duration
	err := from.LoadInSlot(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		h.chargeRepeats(pending[done:done+len(loaded)], elapsed()-began)
		err := send(ctx, loaded, rejected)
		began = elapsed()

		if err == nil {
			done += len(loaded)
		} else if unwritten, ok := errors.AsType[write.UnwrittenError](err); ok {
			done += unwritten.Done
		}
		return err
	})
	return done, err
}

// repeatAccount returns the generation's part of repeat_share; nil if repeats are not limited.
func (h *Handler) repeatAccount() *pace.Account {
	if h.repeats.Load() == nil && h.cfg.Repeats != nil {
		h.repeats.CompareAndSwap(nil, h.cfg.Repeats.NewAccount())
	}
	return h.repeats.Load()
}

// markRepeats marks the documents that have only delay messages, or that change for at least the
// third time lately. added are the documents that were new to w when it got the messages.
func (h *Handler) markRepeats(w *work, added []*pendingDoc, messages []kafkasync.Message) {
	for _, d := range added {
		d.repeat = true
	}

	counted := map[*pendingDoc]bool{}
	for i := range messages {
		id, _, ok := h.documentOf(&messages[i])
		d := w.byID[string(id)]
		if !ok || d == nil || messages[i].Delayed != 0 || counted[d] {
			continue
		}

		counted[d] = true
		earlier := h.recent.Add(d.id)
		d.repeat = d.repeat && earlier >= 2
	}
}

// collectRepeats holds back the repeats of a small batch while their budget is used up. It keeps
// reading: further repeats join them in one load, and other documents are written at once.
func (h *Handler) collectRepeats(ctx context.Context, w *work, batch []kafkasync.Message) error {
	account := h.repeatAccount()
	if account == nil || w.retry || len(w.docs) > pace.Small {
		return nil
	}

	h.markRepeats(w, w.docs, batch)
	until := time.Now().Add(min(account.Pause(repeatBurst), maxRepeatPause))

	// With a backlog, the changes have collected already, and a pause would add to the lag.
	for time.Now().Before(until) && len(w.docs) < write.MaxKeys &&
		!overtake.IsBacklog(w.cursor.Lag()) && !w.endsWithDeletes() && !w.isStopping() {
		edits := slicesx.WithoutFunc(w.docs, func(d *pendingDoc) bool { return d.repeat })
		if len(edits) == len(w.docs) || len(edits) > pace.Small {
			break
		}

		if len(edits) == 0 {
			if !wait.For(ctx, fetchPollInterval) {
				return context.Cause(ctx)
			}
		} else if err := h.writeShared(ctx, w, edits); errors.Is(err, errWriteAlone) {
			break
		} else if err != nil {
			return err
		}

		known := len(w.docs)
		messages := w.cursor.Next()
		w.add(messages)
		h.markRepeats(w, w.docs[known:], messages)
		w.began = time.Now()
	}
	return nil
}

// chargeRepeats charges the repeats among docs with their part of a load's time.
func (h *Handler) chargeRepeats(docs []*pendingDoc, took time.Duration) {
	var cost time.Duration
	for _, d := range docs {
		if d.repeat {
			cost += took / time.Duration(len(docs))
		}
	}

	// More debt would only outlast the changes that caused it.
	if account := h.repeatAccount(); cost > 0 && account.Pause(repeatBurst) < maxRepeatPause {
		account.Charge(min(cost, repeatBurst))
	}
}
