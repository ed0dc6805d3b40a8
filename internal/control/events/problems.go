package events

import (
	"fmt"
	"slices"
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

	for _, p := range health.UnmergedProblems(withoutRowData(*status), now) {
		for _, id := range p.IDs {
			f := newProblem(id, &p)
			if p.Listed != "" && p.Since.Before(now) { // a timeout is older than its first report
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

func newProblem(id string, p *health.Problem) fact {
	pipeline, store := health.SubjectOf(id)
	e := api.Event{Kind: api.EventProblem, Pipeline: pipeline, Store: store, Text: tidy(p.What), Detail: tidy(p.Detail)}

	return newFact(id, e).endingWith(api.EventResolved, "Resolved: "+e.Text)
}

// withoutRowData returns a status whose problems an event may keep.
func withoutRowData(status api.Status) *api.Status {
	status.Stores = edited(status.Stores, func(s *api.Store) { s.Conditions = s.Conditions.WithoutRowData() })
	status.Cluster.Nodes = edited(status.Cluster.Nodes, func(n *api.Node) { n.LastError = n.WithoutRowData() })
	status.Delays = edited(status.Delays, func(d *api.Delay) { d.LastError = d.WithoutRowData() })
	status.Backfills = edited(status.Backfills, func(b *api.Backfill) { b.LastError = b.WithoutRowData() })

	status.Pipelines = edited(status.Pipelines, func(p *api.Pipeline) {
		p.LastError = p.WithoutRowData()
		p.Uncaptured = edited(p.Uncaptured, func(u *api.UncapturedTable) {
			public := api.LastError{Error: u.Why, Fault: u.Fault}.WithoutRowData()
			u.Why, u.Fault = public.Error, public.Fault
		})
	})
	return &status
}

func edited[T any](all []T, edit func(*T)) []T {
	all = slices.Clone(all)
	for i := range all {
		edit(&all[i])
	}
	return all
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
			problem := newProblem(p.IDs[0], &p)
			problem.event.Time = s.DamagedAt
			all = append(all, problem)
		}
	}
	return all
}
