package record

import (
	"cmp"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// HoldKind is an action that a store takes only with an operator's consent ('store adopt'). Its
// value names the action for the operator.
type HoldKind string

// The kinds of holds, in the order in which they are approved.
const (
	HoldOwner   HoldKind = "the takeover of another owner's target"
	HoldQuery   HoldKind = "the changed query"
	HoldDeletes HoldKind = "the deletes of a reconciliation pass"
	HoldResend  HoldKind = "the deletes after a restart of the embedded broker"
	HoldAlias   HoldKind = "the move of an alias"
	HoldSweep   HoldKind = "the deletes at the end of the reindex"
	HoldSwitch  HoldKind = "the switch to the new index"
)

// Withholds reports whether the action needs consent because it would leave a store with less than
// half of the documents that it had. This is the delete guard.
func (k HoldKind) Withholds(had, left int64) bool {
	if (k == HoldDeletes || k == HoldResend) && had < MinDocsForDeleteGuard {
		return false
	}
	return 2*left < had
}

// Hold is an action that an operator can approve now.
type Hold struct {
	Kind HoldKind
	// Subject is what the consent is limited to: the Definition.Hash for HoldQuery, the
	// AliasConflict.Effect for HoldAlias, and otherwise the name of a generation.
	Subject string
	// MaxDeletes limits the consent to HoldDeletes; 0: no limit.
	MaxDeletes int64
}

// Holds returns what 'store adopt' can approve; one call approves the first. Each hold answers one
// of the store's conditions, but HoldResend and HoldSwitch can also be approved in advance. reports
// says what a consent is limited to.
func (r *Record) Holds(conditions condition.Set, reports Reports) (holds []Hold) {
	live, next := r.Live, r.Next
	asks := func(kinds ...condition.Kind) bool {
		return conditions.First(func(c *condition.Condition) bool {
			return c.Effect == condition.NeedsApproval && slices.Contains(kinds, c.Kind)
		}) != nil
	}

	if next != nil && asks(condition.ForeignTarget) {
		holds = append(holds, Hold{Kind: HoldOwner, Subject: next.Name})
	}

	hasQuery := func(r Report) bool { return r.Conditions.OfKind(condition.HeldQuery) != nil }
	if at := slices.IndexFunc(reports, hasQuery); at >= 0 && asks(condition.HeldQuery) {
		holds = append(holds, Hold{Kind: HoldQuery, Subject: reports[at].Definition.Hash})
	}

	blocked := asks(condition.HeldSweep, condition.HeldSwitch)
	if live != nil && !blocked && asks(condition.HeldDeletes) {
		holds = append(holds, Hold{Kind: HoldDeletes, Subject: live.Name})
	}
	if live != nil && live.Resending && (next == nil || blocked && !live.Adopt && live.Stage == Backfilling) {
		holds = append(holds, Hold{Kind: HoldResend, Subject: live.Name})
	}

	switch conflict := r.AliasConflict(reports); {
	case conflict != nil:
		holds = append(holds, Hold{Kind: HoldAlias, Subject: conflict.Effect})
	case next == nil:
	case !next.Definition.InPlace:
		holds = append(holds, Hold{Kind: HoldSwitch, Subject: next.Name})
	case blocked:
		holds = append(holds, Hold{Kind: HoldSweep, Subject: next.Name})
	}
	return holds
}

// HasApproved reports whether the record has the consent that a condition asks for. A process keeps
// reporting the condition until it has seen the consent.
func (r *Record) HasApproved(c *condition.Condition, reporter *Report) bool {
	gen := cmp.Or(r.Generation(c.Generation), r.NewestGeneration(), &Generation{})

	switch c.Kind {
	case condition.HeldQuery:
		return r.Adopted == reporter.Definition.Hash
	case condition.HeldSwitch, condition.HeldSweep:
		return gen.Adopt
	case condition.AliasTaken:
		return r.Live != nil && r.Live.AdoptAlias != ""
	default:
		return false
	}
}

// Approve records an operator's consent. That for HoldOwner is kept outside the record.
func (r *Record) Approve(h Hold, now time.Time) {
	switch h.Kind {
	case HoldOwner:
	case HoldQuery:
		r.Adopted = h.Subject
	case HoldDeletes:
		if p := &r.Live.Passes; p.Last != nil && p.Last.Backfill != 0 { // a write-only target
			r.Rows = p.Last.Checked
			p.resetDeleteGuard(now)
		} else {
			// It repairs the generation, and then resets the counters.
			r.StartVerification(true, now).MaxDeletes = h.MaxDeletes
		}
	case HoldAlias:
		r.Live.AdoptAlias = h.Subject
	case HoldResend, HoldSweep, HoldSwitch:
		if gen := r.Generation(h.Subject); gen != nil {
			gen.Adopt = true
		}
	}
}

// AliasConflict returns the conflict that a process reports for the live generation. It returns nil
// during a reindex, whose switch decides about the aliases.
func (r *Record) AliasConflict(live []Report) *AliasConflict {
	if r.Live == nil || r.Next != nil {
		return nil
	}
	for i := range live {
		if conflict := live[i].Generations[r.Live.Name].Alias; conflict != nil {
			return conflict
		}
	}
	return nil
}
