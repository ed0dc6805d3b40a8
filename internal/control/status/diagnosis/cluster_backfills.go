package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const (
	// failedShownFor is how long the status reports a failed backfill. The report ends earlier if a
	// newer backfill of the same table is started.
	failedShownFor = 24 * time.Hour
	// failedTouchShownFor is how long the status reports a failed touch backfill.
	// The time is short because a backfill of the whole table replaces the failed backfill. If the
	// cause persists, the replacement fails too, and is reported instead.
	failedTouchShownFor = time.Hour
)

// backfillErrors returns the errors of backfills, ignoring any backfill that a newer backfill of
// the same table has replaced. The errors of one pipeline are merged, because they usually have the
// same cause.
func backfillErrors(s *api.Status, now time.Time) []api.Condition {
	type key struct {
		pipeline string
		ended    bool
		withheld bool
	}

	newer := map[[3]string]bool{}
	replaced := map[uint64]bool{}
	for _, b := range slices.Backward(s.Backfills) { // sorted by ID, so newest first
		key := [3]string{b.Pipeline, b.Table, b.For}
		replaced[b.ID] = newer[key]
		newer[key] = true
	}

	groups := slicesx.GroupBy(s.Backfills, func(b *api.Backfill) (key, bool) {
		shownFor := failedShownFor
		if b.Why == "touch" {
			shownFor = failedTouchShownFor
		}

		isRecent := b.Ended == nil || now.Sub(*b.Ended) <= shownFor
		return key{b.Pipeline, b.Ended != nil, b.Withheld}, b.Error != "" && !replaced[b.ID] && isRecent
	})
	return slicesx.Map(groups, describeBackfillErrors)
}

// describeBackfillErrors returns one condition for backfills that all wait, or have all failed.
func describeBackfillErrors(group []*api.Backfill) api.Condition {
	if group[0].Withheld && group[0].Ended == nil {
		return describeWithheldSweeps(group)
	}

	kind, does, do := condition.BackfillWaits, "is waiting", "are waiting"
	if group[0].Ended != nil {
		kind, does, do = condition.BackfillFailed, "has failed", "have failed"
	}

	texts := slicesx.Map(group, func(b *api.Backfill) condition.Text { return b.Text() })
	at := firstWithFix(texts)
	b := group[at]

	c := newCondition(api.PartPipeline, b.Pipeline, kind, fmt.Sprintf("Backfill %d of %s %s", b.ID, b.Table, does), texts[at])
	c.Affects = "the backfill of " + b.Table
	c.SetFix(step.Join("\n", joinFixes(fixesOf(texts)), formatDismissCommands(group)))
	if len(group) == 1 {
		return c
	}

	c.Example = "for example, " + c.Affects
	c.Affects = human.Pluralize(len(group), "backfill")
	c.Title = fmt.Sprintf("%s of pipeline %s %s", c.Affects, b.Pipeline, do)
	if slices.ContainsFunc(texts, func(t condition.Text) bool { return t.Cause() != c.Cause() }) {
		c.Affects = ""
	}
	return c
}

// describeWithheldSweeps returns one condition for the tables that have shrunk.
func describeWithheldSweeps(group []*api.Backfill) api.Condition {
	const maxListed = 5

	b := group[0]
	tables := slicesx.Distinct(slicesx.Map(group, func(b *api.Backfill) string { return b.Table }))
	losses := slicesx.Distinct(slicesx.Map(group, func(b *api.Backfill) string { return b.Text().What }))

	text := b.Text()
	text.What = ""
	text.Detail = strings.Join(losses[:min(len(losses), maxListed)], ". ")

	title := "The deletes of " + b.Table + " are waiting for your approval"
	if len(tables) > 1 {
		title = fmt.Sprintf("The deletes of %s of pipeline %s are waiting for your approval",
			human.Pluralize(len(tables), "table"), b.Pipeline)
	}

	c := newCondition(api.PartPipeline, b.Pipeline, condition.BackfillWaits, title, text)
	c.Subject = "deletes"
	if len(tables) > 1 {
		c.Tables = tables
	}
	return c
}

// formatDismissCommands returns the CLI commands that dismiss the failed backfills in
// the list. It returns "" if none has failed. A backfill that has an error but will retry does not
// count as failed.
func formatDismissCommands(all []*api.Backfill) step.List {
	var commands []step.List
	for _, b := range all {
		if b.State == "failed" && b.Table != "" { // a backfill without a table could not be decoded
			commands = append(commands, step.Command(api.ChangeBackfillState{ID: b.ID, Do: "cancel"}.CommandLine()))
		}
	}
	if len(commands) == 0 {
		return ""
	}
	return "to acknowledge the failure: " + joinFixes(commands)
}

// unrepairedGaps returns the gaps (missed changes) that no backfill is repairing, as one condition
// per pipeline and cause.
func unrepairedGaps(s *api.Status) (found []api.Condition) {
	sameCause := func(g *api.Gap) ([2]string, bool) { return [2]string{g.Pipeline, g.Cause}, g.ShouldListAsProblem() }

	for _, gaps := range slicesx.GroupBy(s.Gaps, sameCause) {
		first := gaps[0]
		tables := api.DistinctTables(gaps)

		what := first.Table
		if len(tables) > 1 {
			what = human.Pluralize(len(tables), "table") + " of pipeline " + first.Pipeline
		}

		ranges := formatGapRanges(slicesx.Map(gaps, func(g *api.Gap) api.Gap { return *g }), len(tables) > 1)
		found = append(found, newCondition(api.PartPipeline, first.Pipeline, condition.Gap, "Changes to "+what+" were not published", condition.Text{
			Detail: first.Cause + " (" + ranges + ")",
		}.WithFix(joinFixes(slicesx.Map(gaps, func(g *api.Gap) step.List { return g.Steps.For(g.Fix) })))))
	}
	return found
}

// formatGapRanges formats the start and end positions of gaps and, optionally, their tables.
func formatGapRanges(gaps []api.Gap, withTableNames bool) string {
	const maxListed = 10

	var texts []string
	all := slicesx.GroupBy(gaps, func(g *api.Gap) ([2]string, bool) { return [2]string{g.From, g.To}, true })
	for _, same := range all[:min(len(all), maxListed)] {
		first := same[0]
		text := "from " + cmp.Or(first.From, "the beginning") + " to " + cmp.Or(first.To, "now")
		if withTableNames {
			tables := slicesx.Map(same, func(g *api.Gap) string { return g.Table })
			text = human.ListUpTo(tables, 3) + " " + text
		}
		texts = append(texts, text)
	}

	if len(all) > maxListed {
		texts = append(texts, "kafkasync status --json lists the other gaps")
	}
	return strings.Join(texts, "; ")
}
