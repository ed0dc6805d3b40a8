package events

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

// A status either shows a problem, shows that it has gone, or cannot tell. The first two are stored
// at once, and the third changes nothing. So no time depends on which node leads, or since when.

// SettleTime is how long a problem has to stay away to have ended. A problem that comes and goes
// is therefore one problem.
const SettleTime = 30 * time.Second

// openFact is a fact that has begun, and has not ended.
type openFact struct {
	Since time.Time  `json:"since"`
	End   *api.Event `json:"end,omitempty"` // see fact.end
	// Gone is when the fact was first missing; zero while it lasts.
	Gone time.Time `json:"gone,omitzero"`

	// Lingers is set for a silent fact that ends as a problem does.
	Lingers bool `json:"lingers,omitempty"`

	seen bool // by this leader
}

func (f *openFact) isProblem() bool {
	return f.Lingers || f.End != nil && f.End.Kind == api.EventResolved
}

// begin adds an event for each fact that is new, and reports whether there was one.
func (j *journal) begin(current []fact, now time.Time) (found bool) {
	for i := range current {
		f := &current[i]

		open, known := j.Open[f.key]
		if !known && len(j.Open) >= maxOpen {
			continue
		}

		if !known {
			open = j.open(f, now)
			found = true
		}

		j.changed = j.changed || !open.Gone.IsZero()
		open.Gone = time.Time{}
		open.Lingers = f.silent && f.event.Kind == api.EventProblem
		open.seen = true
		j.Open[f.key] = open
	}
	return found
}

// open returns the state of a fact that has no key in the journal, and adds its event.
func (j *journal) open(f *fact, now time.Time) openFact {
	j.changed = true
	f.event.Time = cmp.Or(f.event.Time, now)
	if !f.silent {
		j.addOrMerge(entry{f.event, f.key})
	}
	return openFact{Since: f.event.Time, End: f.end}
}

// followProblems compares the open problems with the current ones, which are those of the status.
// It reports whether one has begun or gone.
func (j *journal) followProblems(status *api.Status, current []fact, now time.Time) (isNews bool) {
	j.closeSettled(now)
	present := keysOf(current)

	for key, open := range j.Open {
		if !open.isProblem() || !open.Gone.IsZero() || present[key] || isHidden(key, present) || health.IsUnchecked(status, key) {
			continue
		}

		open.Gone = now
		j.Open[key] = open
		j.changed = true
		isNews = true
	}

	return j.begin(current, now) || isNews
}

// followOthers does the same for the facts that are no problems. Those come from the Raft state, so
// they end at once. An end is dated by ends, if that has it.
func (j *journal) followOthers(current []fact, ends map[string]time.Time, now time.Time) {
	present := keysOf(current)

	for key, open := range j.Open {
		if open.isProblem() || present[key] {
			continue
		}

		open.Gone = now
		if at := ends[key]; at.After(open.Since) {
			open.Gone = at
		}
		j.Open[key] = open
	}

	j.closeSettled(now)
	j.begin(current, now)
}

func keysOf(facts []fact) map[string]bool {
	keys := make(map[string]bool, len(facts))
	for i := range facts {
		keys[facts[i].key] = true
	}
	return keys
}

func isHidden(key string, present map[string]bool) bool {
	return slices.ContainsFunc(health.HiddenBy(key), func(id string) bool { return present[id] })
}

// closeSettled closes the facts that have gone for good.
func (j *journal) closeSettled(now time.Time) {
	j.closeWhere(func(f *openFact) bool {
		return !f.Gone.IsZero() && (!f.isProblem() || now.Sub(f.Gone) >= SettleTime)
	})
}

// closeWhere replaces open facts with the events of their ends.
func (j *journal) closeWhere(hasEnded func(*openFact) bool) {
	for _, key := range slices.Sorted(maps.Keys(j.Open)) {
		open := j.Open[key]
		if !hasEnded(&open) {
			continue
		}

		delete(j.Open, key)
		j.changed = true
		if open.End != nil {
			open.End.Time = open.Gone
			j.addOrMerge(entry{*open.End, key})
		}
	}
}

// unconfirmed returns the problems of an earlier leader, about which this one knows nothing yet.
// It omits those that a current problem hides.
func (j *journal) unconfirmed(current []fact) (all []api.UnconfirmedProblem) {
	present := keysOf(current)

	for _, key := range slices.Sorted(maps.Keys(j.Open)) {
		open := j.Open[key]
		if open.seen || !open.Gone.IsZero() || open.End == nil || !open.isProblem() || isHidden(key, present) {
			continue
		}

		p := api.UnconfirmedProblem{ID: key, Since: open.Since, Text: strings.TrimPrefix(open.End.Text, api.ResolvedPrefix)}
		p.ForVisitors = strings.TrimPrefix(open.End.ForVisitors, api.ResolvedPrefix)
		if open.End.AfterStore != "" {
			p.ForVisitors = api.StoreSubject(open.End.Store) + open.End.ForVisitors
		}
		all = append(all, p)
	}
	return all
}
