package status

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/drop"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// overdueAfter is how long a truncate may be late before that is a problem.
const overdueAfter = 15 * time.Minute

// addDrops announces the truncates of a pipeline's dropped tables. One that is held becomes a
// problem only when it would have been sent, because a restore may still bring the table back.
func addDrops(shown *api.Pipeline, awaiting []source.Coverage, now time.Time) {
	byState := map[source.DropState][]source.Coverage{}
	for _, c := range awaiting {
		byState[c.Drop().State] = append(byState[c.Drop().State], c)
	}

	for _, state := range slices.Sorted(maps.Keys(byState)) {
		group := byState[state]
		first := slices.MinFunc(group, func(a, b source.Coverage) int { return a.Drop().At.Compare(b.Drop().At) })
		due := first.Drop().At.Add(drop.Wait)

		const maxListed = 5
		tables := slices.Sorted(slices.Values(source.TablesOf(group)))
		subject := "the consumers of the dropped table " + tables[0]
		if len(tables) > 1 {
			subject = "the consumers of the dropped tables " + human.ListUpTo(tables, maxListed)
		}

		decline := api.ForgetTable{Pipeline: shown.Name, Table: patternFor(tables), DryRun: len(tables) > 1} // a pattern may match more

		switch why, remedy := whyTruncateIsHeld(state); {
		case state == source.DropApproved:
			shown.Notes = append(slices.Clip(shown.Notes), subject+" are about to get a truncate")
		case state == source.DropDue && now.Before(due.Add(overdueAfter)):
			shown.Notes = append(slices.Clip(shown.Notes), fmt.Sprintf("%s get a truncate at %s; to keep the rows: %s",
				subject, timex.Later(due, now).UTC().Format("15:04 UTC"), decline.CommandLine()))
		case now.Before(due):
			shown.Notes = append(slices.Clip(shown.Notes), subject+" get a truncate only with your approval, because "+why)
		default:
			decide := step.Prose("to remove them from the consumers, or to keep them there")
			if remedy != "" {
				decide = step.Prose("before you remove them from the consumers, "+remedy) + "\nto remove them, or to keep them"
			}
			shown.Warnings = append(slices.Clip(shown.Warnings), *new(kafkasync.Fault{
				What: subject + " have got no truncate, because " + why,
				Risk: "the consumers keep rows that the database no longer has",
			}).WithFix("if the drop was an accident, restore the rows\n" + decide + ": " + step.Command(source.DeletesCommand)))
		}
	}
}

// removeRepairsOfGoneTables keeps scratch tables from filling the status. Each has had a repair when
// it appeared, which would be shown for a day.
func removeRepairsOfGoneTables(status *api.Status, state raftstate.Status) {
	if len(status.Repairs) == 0 {
		return
	}

	captured := map[string]map[string]bool{}
	for _, p := range state.Pipelines {
		captured[p.Name] = slicesx.Set(source.TablesOf(p.Covered))
	}

	status.Repairs = slices.DeleteFunc(status.Repairs, func(r api.Repair) bool { return !captured[r.Pipeline][r.Table] })
	status.Backfills = slices.DeleteFunc(status.Backfills, func(b api.Backfill) bool {
		return b.Why == string(backfill.WhyGap) && b.State == string(backfill.Done) && !captured[b.Pipeline][b.Table]
	})
}

// patternFor returns the narrowest simple pattern that matches the sorted tables.
func patternFor(tables []string) string {
	firstSchema, _ := source.SplitName(tables[0])
	lastSchema, _ := source.SplitName(tables[len(tables)-1])

	switch {
	case len(tables) == 1:
		return tables[0]
	case firstSchema == lastSchema:
		return source.FullName(firstSchema, "*")
	}
	return "*.*"
}

// whyTruncateIsHeld returns the reason of a state, and what must precede an approval.
func whyTruncateIsHeld(state source.DropState) (why, remedy string) {
	switch state {
	case source.DropUnproven:
		return "the drop was not seen: it fell into a failover or a loss of WAL", ""
	case source.DropAfterGap:
		return "changes were missed before the drop", ""
	case source.DropOfMost:
		return "most tables of the pipeline were gone", ""
	case source.DropDuringGap:
		return "the pipeline has missed changes that are not repaired yet", ""
	case source.DropOtherTables:
		return "other tables use the same topic", "check that they apply a truncate only to the table in its header"
	case source.DropMixedTopic:
		return "another database uses the same topic", "make them keep the pipelines apart, and set shared: true in the rules"
	case source.DropOtherWriter:
		return "another installation has published to the same topic", "make them keep the pipelines apart, and set shared: true in the rule"
	case source.DropUnreadable:
		return "kafkasync may not read the topic", "check that no other installation publishes to it"
	case source.DropCompacted:
		return "the topic is compacted", "set the topic's cleanup.policy to delete"
	default:
		return "the pipeline is behind, or cannot send it (see the leader's log)", ""
	}
}
