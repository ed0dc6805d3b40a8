package apply

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/write"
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

	erasures       erasures
	queryHasWorked atomic.Bool // since the last of the erasures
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

// applyBatch takes a batch and the messages behind it through five stages:
//
//  1. merge joins the messages of each document, and divides the documents into lots.
//  2. wait yields a turn once its commits are visible and a writer slot is free. A turn may include
//     other partitions' documents, and another partition's turn may write this lot.
//  3. load runs the query, in parts that fit into memory.
//  4. write sends each part to the target.
//  5. record notes what is written, so that offsets advance and a retry repeats only the rest.
func (h *Handler) applyBatch(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
	w, err := h.beginAttempt(cursor, batch)
	if err != nil {
		return err
	}

	for lot, err := range w.merge(ctx, batch) {
		if err != nil {
			return err
		}

		for ctx, turn := range w.wait(ctx, lot) {
			turn.err = h.load(ctx, turn, func(loaded part) error { return h.write(ctx, turn, loaded) })
		}

		if err := w.record(ctx, lot); err != nil {
			w.eraseIfQueryIsRefused(ctx, err)
			return err
		}
	}
	return w.recordTruncatesAndSweeps(ctx)
}

// beginAttempt returns the work of a new batch, or what the last attempt at the batch has left.
func (h *Handler) beginAttempt(cursor *group.Cursor, batch []kafkasync.Message) (*work, error) {
	if h.cfg.Definition.Tenants != nil && h.keyForm() == "" {
		return nil, errNoKeyForm
	}

	w, retry := cursor.State.(*work)
	if !retry {
		w = &work{Handler: h, cursor: cursor, partition: batch[0].Partition, offset: batch[0].Offset}
		cursor.State = w
		w.add(batch)
		h.inFlight.Store(w.partition, h.newUnfinished(&batch[0]))
	}

	w.attempt = attempt{retry: retry, began: time.Now(), alone: retry}
	return w, h.cfg.Writer.LongPause()
}
