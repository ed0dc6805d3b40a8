package backfill

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A failed restore leaves a table empty or half loaded, and the log that would have shown how is
// gone. A sweep would then delete the last good copy of the rows: that in the consumers. So the
// delete guard compares each backfill with the table's row count, and withholds the sweep if most
// rows are missing for no reason that the log or the catalog has shown.
//
// Meanwhile the table's gaps stay open, and the backfill keeps sending the rows that appear after
// its last key. The hold ends when the rows are back, or when a Resend restarts the count.

// maxSweepDelay limits how long a sweep waits for a problem that may resolve itself.
const maxSweepDelay = time.Hour

// postponeSweepIfRisky reports whether a backfill must postpone its sweep. If so, it stores the
// reason and schedules the next check.
func (w *worker) postponeSweepIfRisky(ctx context.Context, b *activeBackfill) bool {
	first := b.Sent.IsZero()
	if first {
		b.Sent = time.Now()
	}

	// First, so that the count and the gaps that are read afterwards are at least as new.
	isCurrent := b.lossFound.since == b.Since && w.gapWatch.hasPassed(b.lossFound.at)

	count := w.copier.out.RowCount(b.Table)
	why := w.reasonToPostponeSweep(b, count)
	if why == nil {
		return false
	}

	switch w.explainLoss(b, count, isCurrent) {
	case explained:
		return false
	case undecided:
		b.notBefore = w.schedule.retryTime(pollInterval)
		if first {
			w.turn.saveLater(nil)
		}
		return true
	case unexplained:
	}

	if w.mustRestartBackfill(b, count) {
		b.resetProgress()
		return true
	}

	b.notBefore = w.schedule.retryTime(retryAfter)
	if why.Class == kafkasync.Wait {
		b.notBefore = w.schedule.retryTime(w.Timing.RetryRefusedAfter)
		b.Withheld = true
		b.SetFault(why)
		w.recordLoss(&b.Backfill, count)
	}

	if b.sweepPostponedReason == "" {
		w.Logger.WarnContext(ctx, "a backfill has postponed its final step, the purge of stale rows (sweep)", "table", b.Table, "err", why)
	}

	if !first && b.sweepPostponedReason == why.What {
		return true
	}
	b.sweepPostponedReason = why.What
	w.turn.saveLater(nil)
	return true
}

// reasonToPostponeSweep returns the guard's objection to a sweep, or nil. If only an operator can
// decide, the fault's Class is kafkasync.Wait. A restart does not change the result, because all
// inputs are either stored or measured again.
func (w *worker) reasonToPostponeSweep(b *activeBackfill, count source.RowCount) *kafkasync.Fault {
	isGuarded := b.Kind.policy().guard != unguarded || w.hasUnapprovedLoss(&b.Backfill)
	if !isGuarded || !w.guardsTable(b.Table) {
		return nil
	}

	mayResolve := time.Since(b.Sent) < maxSweepDelay
	isRecreated := hasGapOfKind(b.Gaps, source.GapRecreated) || hasGapOfKind(w.schedule.readiness.ready[b.Table], source.GapRecreated)

	switch {
	case mayResolve && isRecreated && w.mayHaveRecentInserts(b):
		return &kafkasync.Fault{What: b.Table + " was dropped and created again, and rows are still being loaded into the new table"}
	case hasLostMost(b.Rows, count.Rows):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("%s has shrunk from %s to %s rows; as a precaution, "+
				"the missing rows are not yet purged from stores and consumers",
				b.Table, human.WithCommas(count.Rows), human.WithCommas(b.Rows)),
		}).WithFix("if the rows were deleted on purpose: " + step.Command(source.DeletesCommand) +
			"; if not, restore the rows")
	case mayResolve && b.Rows == 0 && !count.Measured && !hasGapOfKind(b.Gaps, source.GapInitial):
		return &kafkasync.Fault{What: b.Table + " is empty, and kafkasync cannot tell whether its rows were deleted by mistake"}
	}
	return nil
}

// hasUnapprovedLoss reports whether a table may have lost rows since its Resend was ordered.
func (w *worker) hasUnapprovedLoss(b *Backfill) bool {
	isUnapproved := func(g source.Gap) bool {
		return g.Table == b.Table && g.MayHaveLostRows() && !slices.Contains(b.Approves, g)
	}
	return b.Approves != nil && slices.ContainsFunc(w.Repository.View().Gaps, isUnapproved)
}

// guardsTable reports whether the delete guard applies to any sweep of a table.
func (c *Config) guardsTable(table string) bool {
	hasOwnGuard := c.SweepIsGuarded != nil && c.SweepIsGuarded(table)
	return !c.Timing.Unguarded && !hasOwnGuard
}

func hasLostMost(found, counted int64) bool { return 2*found < counted }

func hasGapOfKind(gaps []source.Gap, kind source.GapKind) bool {
	return slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Kind == kind })
}

// mayHaveRecentInserts reports whether rows may have been inserted into the table within the last
// Timing.QuietFor. It also returns true if the table has been watched for less than that time, or
// if the pipeline has lagged during that time.
func (w *worker) mayHaveRecentInserts(b *activeBackfill) bool {
	created := w.copier.out.PublishedInsertCount(b.Table)
	if b.quietSince.IsZero() || created != b.insertCount || w.copier.out.ReplicationLag() > maxStreamLag {
		b.insertCount = created
		b.quietSince = time.Now()
	}
	return time.Since(b.quietSince) < w.Timing.QuietFor
}

// mustRestartBackfill reports whether a backfill whose sweep is postponed must start over at the
// first row. There are two reasons:
//   - The missing rows seem to be back. Their keys may sort before the last key that was sent.
//   - More changes were missed in the meantime.
func (w *worker) mustRestartBackfill(b *activeBackfill, count source.RowCount) bool {
	if time.Now().Before(b.EarliestNextAutoBackfill()) {
		return false
	}

	estimate := b.Total
	if estimate < 0 {
		estimate = b.Rows + int64(w.copier.out.PublishedInsertCount(b.Table)-b.lossFound.inserts)
	}
	if hasLostMost(b.Rows, count.Rows) && !hasLostMost(estimate, count.Rows) {
		return true
	}

	// If the table was empty, each attempt to finish reads it from the start anyway. Starting over
	// would only reset the maxSweepDelay timer, so consumers would keep their stale rows longer.
	return b.Kind == Repair && b.Rows > 0 && !slicesx.ContainsAll(b.Gaps, w.schedule.readiness.ready[b.Table])
}

// explanation says whether the log and the catalog account for the rows that a backfill has missed.
type explanation int

const (
	unexplained explanation = iota
	undecided               // the stream may yet show deletes, or record a gap
	explained
)

// lossFound is when a backfill has found that the delete guard objects to its sweep.
type lossFound struct {
	since   int64 // the backfill's Since, which changes if it starts over
	at      time.Time
	inserts uint64 // the table's PublishedInsertCount
}

// explainLoss decides whether a sweep is sent although the delete guard objects. isCurrent says
// that the stream has passed the time at which it first did.
//
// The gaps that the backfill began with cannot clear it. A restore may have emptied the table while
// it was read, and the source records that gap only later.
func (w *worker) explainLoss(b *activeBackfill, count source.RowCount, isCurrent bool) explanation {
	if b.lossFound.since != b.Since {
		b.lossFound = lossFound{since: b.Since, at: time.Now(), inserts: w.copier.out.PublishedInsertCount(b.Table)}
	}
	if slices.ContainsFunc(b.Gaps, source.Gap.MayHaveLostRows) {
		return unexplained
	}

	view := w.Repository.View()
	switch {
	case view.hasMissedChanges(b.Table):
		return unexplained
	case !isCurrent:
		w.gapWatch.request()
		return undecided
	case b.Kind == Repair && b.RepairsLostChanges(): // each of its gaps has a cause that was seen
		return explained
	case view.WithheldTables()[b.Table]:
		return unexplained
	case b.Kind.policy().guard == guardedInDoubt, isCountToBlame(&b.Backfill, count):
		return explained
	}
	return unexplained
}

// isCountToBlame reports whether a count may have rows that a backfill could not have found: those
// of a departed partition or a cascade, or those that were inserted behind the backfill's cursor.
func isCountToBlame(b *Backfill, count source.RowCount) bool {
	hasGrown := !hasLostMost(b.Rows, b.CountAtStart)
	countIsTooHigh := !count.Measured || hasGrown
	return count.Rows > 0 && countIsTooHigh
}

// hasMissedChanges reports whether rows of a table may have vanished unseen.
func (v *View) hasMissedChanges(table string) bool {
	covered := slicesx.Find(v.Covered, func(c source.Coverage) bool { return c.Table == table })
	mayHaveLostRows := func(g source.Gap) bool { return g.Table == table && g.MayHaveLostRows() }
	return covered == nil || covered.Until != "" || slices.ContainsFunc(v.Gaps, mayHaveLostRows)
}

// gapWatch finds out in the background up to when all gaps are stored.
type gapWatch struct {
	out      Publisher
	logger   *slog.Logger
	requests chan struct{}
	passed   atomic.Pointer[time.Time] // when the last successful wait began
	failing  atomic.Bool               // the last wait has failed
}

func newGapWatch(out Publisher, logger *slog.Logger) *gapWatch {
	return &gapWatch{out: out, logger: logger, requests: make(chan struct{}, 1)}
}

// hasPassed reports whether the gaps of all that was committed up to a time are stored.
func (g *gapWatch) hasPassed(t time.Time) bool {
	passed := g.passed.Load()
	return passed != nil && !passed.Before(t)
}

// request asks for a wait that begins now or later. It does not block.
func (g *gapWatch) request() { wait.Notify(g.requests) }

// run serves the requests until ctx ends.
func (g *gapWatch) run(ctx context.Context) {
	var failed wait.ErrorDeduper
	for {
		select {
		case <-g.requests:
		case <-ctx.Done():
			return
		}

		began := time.Now()
		err := g.out.AwaitGaps(ctx)
		g.failing.Store(err != nil)
		if failed.IsNewError(err) && ctx.Err() == nil {
			g.logger.WarnContext(ctx, "a sweep is postponed, because the query for the database's position failed", "err", err)
		}

		if err != nil {
			wait.For(ctx, retryAfter)
		} else {
			g.passed.Store(&began)
		}
	}
}
