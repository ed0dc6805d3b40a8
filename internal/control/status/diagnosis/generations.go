package diagnosis

import (
	"cmp"
	"fmt"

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
	if len(gen.Rejected) == 0 {
		return retrying(s, gen)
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
	text.RowData = "for example, document " + gen.Rejected[0].ID + ": " + gen.Rejected[0].Why

	return found(condition.Rejected, condition.Stale, gen.Name, text)
}

// retrying continues the condition of rejected documents, whose list is empty while all rows are
// loaded again. It only warns, so that 'store wait' waits for that work instead of failing.
func retrying(s *api.Store, gen *record.Generation) condition.Set {
	if !gen.IsRetryingAllRows() {
		return nil
	}

	text := condition.Text{
		What: fmt.Sprintf("it has rejected more than %d documents, and is loading all rows again", record.MaxListedRejections),
		Risk: "these documents are missing or stale until their rows are loaded",
		Fix:  "wait: the store lists the documents that it rejects again",
	}
	if gen.Retrying {
		text.SetFix(text.FixSteps() + "\nif the backfill was canceled: " + step.Command("kafkasync store rebuild "+s.Name))
	}
	return found(condition.Rejected, condition.Warns, gen.Name, text)
}
