package apply

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// forwarded counts the entries that the attempts at a batch have appended.
type forwarded int

func (forwarded) Release() {}

// forwardMessagesToQueueTarget appends the table's messages to a target that is a message queue,
// such as a Redis stream, without loading their rows. A retry continues at the failed request.
func (h *Handler) forwardMessagesToQueueTarget(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
	h.inFlight.Store(batch[0].Partition, h.newUnfinished(&batch[0]))

	docs := make([]target.Document, 0, len(batch))
	var truncate int64
	for i := range batch {
		switch m := &batch[i]; {
		case m.Table != h.cfg.Definition.Table || !h.cfg.isOwnPipeline(m):
			// Skip another table's message: several tables may share the topic.
		case m.Dropped: // a store keeps its documents while its query fails
		case m.Op == kafkasync.Truncated:
			truncate = max(truncate, consumer.Version(m))
		case m.Value != nil: // skips tombstones, which follow their delete messages
			docs = append(docs, target.Document{ID: string(m.Key), Version: consumer.Version(m), Body: m.Value})
		}
	}

	done, _ := cursor.State.(forwarded)
	if truncate > 0 && done == 0 {
		if err := h.cfg.Writer.Truncate(ctx, truncate); err != nil {
			return err
		}
	}

	for int(done) < len(docs) {
		n, err := h.cfg.Writer.Append(ctx, docs[done:])
		if err != nil {
			return err
		}
		done += forwarded(n)
		cursor.State = done
	}

	h.backfilled.Add(int64(countBackfilled(batch)))
	return nil
}
