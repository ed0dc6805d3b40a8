package backfill

import (
	"context"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Changes that the log no longer has cannot be replayed, so their table needs a new snapshot. One
// snapshot repairs all gaps before it, and a table that keeps getting gaps must not be read without
// pause. This file decides which gaps get a repair, and when.

type gapsByTable map[string][]source.Gap

// gapsNeedingBackfill returns the missed changes that need an automatic backfill and have
// none yet. The first result holds those that can be backfilled immediately. The second holds those
// that are not ready yet.
func (s *schedule) gapsNeedingBackfill(gaps []source.Gap, alreadyAssigned map[source.Gap]bool) (now, later gapsByTable) {
	closed := gapsByTable{}
	for _, g := range gaps {
		if g.To != "" && s.covered[g.Table] { // otherwise the gap is still growing
			closed[g.Table] = append(closed[g.Table], g)
		}
	}
	unready := s.readiness.update(closed)

	now, later = gapsByTable{}, gapsByTable{}
	needsBackfill := func(g source.Gap) bool { return s.Mode.ShouldStartBackfillFor(g) && !alreadyAssigned[g] }

	for table := range closed {
		if needed := slicesx.Filter(s.readiness.ready[table], needsBackfill); len(needed) > 0 {
			now[table] = needed
		}
		if needed := slicesx.Filter(unready[table], needsBackfill); len(needed) > 0 {
			later[table] = needed
		}
	}
	return now, later
}

// scheduleGapBackfills schedules a backfill for each table with missed changes. It also
// drops scheduled backfills that are not in Raft yet and have become unnecessary, for example
// because an operator's backfill has repaired the table.
func (s *schedule) scheduleGapBackfills(tables gapsByTable) {
	maps.DeleteFunc(s.backfills, func(_ backfillKey, b *activeBackfill) bool { return b.ID == 0 && tables[b.Table] == nil })
	for table := range tables {
		bf := Backfill{Table: table, Kind: Repair, State: Running}
		if s.backfills[scheduleKey(&bf)] == nil {
			s.backfills[scheduleKey(&bf)] = &activeBackfill{Backfill: bf}
		}
	}
}

// cooldownEnd returns when a table may be resent automatically, or zero if it has no cooldown. A
// table that was repaired only recently will probably miss changes again. Its next backfill
// therefore waits, and then repairs all missed changes at once.
func (s *schedule) cooldownEnd(table string) time.Time {
	if last := s.lastFullBackfill[table]; last != nil && !s.Timing.Unguarded {
		return last.CooldownEnd(s.readiness.ready[table])
	}
	return time.Time{}
}

// saveBlockedBackfills saves a backfill for each table whose gaps cannot be repaired yet. The
// status and the metrics then show why the repair is blocked.
//
// The gaps are assigned to that backfill right away. Otherwise, if an operator paused or canceled
// the backfill, a new one would start for the same gaps automatically.
func (s *schedule) saveBlockedBackfills(ctx context.Context, tables gapsByTable) {
	if s.readiness.fault == nil || len(tables) == 0 {
		return
	}

	var writes []*write
	for table, gaps := range tables {
		bf := Backfill{Table: table, Kind: Repair, State: Running, Total: -1, Gaps: gaps}
		bf.SetFault(s.readiness.fault)
		writes = append(writes, &write{backfill: bf})
	}
	s.createAll(ctx, writes)
}

// mustWaitForTransactions reports whether a backfill must wait for open database transactions to
// end. A backfill cannot see uncommitted rows. To repair a gap, it must therefore start after every
// transaction that was open at the end of the gap has finished.
//
// The wait is usually short. A backfill that an operator requested waits for at most maxWait, but
// never overtakes the changes that precede its gaps.
func (s *schedule) mustWaitForTransactions(b *activeBackfill, now time.Time) bool {
	const maxWait = 10 * time.Second
	if b.Since != 0 || b.Recent.IsUnfinished() {
		return false
	}

	switch awaitsMore := s.readiness.awaitsMore(b.Table); b.Kind.policy().start {
	case onceReady:
		isStoredAndBlocked := b.ID != 0 && awaitsMore
		return len(s.readiness.ready[b.Table]) == 0 || isStoredAndBlocked
	case shortlyReady:
		isPatient := now.Sub(b.firstSeen) < maxWait || s.readiness.awaitsLog()
		return awaitsMore && isPatient
	default:
		return false
	}
}
