package apply

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// part is as many loaded documents of a turn as fit into memory. A body is nil if the query does not
// return the document. rejected holds the errors of those that could not be built.
type part struct {
	docs     []target.Document
	rejected map[string]error
}

// load is the third stage. It runs the query for the documents of a turn, and passes each part on
// before it loads the next.
func (h *Handler) load(ctx context.Context, t *turn, next func(part) error) error {
	docs := make([]target.Document, len(t.docs))
	for i, d := range t.docs {
		docs[i] = target.Document{ID: d.id, Version: d.version}
	}
	t.written = 0

	ctx, elapsed := source.WithStopwatch(ctx)
	var began time.Duration
	return t.from.LoadInSlot(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		h.chargeRepeats(t.docs[t.written:][:len(loaded)], elapsed()-began)
		if slices.ContainsFunc(loaded, func(d target.Document) bool { return d.Body != nil }) {
			h.queryHasWorked.Store(true)
		}

		err := next(part{loaded, rejected})
		began = elapsed()
		return err
	})
}
