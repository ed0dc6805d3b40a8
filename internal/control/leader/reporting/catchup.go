package reporting

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// addCatchUp adds the progress of the work that a store waits for, if the store is far behind.
func (rep *Reporter) addCatchUp(one *api.Store, known *record.Record, backfills []api.Backfill, now time.Time) {
	if !one.IsFarBehind() {
		return
	}

	one.CatchUp = &api.CatchUp{Done: -1, Total: -1, SecondsLeft: -1}

	switch one.StaleStage {
	case api.StagePass:
		addPassProgress(one, known, now)
	case api.StageGap, api.StageLoad:
		addBackfillProgress(one, backfills)
	case api.StageDeferred:
		addLookupProgress(one, rep.stores.PipelineConfig(one.Pipeline).Backfill.Rate)
	default:
	}
}

// addLookupProgress assumes that the large lookups get all of the pipeline's backfill_rate.
func addLookupProgress(one *api.Store, rate int) {
	c := one.CatchUp

	for i := range one.Tables {
		if d := one.Tables[i].Deferred; d != nil {
			c.Unsent += int64(d.Unsent)
		}
	}

	if c.Unsent > 0 && rate > 0 {
		c.SecondsLeft = float64(c.Unsent) / float64(rate)
	}
}

// addPassProgress extrapolates the progress that the running pass has last saved. The passes of a
// write-only target save none, and the size of a pass over some tenants is unknown.
func addPassProgress(one *api.Store, known *record.Record, now time.Time) {
	passes := &known.Live.Passes
	c := one.CatchUp

	run := passes.Current
	if run == nil || run.Backfill != 0 {
		return
	}

	c.Done = run.Checked
	if run.Only != nil {
		return
	}

	// The target's count is too low while the pass restores documents.
	c.Total = max(one.Documents, run.Checked)
	if passes.Last != nil {
		c.Total = max(c.Total, passes.Last.Checked)
	} else if run.OnlyMissing || one.Documents < 0 {
		c.Total = max(c.Total, known.Rows)
	}
	if run.Rate == 0 || run.Walked {
		return
	}

	left := c.Total - c.Done
	if passes.Requested != nil && passes.Requested.Only == nil { // a later change waits for the next pass
		left += c.Total
	}
	c.SecondsLeft = max(0, float64(left)/run.Rate-min(now.Sub(run.Advanced), time.Minute).Seconds())
}

func addBackfillProgress(one *api.Store, backfills []api.Backfill) {
	b := slicesx.Find(backfills, func(b api.Backfill) bool {
		return b.Pipeline == one.Pipeline && b.Table == one.Table && b.State == "running" && b.Why != "refresh"
	})
	if b == nil {
		return
	}

	one.CatchUp.Done = b.Rows
	one.CatchUp.Total = b.Total
	if left := b.TimeLeft(); left > 0 {
		one.CatchUp.SecondsLeft = left.Seconds()
	}
}
