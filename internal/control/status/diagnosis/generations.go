package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// lostData reports a loss in the live generation, or in one that has no successor yet.
func lostData(f *Facts) condition.Set {
	gen := f.Record.NewestGeneration()
	rebuild := step.Command("kafkasync store rebuild " + f.Store.Name)

	var text condition.Text
	switch live := f.Record.Live; {
	case gen != nil && gen.HasLostData() && !gen.Alternated.IsZero():
		text.What = "the target's address alternates between servers that accept writes, and some lack the store's documents"
		text.Risk = "applications get stale or missing documents"
		text.SetFix(step.Prose(fmt.Sprintf("use an address that leads to one server; the store reindexes once the address has not moved for %s. "+
			"To reindex now: ", gen.EarliestReindexTime().Sub(gen.Alternated))) + rebuild)

	case gen != nil && gen.HasLostData():
		text.What = gen.Outdated + "; this has happened before, so the next reindex is delayed until " +
			gen.EarliestReindexTime().Format("15:04:05 MST")
		text.SetFix("find out what deletes the documents, and check that all store processes always reach the same server. " +
			"To reindex now: " + rebuild)

	case live != nil && live.HasLostData():
		gen = live
		text.What = live.Outdated + ", so search results are incomplete until the reindex has finished"
		text.Reason = faultkind.AwaitsReindex
		text.Fix = record.FixReindexing

	default:
		return nil
	}
	return found(condition.DataLost, condition.Blocks, gen.Name, text)
}

func moved(f *Facts) condition.Set {
	live, next := f.Record.Live, f.Record.Next
	if live == nil || next == nil {
		return nil
	}
	if next.Definition.Place == live.Definition.Place && next.Definition.Pipeline == live.Definition.Pipeline {
		return nil
	}

	return found(condition.Moved, condition.Blocks, live.Name, condition.Text{
		What: "the store's index or pipeline was changed in the config file, " +
			"so the previous index is not updated while the new index is loading",
		Fix:    record.FixReindexing,
		Reason: faultkind.AwaitsReindex,
	})
}

// isReindex reports whether a generation loads beside a live one, so that searches do not see it.
func (f *Facts) isReindex(gen *record.Generation) bool {
	return f.Record.Live != nil && gen == f.Record.Next
}

func rejected(f *Facts) (all condition.Set) {
	for _, gen := range f.Record.ActiveGenerations() {
		all = append(all, rejectedIn(f.Store, gen, f.isReindex(gen))...)
	}
	return all
}

func rejectedIn(s *api.Store, gen *record.Generation, reindex bool) condition.Set {
	if len(gen.Rejected) == 0 && !gen.MoreRejected {
		return nil
	}

	count := human.Pluralize(len(gen.Rejected), "document")
	if gen.MoreRejected {
		count = "more than " + count
	}

	causes := cmp.Or(targets.Named(s.Kind).RejectionCauses, ", the store's query or the index mapping")

	text := condition.Text{
		What: "it has rejected " + count,
		Risk: "these documents are missing or stale",
	}.WithFix(step.Prose("correct the table rows"+causes+"\nthen: ") + step.Command(api.ManageStore{Store: s.Name, Do: "retry"}.CommandLine()))
	if reindex {
		text.What += " in its reindex"
		text.Risk = "the new index lacks these documents"
	}
	if len(gen.Rejected) > 0 {
		text.RowData = "for example, document " + gen.Rejected[0].ID + ": " + gen.Rejected[0].Why
	}

	return found(condition.Rejected, condition.Stale, gen.Name, text)
}

func failingTenants(f *Facts) (all condition.Set) {
	for _, gen := range f.Record.ActiveGenerations() {
		if len(gen.Tenants.Failing) == 0 {
			continue
		}

		cause := condition.Text{What: "the cause is not known yet"}
		if explained := slices.Sorted(maps.Keys(gen.Tenants.Faults)); len(explained) > 0 {
			cause = condition.TextOf(gen.Tenants.Faults[explained[0]])
		}

		// The fault's own advice is to correct a query that the config file no longer has.
		what := "the query fails for"
		if next := f.Record.Next; next != nil && next.Definition.Query != gen.Definition.Query {
			what = "the previous query fails for"
			cause.Reason = faultkind.AwaitsReindex
			cause.SetFix(record.FixReindexing)
		}

		all = append(all, f.ofTenants(condition.FailingTenants, gen, gen.Tenants.Failing, what, &cause))
	}
	return all
}

func uncapturedTenants(f *Facts) (all condition.Set) {
	for _, gen := range f.Record.ActiveGenerations() {
		reasons := f.Uncaptured[gen.Name]
		if names := slices.Sorted(maps.Keys(reasons)); len(names) > 0 {
			cause := condition.Describe(reasons[names[0]])
			all = append(all, f.ofTenants(condition.UncapturedTenants, gen, names, "the pipeline cannot capture the tables of", &cause))
		}
	}
	return all
}

// ofTenants returns a condition that leaves some tenants of a generation stale. It says nothing
// about the others, which another condition may concern.
func (f *Facts) ofTenants(
	kind condition.Kind, gen *record.Generation, tenants []string, what string, cause *condition.Text,
) condition.Condition {
	text := condition.Text{
		What: what + " " + human.DescribeTenants(tenants),
		Risk: "their documents are not updated, so applications read stale data",
	}
	if f.isReindex(gen) {
		text.What = "in the reindex, " + text.What
		text.Risk = "the new index lacks their documents"
	}

	return condition.Condition{
		Kind:       kind,
		Effect:     condition.Stale,
		Generation: gen.Name,
		Tenants:    tenants,
		Text:       text.Because(cause),
	}
}
