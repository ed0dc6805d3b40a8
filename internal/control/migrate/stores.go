package migrate

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// planStores gives a kind to the passes, reindexes and rejections that the formats up to 12 knew by
// a sentence.
func planStores(s *state.State) (commands []state.Command, _ error) {
	for name, text := range state.StoreRecordsBucket().All(s) {
		var known record.Record
		if json.Unmarshal([]byte(text), &known) != nil || !addKinds(&known) {
			continue // the status reports a record that cannot be read
		}

		data, err := json.Marshal(known)
		if err != nil {
			return nil, fmt.Errorf("encoding the state of store %s: %w", name, err)
		}
		commands = append(commands, state.StoreRecordsBucket().Put(name, string(data)))
	}
	return commands, nil
}

func addKinds(known *record.Record) (changed bool) {
	for _, gen := range known.ActiveGenerations() {
		why, outdated := kindOfOldReindex(gen.Why), kindOfOldReindex(gen.Outdated)
		if gen.WhyKind == "" && why != "" {
			gen.WhyKind = why
			changed = true
		}
		if gen.OutdatedKind == "" && outdated != "" {
			gen.OutdatedKind = outdated
			changed = true
		}

		for i := range gen.Rejected {
			if r := &gen.Rejected[i]; !r.Failing && strings.HasPrefix(r.Why, "every write of the document fails: ") {
				r.Failing = true
				changed = true
			}
		}

		for _, r := range requestsOf(&gen.Passes) {
			if kind := kindOfOldPass(r.Why); kind != record.PassForChange {
				r.Kind, r.Why = kind, ""
				changed = true
			}
		}
	}
	return changed
}

func requestsOf(p *record.Passes) (all []*record.Request) {
	if p.Requested != nil {
		all = append(all, p.Requested)
	}

	for _, pass := range []*record.Pass{p.Current, p.Last, p.Partial, p.Suspended} {
		if pass != nil {
			all = append(all, &pass.Request)
		}
	}
	return all
}

func kindOfOldPass(why string) record.PassKind {
	return map[string]record.PassKind{
		"'kafkasync store wait' needs all changes":                                  record.PassForWait,
		"more documents were rejected than can be retried one by one":               record.PassForRejections,
		"more documents were rejected than can be removed without the delete guard": record.PassForOldCopies,
		"the delete guard is withholding deletes":                                   record.PassForHold,
		"spot checks have found missing documents":                                  record.PassForDamage,

		"the embedded broker was restarted or replaced before the store had applied all messages": record.PassForLostMessages,
	}[why]
}

func kindOfOldReindex(why string) record.ReindexKind {
	return map[string]record.ReindexKind{
		"an operator has ordered it":                                   record.ReindexOrdered,
		"the store's documents were deleted or restored from a backup": record.ReindexAfterWipe,
	}[why]
}
