package apply

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// erasures counts the deletes since the query last worked. They need the delete guard although they
// are logged: a migration may delete all rows and insert them again, and only the deletes apply.
type erasures struct {
	mu      wait.Mutex
	had     int64 // the documents before the first delete
	deleted int64
}

// eraseDeletedRows removes the documents of deleted rows while the database refuses the query. The
// documents stay in w, so no offset is committed, and the corrected query loads them again.
func (w *work) eraseDeletedRows(ctx context.Context) error {
	deleted := slicesx.Filter(slices.Collect(maps.Values(w.byID)), func(d *pendingDoc) bool { return d.mayBeErased })
	if len(deleted) == 0 {
		return nil
	}
	if err := w.cfg.Loader.AwaitVisible(ctx, w.commits); err != nil {
		return err
	}

	deletes, err := w.deletesForMissingRows(ctx, deleted)
	if err == nil && len(deletes) > 0 {
		err = w.removeWithinGuard(ctx, deletes)
	}
	if err != nil {
		return err
	}

	for _, d := range deleted {
		d.mayBeErased = false
	}
	return nil
}

// deletesForMissingRows asks the primary. A key for which it fails may have a row.
func (h *Handler) deletesForMissingRows(ctx context.Context, docs []*pendingDoc) (deletes []target.Document, _ error) {
	ids := slicesx.Map(docs, func(d *pendingDoc) string { return d.id })
	mayHaveRow := make([]bool, len(ids))

	err := h.cfg.TableKeys().Load(ctx, ids, func(i int, _ []source.Field, _ error) error {
		mayHaveRow[i] = true
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("looking for the deleted rows in %s: %w", h.cfg.Definition.Table, err)
	}

	for i, d := range docs {
		if !mayHaveRow[i] {
			deletes = append(deletes, target.Document{ID: d.id, Version: d.version})
		}
	}
	return deletes, nil
}

// removeWithinGuard leaves the deletes to the corrected query if too few documents would remain.
func (h *Handler) removeWithinGuard(ctx context.Context, deletes []target.Document) (err error) {
	e := &h.erasures
	e.mu.Lock()
	defer e.mu.Unlock()

	if h.queryHasWorked.Swap(false) {
		e.deleted = 0
	}
	if e.deleted == 0 {
		if e.had, err = h.cfg.Count(ctx); err != nil {
			return fmt.Errorf("counting the documents: %w", err)
		}
	}

	// Each process counts only its own partitions, and so gets a share of what the guard allows.
	answer := h.cfg.Leader.CachedState()
	deleted := e.deleted + int64(len(deletes))
	left := e.had - deleted*int64(max(answer.Processes, 1))
	if !answer.Ephemeral && record.HoldDeletes.Withholds(e.had, left) {
		h.cfg.Logger.WarnContext(ctx, "the delete guard keeps the documents of deleted rows until the query works",
			"fill", h.cfg.Generation, "count", len(deletes))
		return nil
	}

	release, err := wait.Acquire(ctx, h.cfg.Slots, nil)
	if err != nil {
		return err
	}
	defer release()

	if err := h.cfg.Writer.Remove(ctx, deletes); err != nil {
		return err
	}
	e.deleted = deleted
	return nil
}

// eraseIfQueryIsRefused follows an attempt that has failed. The query's error is the one for the
// status, so a further one is only logged.
func (w *work) eraseIfQueryIsRefused(ctx context.Context, failure error) {
	if !write.IsRefusal(failure) {
		return
	}

	err := w.eraseDeletedRows(ctx)
	if err != nil && !w.erasureFails && ctx.Err() == nil {
		w.cfg.Logger.WarnContext(ctx, "the query fails, and the documents of deleted rows cannot be removed without it", "err", err)
	}
	w.erasureFails = err != nil
}
