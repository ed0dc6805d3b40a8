// Package condition describes what is wrong with a store, a pipeline, a node, a delay or a
// consumer. Each can have several conditions, so that no trouble hides another. A store's processes
// report theirs, package diagnosis adds those that only the leader sees, and the status, the events
// and all commands read the result.
//
// kinds.go and kinds_cluster.go list the kinds, and errors.go turns an error into conditions.
// text.go keeps row data apart from kafkasync's own words, and visitor.go says which of those need
// no token. summary.go derives a store's error and warnings.
package condition

import (
	"cmp"
	"net/url"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// Condition is one kind of trouble. Its JSON is a public contract.
type Condition struct {
	Kind Kind `json:"kind"`
	// Subject tells several conditions of one kind apart, and may be "". It is part of the ID, so
	// it must hold no row data, and must not change while the condition lasts.
	Subject string `json:"subject,omitempty"`
	Effect  Effect `json:"effect"`

	Generation string   `json:"fill,omitempty"`    // "": the whole store
	Next       bool     `json:"next,omitempty"`    // Generation is still loading; the leader sets it
	Tenants    []string `json:"tenants,omitempty"` // nil: all
	Loss       Loss     `json:"loss,omitzero"`     // what the delete guard withholds

	Text

	// Since is set by the journal of events. A process sets it only for a TimeoutError.
	Since time.Time `json:"since,omitzero"`
}

// Loss is the size of a mass delete.
type Loss struct {
	Deletes int64 `json:"deletes"`
	Of      int64 `json:"of"` // the documents before the deletes; -1 if unknown
}

// LossOf returns the loss that leaves only some of the documents that a store had.
func LossOf(had, left int64) Loss { return Loss{Deletes: had - left, Of: had} }

// Effect is what a condition does to a store, and likewise to the work of another part.
type Effect string

// The effects.
const (
	// Warns: the store keeps its documents current, or catches up by itself.
	Warns Effect = "warns"
	// Stale: the store works, but leaves some documents stale or missing. 'store wait' names the
	// condition, and fails with --strict.
	Stale Effect = "stale"
	// Blocks: some work of the store cannot continue.
	Blocks Effect = "blocks"
	// NeedsApproval: the store withholds an action until an operator approves it.
	NeedsApproval Effect = "needs_approval"
)

// ID identifies the condition within its store, whatever its wording, generation and tenants.
func (c *Condition) ID() string {
	if c.Subject == "" {
		return string(c.Kind)
	}
	return string(c.Kind) + "-" + url.PathEscape(c.Subject)
}

// IsOfTenants reports whether the condition is that some tenants are not updated.
func (c *Condition) IsOfTenants() bool {
	return c.Kind == FailingTenants || c.Kind == UncapturedTenants
}

// Set holds the conditions of a store.
type Set []Condition

// With returns the set with further conditions, except those whose cause it already has. An outage
// is then one condition, however many tasks, generations and processes fail.
func (s Set) With(more ...Condition) Set {
	for _, c := range more {
		repeats := func(known Condition) bool {
			return known.ID() == c.ID() && known.Cause() == c.Cause() && slices.Equal(known.Tenants, c.Tenants)
		}

		if at := slices.IndexFunc(s, repeats); at < 0 {
			s = append(s, c)
		} else if since := timex.EarlierKnown(s[at].Since, c.Since); !since.Equal(s[at].Since) {
			s = slices.Clone(s)
			s[at].Since = since
		}
	}
	return s
}

// Sort puts first what searches see: a pause, the conditions of the live generation and of the
// whole store, and then those of the next generation. Mere warnings come last, in the same order.
func (s Set) Sort() {
	lateIf := func(late bool) int {
		if late {
			return 1
		}
		return 0
	}

	slices.SortStableFunc(s, func(a, b Condition) int {
		return cmp.Or(
			lateIf(a.Kind != Paused)-lateIf(b.Kind != Paused),
			lateIf(a.Effect == Warns)-lateIf(b.Effect == Warns),
			lateIf(a.Next)-lateIf(b.Next),
			lateIf(a.Effect != Blocks)-lateIf(b.Effect != Blocks),
		)
	})
}

// First returns the first condition that matches, or nil.
func (s Set) First(matches func(*Condition) bool) *Condition {
	for i := range s {
		if matches(&s[i]) {
			return &s[i]
		}
	}
	return nil
}

// OfKind returns the first condition of a kind, or nil.
func (s Set) OfKind(kind Kind) *Condition {
	return s.First(func(c *Condition) bool { return c.Kind == kind })
}
