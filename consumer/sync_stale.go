package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// staleRowsPerLoad is how many of the ids from Sync.Stale are passed to one call of Load.
const staleRowsPerLoad = 1000

func (s Sync[K, Row]) validateStale() error {
	switch {
	case s.Stale == nil && !s.KeepStale:
		return errors.New("consumer: Sync.Stale must be set, or rows that were deleted without a message stay in the destination; " +
			"to accept that, set Sync.KeepStale")
	case s.Stale != nil && s.KeepStale:
		return errors.New("consumer: Sync.Stale and Sync.KeepStale cannot both be set")
	}
	return nil
}

// syncChangedAndStaleRows loads the changed rows and writes them to the store. If one of the
// messages ends a backfill, it also rechecks the stored rows that are older than the backfill.
func (s Sync[K, Row]) syncChangedAndStaleRows(ctx context.Context, rows *changedRows[K]) error {
	err := s.syncRows(ctx, rows)
	if rows.sweep == nil || s.KeepStale || !isNilOrPerMessageFailure(err) {
		return err
	}

	// Run has not validated a Sync that a handler of the application calls.
	if s.Stale == nil {
		return errors.Join(err, Failed(*rows.sweep, s.validateStale()))
	}
	return errors.Join(err, s.reloadRowsOlderThanBackfill(ctx, *rows.sweep))
}

// reloadRowsOlderThanBackfill runs at the end of a backfill; m is the backfill's last message. It
// reloads every stored row whose version is older than the backfill, and upserts or deletes the
// row. It deletes only rows that the primary does not have, so it may safely run before the
// backfill's messages in other partitions are handled.
func (s Sync[K, Row]) reloadRowsOlderThanBackfill(ctx context.Context, m kafkasync.Message) error {
	// syncRows needs a message for each row, so all reloaded rows share the backfill's last
	// message. Deduplication may have merged that message into an insert or update. Reset the
	// operation, because for an insert or update syncRows would wait and load each missing row a
	// second time.
	m.Op = kafkasync.Refreshed

	// Write the reloaded rows with the version at which the backfill started. With a lower version,
	// they would still count as stale. With a higher version, the store could reject a later change
	// that is still waiting in another partition. That change would be lost if the row was reloaded
	// from a lagging replica.
	m.Seq = m.Sweep

	before := map[K]bool{}
	var failed error // Failed errors, which do not stop the other rows
	for {
		stale, err := s.Stale(ctx, 2*m.Sweep)
		if err != nil {
			return fmt.Errorf("consumer: listing stale rows after a backfill of %s: %w", m.Table, err)
		}

		fresh := slicesx.WithoutFunc(stale, func(id K) bool { return before[id] })
		if failed == nil && len(fresh) < len(stale) {
			failed = Failed(m, stillStaleError(len(stale)-len(fresh)))
		}
		if len(fresh) == 0 {
			return failed
		}

		// Remember the ids, because the loop ends when s.Stale returns no new id. Normally the ids
		// of the last iteration are enough. But a row whose write failed stays stale and can be
		// returned again at any time, so keep all ids after a failure.
		if failed == nil {
			clear(before)
		}
		for _, id := range stale {
			before[id] = true
		}

		for some := range slices.Chunk(fresh, staleRowsPerLoad) {
			rows := newChangedRows[K]()
			rows.stale = true
			for _, id := range some {
				rows.add(id, &m)
			}

			err := s.loadAndWrite(ctx, rows)
			if s.passesGoneTable(ctx, err) {
				return failed
			}
			failed = errors.Join(failed, err)
			if !isNilOrPerMessageFailure(err) {
				return failed
			}
		}
	}
}

func stillStaleError(rows int) error {
	return fmt.Errorf("after a backfill, Sync.Stale still returns %d of the rows that were just upserted or deleted: "+
		"the destination ignores those writes or does not store their versions, or Stale does not see them", rows)
}
