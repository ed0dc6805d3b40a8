package backfill

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
)

// A consumer may load its rows from a replica that lags by less than the rule's delay. A sweep then
// finds rows there that are gone, and stores them with its own version. That also outranks the
// delay messages of their deletes.
//
// A delay message of the sweep would not help, because it looks below the same version. So a
// backfill whose sweep has come early sends a second one, a number higher, once the replica has
// caught up with the backfill's start.
//
// The backfill is complete meanwhile, and nobody waits for it. Only its record stays.

// secondSweepTime returns when a backfill that has just swept must do so again, or zero.
func (w *worker) secondSweepTime(bf *Backfill) time.Time {
	due := bf.Began.Add(w.Router.DelayOfConsumers(bf.Table))
	isForStore := bf.Kind == Load || bf.Tenants != nil // a store waits for its replica

	// Before the initial snapshot, consumers have only the rows that they have had changes of.
	hasNoStaleRows := bf.IsInitialLoad() && !w.copier.out.IsRowAwaitingDelayMessage(&kafkasync.Message{Table: bf.Table})

	if isForStore || hasNoStaleRows || !time.Now().Before(due) {
		return time.Time{}
	}
	return due
}

func (b *Backfill) owesSecondSweep() bool { return !b.SweepAgainAt.IsZero() }

// awaitsSecondSweep reports whether a backfill owes a second sweep, and still has its table.
func (s *schedule) awaitsSecondSweep(bf *Backfill) bool {
	_, isCaptured := s.covered[bf.Table]
	return bf.State == Done && bf.owesSecondSweep() && isCaptured
}

func (s *schedule) indexSecondSweeps(view *View) {
	s.secondSweeps = nil
	for i := range view.Backfills {
		if bf := &view.Backfills[i]; s.awaitsSecondSweep(bf) && s.covered[bf.Table] {
			s.secondSweeps = append(s.secondSweeps, bf)
		}
	}
	slices.SortFunc(s.secondSweeps, func(a, b *Backfill) int { return a.SweepAgainAt.Compare(b.SweepAgainAt) })
}

func (s *schedule) isSecondSweepDue() bool {
	now := time.Now()
	return len(s.secondSweeps) > 0 && !now.Before(s.secondSweeps[0].SweepAgainAt) && !now.Before(s.sweepsPauseTo)
}

// sendSecondSweep sends one second sweep, and reports whether one was due.
func (w *worker) sendSecondSweep(ctx context.Context) bool {
	s := w.schedule
	if !s.isSecondSweepDue() {
		return false
	}

	record := *s.secondSweeps[0]
	s.secondSweeps = s.secondSweeps[1:]
	record.SweepAgainAt = time.Time{}

	w.flushBatch(ctx) // its rows would grow old
	if err := w.publishSecondSweep(ctx, record); err != nil {
		w.Logger.WarnContext(ctx, "the second sweep of a backfill could not be sent; retrying", "table", record.Table, "err", err)
		w.copier.disconnect()
		record.SweepAgainAt = time.Now().Add(w.Timing.RetryRefusedAfter)
		s.sweepsPauseTo = time.Now().Add(time.Second)
	}

	if _, err := w.Repository.Save(ctx, record, nil); err != nil {
		w.Logger.DebugContext(ctx, "a second sweep could not be saved, and will be repeated", "table", record.Table, "err", err)
	}
	return true
}

// publishSecondSweep sends nothing if rows may have vanished since the first one, as in a failed
// restore. A group that has missed the backfill would delete them all. The gap's repair sweeps
// instead, under the delete guard.
func (w *worker) publishSecondSweep(ctx context.Context, bf Backfill) error {
	if view := w.Repository.View(); view.hasMissedChanges(bf.Table) {
		return nil
	}

	w.copier.renewConnectionIfWorn()
	bf.Since++
	return w.copier.publishSweep(ctx, &bf)
}
