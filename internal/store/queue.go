package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Queue is a target whose own consumers load the rows. Nothing is loaded for it: its Writer gets the key of each message as ID and the value as
// Body, also for a deleted row, and appends them in their order. It gets a truncate as DeleteOlder, and no sweep.
type Queue interface {
	// Trim deletes what all consumers have read, and returns what an operator should know about them. Every process calls it every second.
	// It returns ErrLost like a write.
	Trim(ctx context.Context, fill string) ([]kafkasync.Fault, error)
}

// enqueue passes messages on to a Queue.
func (f *fill) enqueue(ctx context.Context, batch []kafkasync.Message) error {
	docs, truncate := make([]Document, 0, len(batch)), int64(0)
	for i := range batch {
		switch m := &batch[i]; {
		case m.Table != f.def.Table || m.Pipeline != f.def.Pipeline: // several tables may share the topic
		case m.Op == kafkasync.Truncated:
			truncate = max(truncate, consumer.Version(m))
		case m.Value != nil: // a tombstone follows the message of its delete
			docs = append(docs, Document{ID: string(m.Key), Version: consumer.Version(m), Body: m.Value})
		}
	}
	// The truncate comes first: if it failed after the write, each new attempt would append the messages once more.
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

// trim keeps a Queue short.
func (f *fill) trim(ctx context.Context, _ *record.Answer, known *record.Fill) error {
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
		if !slices.Contains(f.store.ofQueue, w) {
			f.store.cfg.Logger.WarnContext(ctx, "the store's consumers may have stale data", "err", &w)
		}
	}
	f.store.ofQueue = warnings
	return nil
}
