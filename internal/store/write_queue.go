package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Queue is a target whose own consumers load the rows, so the store loads nothing. Its Writer
// receives each message's key as ID and value as Body, even for a deleted row, and appends them in
// order. A truncate arrives as DeleteOlder; requests to purge stale documents (sweeps) are not
// forwarded.
type Queue interface {
	// Trim deletes the entries that all consumers have read, and returns warnings about the
	// consumers. Every process calls Trim every second. Like a write, it may return ErrLost.
	Trim(ctx context.Context, generation string) ([]kafkasync.Fault, error)
}

// forwardToQueue forwards messages to a Queue.
func (f *generation) forwardToQueue(ctx context.Context, batch []kafkasync.Message) error {
	docs, truncate := make([]Document, 0, len(batch)), int64(0)
	for i := range batch {
		switch m := &batch[i]; {
		case m.Table != f.def.Table || m.Pipeline != f.def.Pipeline:
			// Several tables may share the topic.
		case m.Op == kafkasync.Truncated:
			truncate = max(truncate, consumer.Version(m))
		case m.Value != nil: // skips tombstones, which follow their delete messages
			docs = append(docs, Document{ID: string(m.Key), Version: consumer.Version(m), Body: m.Value})
		}
	}
	// Truncate first: if the truncate failed after the write, each retry would append the messages
	// again.
	if truncate > 0 {
		if err := f.target.Writer.DeleteOlder(ctx, f.name, truncate); err != nil {
			return err
		}
	}
	for part := range slices.Chunk(docs, maxKeys) {
		if _, err := f.target.Writer.Write(ctx, f.name, part); err != nil {
			return err
		}
		f.store.written.Add(uint64(len(part)))
	}
	return nil
}

// trimQueue deletes the consumed entries of a Queue, and logs new warnings.
func (f *generation) trimQueue(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	if f.target.Queue == nil || known.Stage == record.Planned {
		return nil
	}
	warnings, err := f.target.Queue.Trim(ctx, f.name)
	if err != nil {
		return err
	}
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(f.store.queueWarnings, w) {
			f.store.cfg.Logger.WarnContext(ctx, "the store's consumers may have stale data", "err", &w)
		}
	}
	f.store.queueWarnings = warnings
	return nil
}
