package backfill

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// ATTACH and DETACH PARTITION move rows into or out of a table without a record in the WAL. Only
// those partitions are read, and their rows are sent as the changes that the WAL lacks.

// QueuePartitions stores a backfill of some partitions of a table. The partitions join those that
// still wait; mergeQueryIntoPendingBackfill explains the race with a worker.
func QueuePartitions(ctx context.Context, repo Repository, table string, p source.Partitions) error {
	for {
		bf := Backfill{Table: table, Partitions: p, Kind: Partitions, State: Running}

		waiting := slicesx.Find(repo.View().Backfills, func(other Backfill) bool {
			return other.canMergeWith(&bf) && other.State == Running && other.Since == 0
		})
		if waiting != nil {
			bf = *waiting
			bf.Partitions = bf.Partitions.Union(p)
		}

		if _, err := repo.Save(ctx, bf, nil); !errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}
	}
}

// noteScan starts a table's cooldown if its partitions have cost as much as all its rows.
func (s *schedule) noteScan(b *activeBackfill, page *source.Progress) {
	if !page.Scanned || s.Timing.Unguarded {
		return
	}

	now := time.Now()
	maps.DeleteFunc(s.scanCooldowns, func(_ string, until time.Time) bool { return until.Before(now) })

	scan := Backfill{Sent: now, Took: b.Took + page.Took}
	s.scanCooldowns[b.Table] = scan.EarliestNextAutoBackfill()
}

// isInScanCooldown reports whether a backfill of partitions must not start yet.
func (s *schedule) isInScanCooldown(bf *Backfill, now time.Time) bool {
	return bf.Kind == Partitions && bf.Since == 0 && now.Before(s.scanCooldowns[bf.Table])
}

// touchAllRelatives replaces the backfill of an unpublished table's partitions. Such a table needs
// neither a key nor the privilege to read it.
func (w *worker) touchAllRelatives(ctx context.Context, b *activeBackfill, why error) {
	w.Logger.InfoContext(ctx, "a new partition cannot be read, so all rows that its table touches are resent", "table", b.Table, "err", why)

	for _, table := range w.Router.TablesRepublishedByChangeTo(b.Table) {
		if err := QueueTouchBackfill(ctx, w.Repository, w.Router, route.TouchQuery{Table: table}); err != nil {
			w.Logger.DebugContext(ctx, "a backfill of touched rows could not be queued", "table", table, "err", err)
			b.notBefore = time.Now().Add(retryAfter)
			return
		}
	}
	w.markComplete(b)
}
