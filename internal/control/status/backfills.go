package status

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// addBackfills adds the backfills, the gaps (missed changes) and their repairs to the status.
func (c *Collector) addBackfills(status *api.Status, state raftstate.Status) {
	for _, p := range state.Pipelines {
		all := c.backfillsOf(p)
		for i := range all {
			one := &all[i]

			var repairs []api.Repair
			if one.State == backfill.Done {
				repairs = c.recentlyRepairedGaps(p.Name, one)
			}
			if one.Kind != backfill.Summary || len(repairs) > 0 {
				status.Backfills = append(status.Backfills, BackfillOf(p.Name, one))
			}
			status.Repairs = append(status.Repairs, repairs...)
		}

		if len(p.Gaps) > 0 {
			c.addGaps(status, p, all)
		}
		status.WithheldDeletes = append(status.WithheldDeletes, withheldSweeps(p.Name, &backfill.View{Backfills: all, Gaps: p.Gaps})...)
	}

	slices.SortStableFunc(status.Backfills, func(a, b api.Backfill) int { return cmp.Compare(a.ID, b.ID) })
}

// addGaps adds the gaps of a pipeline to the status. Each names the backfill that is repairing it,
// what that backfill waits for, or the command that would start it.
func (c *Collector) addGaps(status *api.Status, p raftstate.Pipeline, all []backfill.Backfill) {
	closedBy := map[source.Gap]*backfill.Backfill{}
	summaries := map[string]*backfill.Backfill{}
	for i := range all {
		switch one := &all[i]; {
		case one.Kind == backfill.Summary:
			summaries[one.Table] = one
		case one.State != backfill.Done: // a finished backfill does not cover a gap that was recorded again later
			for _, g := range one.Gaps {
				closedBy[g] = one
			}
		}
	}

	mode := c.Pipelines.BackfillMode(p.Name)
	waits := c.routineWaits(p, all)
	paused := pausedRepairs(all)
	m := c.Pipelines.Find(p.Name)
	awaitsLog := m != nil && m.Status.RepairAwaitsLog()

	status.Gaps = slices.Grow(status.Gaps, len(p.Gaps))
	for i, shown := range c.gapTexts.of(p, mode) {
		g := p.Gaps[i]
		one, known := closedBy[g]
		if !known && g.Routine() {
			one, known = paused[g.Table]
		}
		if known {
			shown.Fix, shown.Steps = cmp.Or(remedyForBackfillState(p.Name, one), shown.Steps.For(shown.Fix)).Fields()
			shown.Closing = one.State == backfill.Running && one.Error == ""
			shown.Fault = one.Fault
		}

		betweenStages := known && one.Recent.Exists() && !one.Recent.IsUnfinished() && one.Since == 0
		cooldown := time.Until(cmp.Or(summaries[g.Table], &backfill.Backfill{}).CooldownEnd([]source.Gap{g}))

		switch w, waitsForTurn := waits[g.Table]; {
		case !shown.Closing || known && !betweenStages:
		case g.Routine() && waitsForTurn && !w.IsNext:
			showWait(&shown, w)
		case cooldown > 0:
			shown.Fix, shown.Steps = step.Prose(fmt.Sprintf("wait: a backfill will resend the table in %s; "+
				"the start is delayed because the previous backfill has just ended",
				human.Seconds(cooldown.Seconds()))).Fields()
		case awaitsLog && !known && g.To != "":
			shown.Fix, shown.Steps = step.Prose("wait: a backfill will resend the table once the pipeline has published the older changes").Fields()
		}
		status.Gaps = append(status.Gaps, shown)
	}
}

// gapTexts keeps the last result of GapStatusOf for each gap. Without initial snapshots, each of
// tens of thousands of tables has a gap for good, and the leader builds a status every few seconds.
type gapTexts struct {
	mu         sync.Mutex
	byPipeline map[string]shownGaps
}

type shownGaps struct {
	stored []source.Gap // Raft replaces the slice if a gap changes
	shown  []api.Gap
}

// of returns the status of each of a pipeline's gaps. The caller must not modify the result.
func (t *gapTexts) of(p raftstate.Pipeline, mode backfill.AutoStartMode) []api.Gap {
	t.mu.Lock()
	defer t.mu.Unlock()

	if last := t.byPipeline[p.Name]; slicesx.Identical(last.stored, p.Gaps) {
		return last.shown
	}

	if t.byPipeline == nil {
		t.byPipeline = map[string]shownGaps{}
	}
	shown := slicesx.Map(p.Gaps, func(g source.Gap) api.Gap { return GapStatusOf(p.Name, g, mode) })
	t.byPipeline[p.Name] = shownGaps{p.Gaps, shown}
	return shown
}

// recentlyRepairedGaps returns the gaps (missed changes) that a backfill has repaired, if it ended
// within the last day.
func (c *Collector) recentlyRepairedGaps(pipeline string, one *backfill.Backfill) (all []api.Repair) {
	const shownFor = 24 * time.Hour
	if !one.RepairsLostChanges() || time.Since(one.Ended) > shownFor {
		return nil
	}

	state := c.consumers.stateOfRepair(one.Topic, one.Ended)

	for _, g := range one.Gaps {
		if g.Kind != source.GapInitial {
			all = append(all, api.Repair{
				Pipeline: pipeline,
				Table:    g.Table,
				From:     string(g.From),
				To:       string(g.To),
				Cause:    g.Cause,
				State:    state,
				Rows:     one.Rows,
				Began:    one.Began.UTC().Truncate(time.Millisecond),
				Ended:    one.Ended.UTC().Truncate(time.Millisecond),
			})
		}
	}
	return all
}

// backfillsOf returns the stored backfills of a pipeline, even if it is no longer in the config
// file.
func (c *Collector) backfillsOf(p raftstate.Pipeline) []backfill.Backfill {
	if m := c.Pipelines.Find(p.Name); m != nil {
		return m.Backfills.Decode(p.Backfills)
	}
	return (&raftstore.Repository{}).Decode(p.Backfills)
}

// countBackfills counts the unfinished backfills by state. A periodic backfill never finishes, so
// it is left out while it runs without an error.
func countBackfills(all []backfill.Backfill) (n api.BackfillCounts) {
	for i := range all {
		switch one := &all[i]; {
		case one.State == backfill.Paused:
			n.Paused++
		case one.State == backfill.Running && one.Error != "":
			n.Waiting++
		case one.State == backfill.Running && one.Kind != backfill.Refresh:
			n.Running++
		}
	}
	return n
}

// GapStatusOf converts a gap (missed changes) to its API form. The suggested fix assumes
// that no backfill has started for the gap yet.
func GapStatusOf(pipeline string, g source.Gap, mode backfill.AutoStartMode) api.Gap {
	fix, closing := step.Prose("wait: a backfill will resend the table"), true
	switch {
	case g.AwaitsTracking():
		fix = "apply the fix that this command prints; the table can be resent afterwards: " + step.Command("kafkasync check")
		closing = false
	case g.To == "":
		fix = "wait until the table is captured again, and a backfill resends it; if it is not fully published, fix that first"
		if mode == backfill.Off {
			fix = "once the pipeline captures the table's changes again: " + step.Command(source.BackfillCommand(pipeline, g.Table))
			closing = false
		}
	case !mode.ShouldStartBackfillFor(g):
		fix = step.Command(source.BackfillCommand(pipeline, g.Table))
		closing = false
	}

	shown := api.Gap{
		Pipeline: pipeline,
		Table:    g.Table,
		From:     string(g.From),
		To:       string(g.To),
		Cause:    g.Cause,
		Kind:     g.Kind,
		Closing:  closing,
	}
	shown.Fix, shown.Steps = fix.Fields()
	return shown
}

// remedyForBackfillState returns the advice to show for the gaps that a backfill is meant to
// repair. The advice depends on the backfill's state, and is "" if there is none.
func remedyForBackfillState(pipeline string, one *backfill.Backfill) step.List {
	switch {
	case one.State == backfill.Canceled && one.IsSweepWithheld():
		return "if the missing rows were deleted on purpose, purge them from stores and consumers: " + step.Command(source.DeletesCommand)
	case one.State == backfill.Canceled: // after a cancel, no backfill starts automatically
		return step.Command(source.BackfillCommand(pipeline, one.Table))
	case one.Error != "":
		return step.Prose(one.Error)
	case one.State == backfill.Running && one.Recent.IsUnfinished():
		return step.Prose(fmt.Sprintf("wait: backfill %d is sending the recently changed rows (%d so far), and will then resend the table",
			one.ID, one.Recent.Rows))
	case one.State == backfill.Running && !one.Sent.IsZero() && !slices.ContainsFunc(one.Gaps, source.Gap.Guarded):
		return step.Prose(fmt.Sprintf("wait: backfill %d has resent %d rows, and will purge stale rows once the pipeline has published the older changes",
			one.ID, one.Rows))
	case one.State == backfill.Running && !one.Sent.IsZero():
		return step.Prose(fmt.Sprintf("wait: backfill %d has resent %d rows. The table is empty or may still be loading, "+
			"so the purge of stale rows is postponed for up to an hour", one.ID, one.Rows))
	case one.State == backfill.Running && one.Total > 0:
		return step.Prose(fmt.Sprintf("wait: backfill %d is resending the table (%d of about %d rows so far)",
			one.ID, one.Rows, max(one.Total, one.Rows)))
	case one.State == backfill.Running:
		return step.Prose(fmt.Sprintf("wait: backfill %d is resending the table (%d rows so far)", one.ID, one.Rows))
	case one.State == backfill.Paused:
		return step.Command(fmt.Sprintf("kafkasync backfill resume %d", one.ID))
	}
	return ""
}

// BackfillOf returns a backfill as the API shows it.
func BackfillOf(pipeline string, one *backfill.Backfill) api.Backfill {
	b := api.Backfill{
		ID:        one.ID,
		Pipeline:  pipeline,
		Table:     one.Table,
		Where:     one.Where,
		For:       one.For,
		Rate:      one.Rate,
		Why:       string(one.Kind.Why()),
		State:     string(one.State),
		LastError: api.LastError{Error: one.Error, Fault: one.Fault},
		Rows:      one.Rows,
		Total:     max(one.Total, -1),
		FirstFill: one.IsInitialLoad(),
		IDs:       len(one.IDs),
		Withheld:  one.IsSweepWithheld(),
	}

	if one.Kind == backfill.Summary { // it keeps no estimate
		b.Total = -1
	}
	if one.Recent.Exists() {
		b.Recent = &api.RecentStage{Rows: one.Recent.Rows, Done: !one.Recent.IsUnfinished()}
	}
	if !one.Began.IsZero() && (one.Since != 0 || one.Kind == backfill.Summary) {
		b.Began = new(one.Began.UTC().Truncate(time.Millisecond))
	}
	if !one.Ended.IsZero() {
		b.Ended = new(one.Ended.UTC().Truncate(time.Millisecond))
	}
	return b
}
