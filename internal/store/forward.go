package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// forwarded counts the entries that the attempts at a batch have appended.
type forwarded int

func (forwarded) Release() {}

// forwardMessagesToQueueTarget appends the table's messages to a target that is a message queue,
// such as a Redis stream, without loading their rows. A retry continues at the failed request.
func (h *handler) forwardMessagesToQueueTarget(ctx context.Context, batch []kafkasync.Message) error {
	h.inFlight.Store(batch[0].Partition, h.gen.store.newUnfinished(&batch[0]))
	docs, truncate := make([]target.Document, 0, len(batch)), int64(0)
	for i := range batch {
		switch m := &batch[i]; {
		case m.Table != h.gen.def.Table || m.Pipeline != h.gen.def.Pipeline:
			// Skip another table's message: several tables may share the topic.
		case m.Op == kafkasync.Truncated:
			truncate = max(truncate, consumer.Version(m))
		case m.Value != nil: // skips tombstones, which follow their delete messages
			docs = append(docs, target.Document{ID: string(m.Key), Version: consumer.Version(m), Body: m.Value})
		}
	}
	cursor := group.CursorOf(ctx)
	done, _ := cursor.State.(forwarded)
	if truncate > 0 && done == 0 {
		if err := h.gen.target.Writer.DeleteBelowVersion(ctx, h.gen.name, truncate); err != nil {
			return err
		}
	}
	for int(done) < len(docs) {
		n, _, err := h.gen.limiter.writeNext(ctx, docs[done:], h.gen.writeToTarget)
		if err != nil {
			return err
		}
		h.gen.store.written.Add(uint64(n))
		done += forwarded(n)
		cursor.State = done
	}
	h.gen.backfilled.Add(int64(countBackfilled(batch)))
	return nil
}

// trimConsumedQueueEntries deletes the consumed entries of a Queue, and logs new warnings.
func (gen *generation) trimConsumedQueueEntries(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	if gen.target.Queue == nil || known.Stage == record.Planned {
		return nil
	}
	warnings, err := gen.target.Queue.Trim(ctx, gen.name)
	if err != nil {
		return err
	}
	gen.store.mu.Lock()
	defer gen.store.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(gen.store.queueWarnings, w) {
			gen.store.cfg.Logger.WarnContext(ctx, "the store's consumers may have stale data", "err", &w)
		}
	}
	gen.store.queueWarnings = warnings
	return nil
}
