package diagnosis

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// stalledPipeline is the leader's to report: to a process, such a pipeline looks like an idle
// table.
func stalledPipeline(f *Facts) condition.Set {
	p := f.Pipeline
	if p == nil || !p.IsStalled() {
		return nil
	}

	kind := condition.PipelineWaits
	if shown := p.Shown(); shown == "stopped" || shown == "paused" {
		kind = condition.PipelineStopped
	}
	return found(kind, condition.Blocks, "", condition.TextOf(p.FaultOfItsStores()))
}

// untracked needs a process that analyzes the query.
func untracked(f *Facts) condition.Set {
	gen := f.Record.Live
	analyzes := slices.ContainsFunc(f.Reports, func(r record.Report) bool { return r.IsSetUp() })
	if !analyzes || gen == nil || gen.Followed != "" || gen.Passes.Regular != "" || gen.Definition.Queue {
		return nil
	}

	return found(condition.Untracked, condition.Warns, gen.Name, condition.Text{
		What: "the pipeline does not track the joined tables of the store's query yet",
		Risk: "a change to a joined table reaches the store only if that table's rule has a touches setting",
		Fix:  "wait for tracking to start",
	})
}

// missedDeletes warns the consumers of a queue, such as a Redis stream. After changes were lost,
// all existing rows are sent again, but the rows that were deleted meanwhile are unknown.
func missedDeletes(f *Facts) condition.Set {
	const shownFor = 24 * time.Hour // like the repairs

	gen := f.Record.NewestGeneration()
	if gen == nil || !gen.Definition.Queue {
		return nil
	}

	var what string
	switch d := &gen.Definition; {
	case slices.ContainsFunc(f.Repairs, func(r api.Repair) bool { return r.Pipeline == d.Pipeline && r.Table == d.Table }):
		what = d.Table + " had a gap (missed changes), and the stream has no entries for rows that were deleted during the gap"
	case gen.Why != "" && f.Now.Sub(gen.LoadStartTime()) < shownFor:
		what = "the store began to resend all rows at " + gen.LoadStartTime().Format("2006-01-02 15:04 UTC") + ", because " + gen.Why +
			"; the stream may have no entries for rows that were deleted before that time"
	default:
		return nil
	}

	return found(condition.MissedDeletes, condition.Warns, gen.Name, condition.Text{
		What: what,
		Risk: "the stream's consumers may still hold data for the deleted rows",
		Fix:  "find the rows that no longer exist in the table, and delete them from the consumers' data; this warning disappears after a day",
	})
}
