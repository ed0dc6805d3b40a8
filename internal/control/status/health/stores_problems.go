package health

import (
	"cmp"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// StoreProblems returns what 'store list' shows: the problems of the stores, merged by cause, and
// those of the tables that they read.
func StoreProblems(s *api.Status) []Problem {
	all := allStoreProblems(s)
	for i := range s.Conditions {
		if c := &s.Conditions[i]; len(c.Stores) > 0 {
			all = append(all, problemOfPart(s, c))
		}
	}

	AddSince(all, s)
	return mergeByCause(all)
}

func allStoreProblems(s *api.Status) (found []Problem) {
	for i := range s.Stores {
		found = append(found, SingleStoreProblems(&s.Stores[i])...)
	}

	found = moveToFront(found, func(p Problem) bool { return p.Urgent })
	if many := api.TooManyStoresWarning(len(s.Stores)); many != nil {
		found = append(found, Problem{
			What: "The cluster has too many stores", Detail: many.What, Risk: many.Risk, Fix: many.Fix,
			IDs: []string{"cluster/all/many-stores"},
		})
	}
	return found
}

// SingleStoreProblems returns a problem for each condition of a store, in their order.
func SingleStoreProblems(s *api.Store) (found []Problem) {
	for i := range s.Conditions {
		found = append(found, ProblemOf(s, &s.Conditions[i]))
	}

	// Urgent problems move to the front, and those before them must stay before them.
	for i := len(found) - 1; i > 0; i-- {
		stays := s.Conditions[i].Effect != condition.Warns
		found[i-1].Urgent = found[i-1].Urgent || found[i].Urgent && stays
	}
	return found
}

// ProblemOf returns a store's condition as it is shown.
func ProblemOf(s *api.Store, c *condition.Condition) Problem {
	if s.Name == "" {
		p := problemFromText(&c.Text, "the stores")
		p.What = "No store is running: " + p.What
		p.IDs = []string{"cluster/all/stores"}
		return p
	}

	p := problemFromText(&c.Text, "store "+s.Name)
	p.AfterStore = c.AfterName()

	if c.Stops() {
		p.AfterStore = " is waiting: " + c.Headline()
		p.Fix = cmp.Or(p.Fix, diagnosis.FixWait)
		p.Listed = StoreID(s.Name, aspectOfState(s.Shown()))
		p = p.blocking(s)
	} else if c.IsAboutItself() {
		p.cause = sharedCause(s, c)
	}

	p.What = api.StoreSubject(s.Name) + p.AfterStore
	p.IDs = []string{StoreID(s.Name, c.ID())}
	p.Since = c.Since
	p.Urgent = p.Urgent || c.Kind == condition.Damage
	p.Buttons = buttonsFor(s, c)
	p.ofPipeline = c.Kind == condition.PipelineWaits || c.Kind == condition.PipelineStopped
	return p
}

// sharedCause returns the cause of a condition that is about "it", the store. That is "" unless the
// store's pipeline causes the condition for all of its stores.
func sharedCause(s *api.Store, c *condition.Condition) string {
	switch {
	case c.Kind == condition.Throttled:
		return c.Detail
	case c.Kind == condition.Lag && (s.StaleStage == api.StageLog || s.StaleStage == api.StageKafka):
		return sharedStageCause(s.Pipeline, s.StaleStage)
	}
	return ""
}

// buttonsFor returns the commands of a condition's fix that the status page can send.
func buttonsFor(s *api.Store, c *condition.Condition) []StatusPageButton {
	button := func(label, effect string, o api.ManageStore) []StatusPageButton {
		o.Store = s.Name
		return []StatusPageButton{storeButton(label, effect, o)}
	}

	switch {
	case c.Kind == condition.Paused:
		return PauseButtons(s)
	case s.PausedSince != nil: // the pause blocks the other commands
		return nil
	case c.Kind == condition.Rejected && c.Effect != condition.Warns: // otherwise the retry is running
		return button("Retry", "The rejected documents will be reloaded from the database and written again.", api.ManageStore{Do: "retry"})
	case c.Loss.Deletes > 0:
		if withheld, asks := s.WithheldBy(c); asks {
			return DeletesButtons(&withheld)
		}
	case c.Kind == condition.Differs && (!s.Verification.IsRunning() || !s.Verification.Repair):
		const effect = "The store is compared with its query again. Wrong documents are rewritten, and extra documents are deleted."
		return button("Repair", effect, api.ManageStore{Do: "verify", Repair: true})
	}
	return nil
}
