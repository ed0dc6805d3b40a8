package backfill

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// explanation says whether the log and the catalog account for the rows that a table has lost. The
// delete guard protects only against what they have not shown.
type explanation int

const (
	unexplained explanation = iota
	undecided               // a gap may yet be recorded
	explained
)

// lossFound is when a backfill has found that the delete guard objects to its sweep.
type lossFound struct {
	since int64 // the backfill's Since, which changes if it starts over
	at    time.Time
}

// explainLoss decides whether a sweep is sent although the delete guard objects.
//
// The gaps that the backfill began with cannot tell. A restore may have emptied the table while it
// was read, and the source records that gap only later.
func (w *worker) explainLoss(b *activeBackfill) explanation {
	if b.Why != GapRepair || len(b.Gaps) == 0 || slices.ContainsFunc(b.Gaps, source.Gap.Guarded) {
		return unexplained
	}

	if b.lossFound.since != b.Since {
		b.lossFound = lossFound{since: b.Since, at: time.Now()}
	}
	isCurrent := w.gapWatch.hasPassed(b.lossFound.at)

	view := w.Repository.View() // after hasPassed, so that it has the gaps up to then
	isGuarded := func(g source.Gap) bool { return g.Table == b.Table && g.Guarded() }
	covered := slicesx.Find(view.Covered, func(c source.Coverage) bool { return c.Table == b.Table })

	switch {
	case covered == nil || covered.Until != "" || slices.ContainsFunc(view.Gaps, isGuarded):
		return unexplained
	case !isCurrent:
		w.gapWatch.request()
		return undecided
	}
	return explained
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
