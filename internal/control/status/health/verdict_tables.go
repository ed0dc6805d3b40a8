package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/faults"
)

// maxFixes is how many suggested remedies are listed for one problem.
const maxFixes = 20

const moreFixes = "which will be listed once you have run the statements above"

func missingTableProblems(s *api.Status) (found []Problem) {
	for _, p := range s.Pipelines {
		if p.State == "streaming" && len(p.Tables)+len(p.Uncaptured) == 0 {
			found = append(found, Problem{
				What:   "Pipeline " + p.Name + " publishes nothing",
				Detail: "no table matches the pipeline's table rules, or the database user lacks the privileges to see the tables",
				Fix:    "kafkasync check",
			}.as("pipeline", p.Name, "no-tables"))
		}
		found = append(found, uncapturedTableProblems(&p, s.Stores)...)
	}
	return found
}

// rejectedSchemaProblems warns of rejected schema changes that do not block their pipeline yet.
// Once the pipeline is blocked, its own error reports them.
func rejectedSchemaProblems(s *api.Status) (found []Problem) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, f := range p.RefusedSchemas {
			if p.Error == "" {
				one := Problem{
					What:   "The schema registry rejects a schema change in pipeline " + p.Name,
					Detail: f.What,
					Risk:   f.Risk,
					Fix:    f.Fix,
				}
				found = append(found, one.as("pipeline", p.Name, "schema"))
			}
		}
	}
	return found
}

// mergeIntoOneProblem merges similar problems into one. It takes the first problem that has a fix,
// and gives it the fixes of all the problems.
func mergeIntoOneProblem(all []Problem) Problem {
	one := all[max(0, slices.IndexFunc(all, func(p Problem) bool { return p.Fix != "" }))]
	one.Fix = joinFixes(slicesx.Map(all, func(p Problem) string { return p.Fix }))
	return one
}

func joinFixes(fixes []string) string { return faults.JoinFixes(fixes, maxFixes, moreFixes) }

// backfillProblems returns the errors of backfills, ignoring any backfill that a newer backfill of
// the same table has replaced. The errors of one pipeline are merged, because they usually have the
// same cause.
func backfillProblems(s *api.Status, now time.Time) (found []Problem) {
	type kind struct {
		pipeline string
		ended    bool
	}

	newer := map[[3]string]bool{}
	replaced := map[uint64]bool{}
	for _, b := range slices.Backward(s.Backfills) { // sorted by ID, so newest first
		key := [3]string{b.Pipeline, b.Table, b.For}
		replaced[b.ID] = newer[key]
		newer[key] = true
	}

	for _, of := range slicesx.GroupBy(s.Backfills, func(b *api.Backfill) (kind, bool) {
		shownFor := failedShownFor
		if b.Why == "touch" {
			shownFor = failedTouchShownFor
		}
		return kind{b.Pipeline, b.Ended != nil}, b.Error != "" && !replaced[b.ID] && (b.Ended == nil || now.Sub(*b.Ended) <= shownFor)
	}) {
		all := make([]Problem, len(of))
		for i, b := range of {
			all[i] = problemFromLastError(b.LastError, human.Pluralize(len(of), "backfill"), "the backfill of "+b.Table+": ")
		}

		does, do := "is waiting", "are waiting"
		aspect := "backfill-waiting"
		if of[0].Ended != nil {
			does, do = "has failed", "have failed"
			aspect = "backfill-failed"
		}

		one := mergeIntoOneProblem(all)
		if len(of) > 1 {
			one.Detail = "for example, " + appendIfMissing(one.What, ": ", one.Detail)
			one.What = fmt.Sprintf("%s of pipeline %s %s", one.who, of[0].Pipeline, do)
			if slices.ContainsFunc(all, func(p Problem) bool { return p.cause != one.cause }) {
				one.cause = ""
			}
		} else {
			about := fmt.Sprintf("Backfill %d of %s %s: ", of[0].ID, of[0].Table, does)
			one = problemFromLastError(of[0].LastError, "the backfill of "+of[0].Table, about)
		}

		one.Fix = appendIfMissing(one.Fix, "\n", formatDismissCommands(of))
		found = append(found, one.as("pipeline", of[0].Pipeline, aspect))
	}
	return found
}

// formatDismissCommands returns the CLI commands that dismiss the failed backfills in
// the list. It returns "" if none has failed. A backfill that has an error but will retry does not
// count as failed.
func formatDismissCommands(all []*api.Backfill) string {
	var commands []string
	for _, b := range all {
		if b.State == "failed" && b.Table != "" { // a backfill without a table could not be decoded
			commands = append(commands, api.ChangeBackfillState{ID: b.ID, Do: "cancel"}.CommandLine())
		}
	}
	if len(commands) == 0 {
		return ""
	}
	return "to acknowledge the failure: " + joinFixes(commands)
}

// unrepairedGapProblems returns the gaps (missed changes) that no backfill is repairing,
// as one problem per pipeline and cause.
func unrepairedGapProblems(s *api.Status) (found []Problem) {
	groups := slicesx.GroupBy(s.Gaps, func(g *api.Gap) ([2]string, bool) { return [2]string{g.Pipeline, g.Cause}, g.ShouldListAsProblem() })
	for _, gaps := range groups {
		first := gaps[0]
		tables := distinctTables(gaps)
		var fixes []string
		var all []api.Gap
		for _, g := range gaps {
			fixes = append(fixes, g.Fix)
			all = append(all, *g)
		}

		what := first.Table
		if len(tables) > 1 {
			what = human.Pluralize(len(tables), "table") + " of pipeline " + first.Pipeline
		}
		found = append(found, Problem{
			What:   "Changes to " + what + " were not published",
			Detail: first.Cause + " (" + formatGapRanges(all, len(tables) > 1) + ")",
			Fix:    joinFixes(fixes),
		}.as("pipeline", first.Pipeline, "gap"))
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
