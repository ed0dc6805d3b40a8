package store

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// refresher is the task that makes writes searchable even if the index does not refresh itself, as
// after an import that has left refresh_interval at -1. In any other index, its refreshes find
// little to do.
type refresher struct {
	gen       *generation
	refreshed writes
}

// refreshAfterWrites refreshes the live index if any process may have written to it.
func (r *refresher) refreshAfterWrites(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	now := writes{answer.Writes, known.Swept}
	if known != answer.Record.Live || known.HasLostData() || now == r.refreshed {
		return nil
	}

	if err := r.gen.view().Refresh(ctx); err != nil {
		return err
	}
	r.refreshed = now
	return nil
}
