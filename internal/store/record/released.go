package record

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

// The first release that has a feature, by its minor version: 9 is v0.9.0. Compare these with
// Report.Release for a store process, and with Answer.Release for a leader.
const (
	// TracesSince finds the tables that a query reads.
	TracesSince = 4
	// BackgroundSince has background passes, Answer.Analyze and Answer.Hurry.
	BackgroundSince = 5
	// PausesSince has pauses, Answer.Explain and Progress.Backfilled.
	PausesSince = 6
	// TenantsSince has tenants, and passes over only some documents.
	TenantsSince = 9
	// SpotChecksSince has samples and damage.
	SpotChecksSince = 9
	// OffsetsSince has Progress.Done.
	OffsetsSince = 9
	// WholeTracesSince stores all fields of a trace: see ReleasedTrace.
	WholeTracesSince = 10
)

// Release returns the release of the process, rounded down to one that the leader tells apart. No
// release sends its version, so the fields that it always sets stand for it. The result is 0 before
// TracesSince, and for a process that could not set the store up, which sets none of those fields.
func (r *Report) Release() int {
	switch {
	case r.Paused != nil && r.KnowsTenants:
		return TenantsSince
	case r.Paused != nil:
		return PausesSince
	case r.Analyzed != nil:
		return BackgroundSince
	case r.Derives:
		return TracesSince
	}
	return 0
}

// Release is like Report.Release, for the leader. It is 0 before the leader's first answer.
func (a *Answer) Release() int {
	switch {
	case a.KeepsTrace:
		return WholeTracesSince
	case a.SpotChecks:
		return SpotChecksSince
	case a.Background:
		return BackgroundSince
	}
	return 0
}

// Released is how processes and leaders of earlier releases exchange a store's trouble. They know
// one error, and a list of warnings.
type Released struct {
	LastError *kafkasync.Fault  `json:"trouble,omitempty"`
	Warnings  []kafkasync.Fault `json:"warnings,omitempty"`
	Mismatch  *kafkasync.Fault  `json:"mismatch,omitempty"`

	Held    bool `json:"held,omitempty"`    // LastError asks for an operator's approval
	Shrinks bool `json:"shrinks,omitempty"` // that approval is for the changed query
	Foreign bool `json:"foreign,omitempty"` // LastError says that the target has another owner
}

// SetConditions sets a report's conditions, and derives what an earlier release reads instead.
func (r *Report) SetConditions(all condition.Set) {
	r.Conditions = append(condition.Set{}, all...)
	r.Released = Released{Shrinks: all.OfKind(condition.HeldQuery) != nil}

	// Such a leader adds Reach.HandedOver to the warnings itself.
	handedOver := func(c condition.Condition) bool { return c.Kind == condition.HandedOver }
	r.Warnings = slicesx.WithoutFunc(all, handedOver).ReleasedWarnings()

	if c := all.OfKind(condition.Mismatch); c != nil {
		r.Mismatch = c.Fault()
	}

	// The one error is that which needs an operator, because only then can it be approved.
	asks := all.First(func(c *condition.Condition) bool {
		return c.Effect == condition.NeedsApproval && c.Kind != condition.AliasTaken
	})
	if c := cmp.Or(asks, all.Stopper()); c != nil {
		r.LastError = c.Fault()
		r.Foreign = c.Kind == condition.ForeignTarget
		r.Held = asks != nil && !r.Foreign
	}
}

// Upgrade gives conditions to the report of a process that knows none.
func (r *Report) Upgrade() {
	if r.Conditions != nil {
		return
	}

	r.Conditions = condition.Set{}
	add := func(kind condition.Kind, effect condition.Effect, f *kafkasync.Fault) {
		if f != nil {
			r.Conditions = r.Conditions.With(condition.FromReleased(kind, effect, f))
		}
	}

	// These have fields of their own, and are repeated as the error or among the warnings.
	add(condition.Mismatch, condition.Stale, r.Mismatch)
	for _, p := range r.Generations {
		if p.Alias != nil {
			r.Conditions = r.Conditions.With(p.Alias.Condition(""))
		}
	}

	typed := r.Conditions
	isNew := func(f *kafkasync.Fault) bool {
		return f != nil && typed.First(func(c *condition.Condition) bool { return c.Fault().What == f.What }) == nil
	}

	pending := &kafkasync.Fault{What: "the changed query awaits an approval", Fix: "kafkasync store adopt"}
	switch {
	case r.Shrinks && r.Held:
		add(condition.HeldQuery, condition.NeedsApproval, r.LastError)
	case r.Held:
		add(condition.HeldSwitch, condition.NeedsApproval, r.LastError)
	case r.Foreign:
		add(condition.ForeignTarget, condition.NeedsApproval, r.LastError)
	case isNew(r.LastError):
		add(condition.Fails, condition.Blocks, r.LastError)
	}
	if r.Shrinks && !r.Held { // another error has hidden the request
		add(condition.HeldQuery, condition.NeedsApproval, pending)
	}

	for i := range r.Warnings {
		if isNew(&r.Warnings[i]) {
			add(condition.Warning, condition.Warns, &r.Warnings[i])
		}
	}
	add(condition.HandedOver, condition.Warns, r.Reach.HandedOver)
}

// ReleasedTrace returns what a leader of v0.9.0 stores of a trace.
func ReleasedTrace(whole *source.Trace) *source.Trace {
	t := *whole
	t.UsedIdentity = ""
	t.Revision = ""
	t.Views = nil
	t.Functions = nil
	t.Groups = nil
	t.VolatileIn = nil

	t.Tables = slices.Clone(t.Tables)
	for i := range t.Tables {
		d := &t.Tables[i]
		d.Used = nil
		d.Cascades = nil
		d.IgnoresCascades = false

		d.Lookups = slices.Clone(d.Lookups)
		for j := range d.Lookups {
			d.Lookups[j].ShortSQL = ""
		}
	}
	return &t
}
