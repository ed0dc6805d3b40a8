package events

import (
	"cmp"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// problemsOf returns a fact for each ID of each problem.
func problemsOf(status *api.Status, now time.Time) (all []fact) {
	known := map[string]bool{}
	add := func(f fact) {
		if !known[f.key] {
			known[f.key] = true
			all = append(all, f)
		}
	}

	public := health.ProblemsByID(status.WithTexts((*condition.Condition).ForVisitor))
	for _, p := range health.UnmergedProblems(status.WithTexts((*condition.Condition).WithoutRowData)) {
		for _, id := range p.IDs {
			f := newProblem(id, &p, new(public[id]))
			if p.Since.Before(now) { // a timeout or an idle consumer is older than its first report
				f.event.Time = asStored(p.Since)
			}

			// The conditions that stop a store have the events, and share one ID with its own
			// start.
			if p.Listed != "" && p.Listed != id {
				f.listed = p.Listed
				add(fact{key: p.Listed, event: f.event, silent: true})
			}
			add(f)
		}
	}
	return all
}

func newProblem(id string, p, forVisitors *health.Problem) fact {
	pipeline, store := health.SubjectOf(id)
	e := api.Event{Kind: api.EventProblem, Pipeline: pipeline, Store: store, Text: tidy(p.What), Detail: tidy(p.Detail)}
	e.AfterStore = tidy(p.AfterStore)
	e.ForVisitors = tidy(cmp.Or(forVisitors.AfterStore, forVisitors.What))

	f := newFact(id, e).endingWith(api.EventResolved, api.ResolvedPrefix+e.Text)
	f.end.AfterStore = e.AfterStore
	f.end.ForVisitors = e.ForVisitors
	if e.AfterStore == "" {
		f.end.ForVisitors = api.ResolvedPrefix + e.ForVisitors
	}
	return f
}

// damageOf returns a silent fact for each store's last damage. For damage that the journal does not
// know yet it also returns the problem, which may have been repaired between two statuses.
func damageOf(stores []api.Store, known *journal) (all []fact) {
	for i := range stores {
		s := &stores[i]
		if s.DamagedAt.IsZero() {
			continue
		}

		key := fmt.Sprint("damaged/", s.Name, "/", s.DamagedAt.UnixMilli())
		all = append(all, fact{key: key, silent: true})

		if _, seen := known.Open[key]; !seen {
			c := condition.Condition{Kind: condition.Damage, Effect: condition.Warns, Text: diagnosis.DamageText()}
			p := health.ProblemOf(s, &c)
			problem := newProblem(p.IDs[0], &p, &p)
			problem.event.Time = s.DamagedAt
			all = append(all, problem)
		}
	}
	return all
}
