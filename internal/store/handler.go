package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// handler consumes the table's topic for one generation.
type handler struct {
	gen      *generation
	group    consumer.Config
	consumer atomic.Pointer[consumer.Consumer] // nil while not consuming
	// inFlight maps each partition to its oldest unfinished message.
	inFlight sync.Map
	// truncating lets only one TRUNCATE message be applied at a time. Every partition delivers a
	// copy of the message, and only the first copy has many documents to delete.
	truncating sync.Mutex
	smallTxns  overtake.Queues
	combiner   combiner
	recent     overtake.Recent
	repeats    atomic.Pointer[pace.Account] // see repeatAccount
}

// Handle implements consumer.Handler. The row's current state, not the message's operation, decides
// whether a document is written or deleted.
func (h *handler) Handle(ctx context.Context, batch []kafkasync.Message) error {
	apply, m := h.applyBatch, &h.gen.store.meter
	if h.gen.target.Queue != nil {
		apply = h.forwardMessagesToQueueTarget
	}
	cost := &m.cost.Changes
	if isBackfill(batch) {
		cost = &m.cost.Loads
	}
	if err := apply(m.charging(ctx, cost), batch); err != nil {
		return cmp.Or(h.gen.reindexOnDataLoss(ctx, err), err) // the batch is retried either way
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
func (h *handler) applyBatch(ctx context.Context, batch []kafkasync.Message) error {
	cursor := group.CursorOf(ctx)
	w, retry := cursor.State.(*work)
	if !retry {
		w = &work{gen: h.gen, cursor: cursor, partition: batch[0].Partition, offset: batch[0].Offset}
		cursor.State = w
		w.add(batch)
		h.inFlight.Store(w.partition, h.gen.store.newUnfinished(&batch[0]))
	}
	w.retry, w.began = retry, time.Now()
	if err := h.gen.limiter.longPauseError(); err != nil {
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
		err := h.gen.target.Writer.DeleteBelowVersion(ctx, h.gen.name, w.truncate)
		h.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", h.gen.def.Table, err)
		}
	}
	if w.sweep > h.gen.cachedRaftState().Sweep || w.reconcileReason != "" {
		return h.gen.store.commitEventViaLeader(ctx, record.Event{Generation: h.gen.name, Sweep: w.sweep, RequestPass: w.reconcileReason})
	}
	return nil
}

// mergeBacklog adds the partition's backlog to w, so that all changes of a document cost one write.
// A retry also adds the newer messages, which then do not wait for a failing document.
func (h *handler) mergeBacklog(ctx context.Context, w *work, batch []kafkasync.Message) error {
	lag := w.cursor.Lag()
	if w.lag = lag + int64(len(batch)); lag == 0 || lag <= maxSmall && !w.retry {
		return nil
	}
	defer h.startOvertaking(ctx, w, nil)()
	memory := &h.gen.store.cfg.Memory.ids
	memory.release(w.reserved)
	limit, backfill := memory.take(), isBackfill(batch)
	defer func() {
		w.reserved = w.size
		memory.release(limit - w.size)
	}()
	for fetched := time.Now(); lag > 0 && w.size < limit && time.Since(w.began) < maxMergeTime; lag = min(lag, w.cursor.Lag()) {
		if backfill && len(w.docs) >= maxKeys/2 { // a backfill repeats no document
			break
		}
		if len(w.commits) >= maxKeys {
			if err := h.gen.loader.awaitVisible(ctx, w.commits); err != nil {
				return err
			}
			w.commits = nil
		}
		if more := w.cursor.Next(); len(more) > 0 {
			w.add(more)
			lag, fetched, backfill = lag-int64(len(more)), time.Now(), isBackfill(more)
		} else if backfill || time.Since(fetched) > maxEditWait || !wait.For(ctx, fetchPollInterval) {
			break
		}
	}
	return nil
}

// writePending writes all documents of w: first those that have not failed, oldest first.
func (h *handler) writePending(ctx context.Context, w *work) error {
	if len(w.docs) > 0 && len(w.docs) <= maxSmall && !w.retry {
		if err := h.writeSmall(ctx, w, w.docs); !errors.Is(err, errWriteAlone) {
			return err
		}
	}
	if err := h.gen.loader.awaitVisible(ctx, w.commitsToAwait()); err != nil {
		return err
	}
	for len(w.byID) > 0 {
		untried := len(w.docs)
		// Once unavailable documents are set aside, the others need not wait for the next attempt.
		if err := h.writeAlone(ctx, w, w.nextDocs()); err != nil && (unavailableIDs(err) == nil || len(w.docs) == untried) {
			return err
		}
		if len(w.byID) > 0 && w.isStopping() {
			return group.ErrStopped
		}
	}
	return nil
}

// writeSmall writes a few documents of w together with those of other partitions.
func (h *handler) writeSmall(ctx context.Context, w *work, docs []*pendingDoc) error {
	if slices.ContainsFunc(docs, func(d *pendingDoc) bool { return h.gen.failures.has(d.id) }) {
		return errWriteAlone
	}
	defer h.startOvertaking(ctx, w, docs)()
	err := h.writeCombined(ctx, ctx, h.gen.store.writers, func() ([]*pendingDoc, []source.Commit) { return docs, w.commitsToAwait() })
	if err == nil {
		w.commits = nil
		w.finish(docs, nil)
	} else if unavailableIDs(err) != nil {
		w.finish(nil, unavailableAmong(docs, err))
		return errWriteAlone
	} else if _, ok := errors.AsType[unwrittenError](err); ok {
		w.finish(nil, docs)
	}
	return err
}

// writeAlone loads and writes documents of w whose commits are visible.
//
// While they wait for a writer slot, any newer small transaction may overtake them. Afterwards,
// only the changes of other documents may.
func (h *handler) writeAlone(ctx context.Context, w *work, docs []*pendingDoc) error {
	stop := h.startOvertaking(ctx, w, nil)
	release, err := wait.Acquire(ctx, h.gen.store.writers, nil)
	if stop(); err != nil {
		return err
	}
	defer h.startOvertaking(ctx, w, docs)()
	defer release()
	if len(w.docs) == 0 {
		ctx = withSuspects(ctx)
	}
	from := h.gen.loaderFor(ctx, len(docs))
	defer h.gen.loader.learnFrom(from)
	done, err := h.loadAndWrite(ctx, from, docs)
	unwritten, _ := errors.AsType[unwrittenError](err)
	w.finish(docs[:done], slices.Concat(docs[done:done+unwritten.suspects], unavailableAmong(docs[done:], err)))
	return err
}

// loadAndWrite returns how many of the first documents are done. The caller holds a writer slot.
func (h *handler) loadAndWrite(ctx context.Context, from *loader, pending []*pendingDoc) (done int, _ error) {
	docs := make([]target.Document, len(pending))
	for i, d := range pending {
		docs[i] = target.Document{ID: d.id, Version: d.version}
	}
	ctx, elapsed := source.WithStopwatch(ctx)
	var began time.Duration
	err := from.loadHoldingSemaphore(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		h.chargeRepeats(pending[done:done+len(loaded)], elapsed()-began)
		err := h.gen.writeLoadedDocuments(ctx, loaded, rejected)
		if began = elapsed(); err == nil {
			done += len(loaded)
		} else if unwritten, ok := errors.AsType[unwrittenError](err); ok {
			done += unwritten.done
		}
		return err
	})
	return done, err
}
