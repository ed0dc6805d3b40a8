package store

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// taskKey identifies a background task. generation is "" for a task of the whole store.
type taskKey struct{ name, generation string }

func (k taskKey) String() string { return strings.TrimSpace(k.name + " " + k.generation) }

// setLastError keeps the outcome of a task's last run. err may be nil.
func (s *Store) setLastError(task taskKey, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err == nil {
		delete(s.lastErrors, task)
		return
	}
	s.lastErrors[task] = err
}

// conditionsLocked returns what is wrong with the store in this process. consumerErrs holds the
// errors of the generations' consumers, by name. The caller holds s.mu.
func (s *Store) conditionsLocked(consumerErrs map[string]error) (all condition.Set) {
	for _, name := range slices.Sorted(maps.Keys(s.generations)) {
		gen := s.generations[name]
		all = all.With(gen.consumerConditions(consumerErrs[name])...)
		all = all.With(gen.warnings()...)
	}

	all = all.With(s.taskConditionsLocked()...)

	// The other processes do its work, so its errors do not block the store.
	if why := s.handedOver.Load(); why != nil {
		all = slices.DeleteFunc(all, func(c condition.Condition) bool { return c.Stops() })
		all = append(all, *why)
	}

	all = all.With(fitConditions(s.currentFit())...)
	all = all.With(s.queryWarnings...)
	all = all.With(condition.Warnings(condition.TargetWarning, "", s.queueWarnings...)...)
	if s.cfg.Conditions != nil {
		all = all.With(s.cfg.Conditions()...)
	}
	return all
}

// taskConditionsLocked returns the errors of the background tasks, the oldest generation's first.
func (s *Store) taskConditionsLocked() (all condition.Set) {
	tasks := slices.SortedFunc(maps.Keys(s.lastErrors), func(a, b taskKey) int {
		return cmp.Or(cmp.Compare(a.generation, b.generation), cmp.Compare(a.name, b.name))
	})

	for _, task := range tasks {
		switch err := s.lastErrors[task]; task.name {
		case reportTask: // if this report arrives, that error is obsolete
		case cleanupTask:
			all = all.With(oldIndexCondition(err))
		default:
			all = all.With(s.conditionsOf(task.generation, err)...)
		}
	}

	// Two conditions cannot wait for the end of their task's next run. HeldQuery must agree with
	// Report.Ready. AliasTaken must be gone from the report that uses up the operator's consent, so
	// only generation.warnings has it.
	all = slices.DeleteFunc(all, func(c condition.Condition) bool {
		return c.Kind == condition.HeldQuery || c.Kind == condition.AliasTaken
	})
	if _, held := s.mayReindexWithNewQuery(); held {
		all = all.With(condition.Of("", s.queryChangeCheck.blockedErr)...)
	}
	return all
}

// conditionsOf returns the conditions of an error, and tells the failures of queries from others.
// The caller holds s.mu.
func (s *Store) conditionsOf(generation string, err error) (all condition.Set) {
	if several, ok := errors.AsType[condition.Errors](err); ok {
		for _, one := range several {
			all = all.With(s.conditionsOf(generation, one)...)
		}
		return all
	}

	gen := s.generations[generation]
	switch _, inQuery := errors.AsType[*source.QueryError](err); {
	case !inQuery:
	case gen != nil && gen.def.Query != s.cfg.Definition.Query: // the user has already corrected it
		err = condition.Mark(condition.PreviousQueryFails, condition.Blocks, &kafkasync.Fault{
			Kind: faultkind.AwaitsReindex,
			What: "the previous query fails, so the documents are stale until the reindex with the new query is complete",
			Fix:  record.FixReindexing,
		})
	default:
		err = condition.Mark(condition.QueryFails, condition.Blocks, err)
	}
	return condition.Of(generation, err)
}

// consumerConditions skips the errors that the leader or checkQuery reports in more detail.
func (gen *generation) consumerConditions(err error) condition.Set {
	if errors.Is(err, target.ErrDataLost) || errors.Is(err, errNotAnalyzed) {
		return nil
	}
	return gen.store.conditionsOf(gen.name, err)
}

// warnings returns the conditions of a generation that are no task's error.
func (gen *generation) warnings() condition.Set {
	all := condition.Warnings(condition.ReplicaFails, gen.name, gen.loader.ReplicaWarnings()...)
	all = all.With(condition.Warnings(condition.EmbeddingCost, gen.name, gen.vectors.costWarnings()...)...)

	if check := gen.mapping.Load(); check != nil {
		all = all.With(condition.Warnings(condition.TargetWarning, gen.name, check.warnings...)...)
	}
	if conflict := gen.aliasConflict.Load(); conflict != nil {
		all = all.With(conflict.Condition(gen.name))
	}
	return all
}

func fitConditions(fit target.Fit) (all condition.Set) {
	if fit.Mismatch != nil {
		all = condition.Of("", condition.Mark(condition.Mismatch, condition.Stale, fit.Mismatch))
	}
	if fit.Hazard != nil {
		all = all.With(condition.Warnings(condition.TargetWarning, "", *fit.Hazard)...)
	}
	return all
}

// oldIndexCondition is only a warning, because no document waits for the cleanup.
func oldIndexCondition(err error) condition.Condition {
	text := condition.Describe(err)
	text.Risk = "the old index takes disk space; searches use the new index"
	text.Fix = cmp.Or(text.Fix, "wait: the store keeps trying")

	return condition.Condition{Kind: condition.OldIndex, Effect: condition.Warns, Text: text}
}
