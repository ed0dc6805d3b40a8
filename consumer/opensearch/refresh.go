package opensearch

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
)

const (
	// refreshDelay is how long after a write its index is refreshed.
	refreshDelay = 5 * time.Second
	// refreshAttempts ends the work of an Index that is no longer used.
	refreshAttempts = 100
)

// refreshSoon makes a write searchable even if the index does not refresh itself, as after an
// import that has left refresh_interval at -1. In any other index, the refresh finds little to do.
// It needs a timer, because no further call may follow the write.
func (ix *Index[K, Row]) refreshSoon(ctx context.Context, attempts int) {
	if attempts == 0 || ix.isRefreshDue.Swap(true) {
		return
	}

	ctx = context.WithoutCancel(ctx)
	time.AfterFunc(refreshDelay, func() {
		ix.isRefreshDue.Store(false) // first, because the refresh may miss a concurrent write
		if err := ix.client.Refresh(ctx, ix.cfg.Index); err != nil && !engine.IsRefusal(err) {
			ix.refreshSoon(ctx, attempts-1)
		}
	})
}
