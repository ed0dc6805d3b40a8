package backfill

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Every node holds the Raft state in memory and in each snapshot, so it must not grow with history.
// This is the garbage collection of backfills.

// pruneBackfills removes the backfills that are no longer needed:
//   - unfinished backfills of tables that are no longer captured;
//   - unfinished automatic backfills that have nothing left to repair, counting only the missed
//     changes for which Config.Mode starts a backfill;
//   - periodic backfills of tables that no longer have a refresh interval;
//   - finished backfills, except the newest, and those that owe their second sweep;
//   - the summaries that obsoleteSummaries returns.
//
// 'backfill start --watch' polls once a second, so a backfill that an operator started is kept long
// enough for the command to see its result.
func (s *schedule) pruneBackfills(ctx context.Context, view *View) {
	const (
		kept    = 20
		watched = time.Minute
		// A leader takes a rebuild without a record for complete, so a failure must outlast an
		// outage.
		failureKept = 24 * time.Hour
	)

	gaps := gapsByTable{}
	for _, g := range view.Gaps {
		gaps[g.Table] = append(gaps[g.Table], g)
	}

	writes := s.obsoleteSummaries(view)
	finished := 0
	touched := map[string]bool{}
	for i := range slices.Backward(view.Backfills) { // the newest first
		bf := &view.Backfills[i]
		if bf.Kind == Summary || s.awaitsSecondSweep(bf) {
			continue
		}
		if bf.State == Canceled && slices.ContainsFunc(bf.Gaps, func(g source.Gap) bool { return slices.Contains(gaps[g.Table], g) }) {
			// Keep a canceled backfill while its missed changes are unrepaired. If it were removed,
			// a new backfill would start for them automatically.
			continue
		}

		gone := s.isNeedless(bf, gaps[bf.Table])
		if bf.hasEnded() && bf.Kind != Refresh {
			if bf.Kind.CarriesChanges() { // keep one per table, since there may be several a second
				gone = gone || touched[bf.Table]
				touched[bf.Table] = true
			}
			if !gone {
				finished++
			}

			mayBeWatched := bf.Kind.isAwaited() && time.Since(bf.Ended) <= watched
			isFailedRebuild := bf.For != "" && bf.State != Done && time.Since(bf.Ended) <= failureKept
			isSurplus := finished > kept && !mayBeWatched && !isFailedRebuild
			gone = gone || isSurplus
		}

		switch {
		case gone && s.lastFullBackfill[bf.Table] == bf:
			writes = append(writes, &write{backfill: bf.completionSummary(bf.Ended)})
		case gone:
			writes = append(writes, deletionOf(*bf))
		}
	}

	saveAll(ctx, s.Repository, writes)
	for _, w := range writes {
		if w.err != nil && !errors.Is(w.err, ErrChanged) {
			s.Logger.DebugContext(ctx, "removing a backfill record failed", "table", w.backfill.Table, "err", w.err)
			continue
		}
		delete(s.backfills, scheduleKey(&w.backfill))
	}
}

// isNeedless reports whether a backfill has lost its table or its purpose. gaps are its table's.
func (s *schedule) isNeedless(bf *Backfill, gaps []source.Gap) bool {
	if bf.Kind == Refresh && s.refreshEvery[bf.Table] == 0 {
		return true
	}
	if bf.hasEnded() || bf.Kind == Truncate {
		return false
	}

	_, isCaptured := s.covered[bf.Table]
	hasTable := isCaptured || bf.Tenants != nil
	isIdleRepair := bf.Kind == Repair && !slices.ContainsFunc(gaps, s.Mode.ShouldStartBackfillFor)
	return !hasTable || isIdleRepair
}

// obsoleteSummaries returns the deletions of the summaries of completed backfills, except the last
// summary of each table. A dropped table keeps its summary as long as its entry, so that its
// cooldown holds if it returns.
func (s *schedule) obsoleteSummaries(view *View) (deletions []*write) {
	for i := range slices.Backward(view.Backfills) {
		bf := &view.Backfills[i]
		_, isCaptured := s.covered[bf.Table]
		isListed := isCaptured || s.dropped[bf.Table]
		isNeeded := isListed && s.lastFullBackfill[bf.Table] == bf

		if bf.Kind == Summary && !isNeeded && !s.awaitsSecondSweep(bf) {
			deletions = append(deletions, deletionOf(*bf))
		}
	}
	return deletions
}
