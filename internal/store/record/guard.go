package record

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

// MinDocsForDeleteGuard is the number of documents from which the delete guard applies. That
// limit requires an operator's approval to delete more than half of a store's documents. A smaller
// table can halve in ordinary use. For a reindex, the limit applies to stores of any size.
const MinDocsForDeleteGuard = 100

// AliasConflict says that another index holds an alias that the live generation should have.
type AliasConflict struct {
	Fault kafkasync.Fault `json:"fault"`
	// Effect says what 'store adopt' would do, and to which indexes: "takes the alias ...".
	Effect string `json:"effect"`
	// Displaced is set for the store's own alias, and not for a further one from its settings.
	Displaced bool `json:"displaced,omitempty"`
}

// Condition returns the conflict as a condition of a generation.
func (c *AliasConflict) Condition(generation string) condition.Condition {
	found := condition.Warnings(condition.FurtherAliasTaken, generation, c.Fault)[0]
	if c.Displaced {
		found.Kind = condition.AliasTaken
		found.Effect = condition.NeedsApproval
	}
	return found
}

// NewDeleteGuardError returns the error for a mass delete that awaits an operator's approval.
// cause begins the message, such as "the query returns only 3 documents".
func NewDeleteGuardError(kind condition.Kind, loss condition.Loss, cause string, tenants ...string) error {
	part := "more than half of the store"
	if len(tenants) > 0 {
		part = "more than nine tenths of " + human.DescribeTenants(tenants)
	}

	return &condition.Error{Kind: kind, Effect: condition.NeedsApproval, Tenants: tenants, Loss: loss, Err: new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  cause + ", which would delete " + part + "; the documents are not deleted yet",
		Risk:  "applications still find the documents that the query no longer returns",
	}).WithFix("check whether rows were deleted or the query was changed by mistake\n" +
		"only if the documents should be deleted: " + step.Command(source.DeletesCommand))}
}

// FewestLeftToTenant returns how many documents a pass must leave to a tenant, unless an operator
// approves. That is only a tenth, because one user may own most of a small tenant's rows.
func FewestLeftToTenant(had int64) int64 {
	if had < MinDocsForDeleteGuard {
		return 0
	}
	return (had + 9) / 10
}

// DeleteGuard enforces the delete guard over a 24-hour window. Reconciliation and the weekly
// repair delete a few documents at a time, so their deletes must be added up.
type DeleteGuard struct {
	Since   time.Time `json:"since,omitzero"`    // the start of the 24-hour window
	Peak    int64     `json:"peak,omitempty"`    // the highest number of documents since then
	Deleted int64     `json:"deleted,omitempty"` // by passes since then
}

// AllowsDeleting reports whether n more documents may be deleted. The parameter remaining is how
// many documents the target would then have.
//
// It returns false only if two conditions hold: the deletes of the current 24 hours exceed half of
// the highest document count in that time (g.Peak), and fewer than half of that count would remain.
// Either condition alone can be normal. A store of the last hour's orders deletes many times its
// size in a day, and an application may delete most of a table.
func (g *DeleteGuard) AllowsDeleting(n, remaining int64) bool {
	return !HoldDeletes.Withholds(g.Peak, max(g.Peak-g.Deleted-n, remaining))
}

// CurrentDeleteGuard returns the delete guard's counters for a new scan of a target that now has
// the given number of documents. The counters restart after 24 hours, unless deletes are awaiting
// approval.
func (p *Passes) CurrentDeleteGuard(now time.Time, documents int64) DeleteGuard {
	g := p.Guard
	if now.Sub(g.Since) >= 24*time.Hour && p.DeletesAwaitingApproval() == 0 {
		g = DeleteGuard{Since: now}
	}
	g.Peak = max(g.Peak, documents)
	return g
}

// CauseOfDeletes returns what has taken documents out of the query, as far as the record knows
// during a pass. Unless that is CauseUnknown, the application has intended it, and the delete guard
// does not apply to the documents whose rows exist. After CauseRoutineGap, it applies to none.
//
// The result holds only for loads that ended before the store last caught up.
func (r *Record) CauseOfDeletes(pass *Pass) source.PassCause {
	gen := r.Live
	if gen.Phase() != Following || r.Next != nil || gen.Passes.DeletesAwaitingApproval() > 0 || !gen.seesAllChanges() {
		return source.CauseUnknown
	}

	cause := pass.Cause
	if next := gen.Passes.Requested; next != nil {
		cause = cause.Merge(next.Cause)
	}

	switch {
	case cause != source.CauseCheck:
		return cause
	case gen.Passes.Regular != "": // the clock, or the cascade of a logged change
		return source.CauseLoggedRows
	}
	return source.CauseUnknown
}

// seesAllChanges reports whether only the clock, or a change that the pipeline has seen, can have
// changed the query's result.
func (gen *Generation) seesAllChanges() bool {
	if gen.Trace == nil || gen.Uncaptured || gen.HasUnhandledSchemaChange() || !gen.Trace.IsVolatileOnlyByClockOrCascade() {
		return false
	}
	return gen.Passes.Regular == "" || slices.Contains(gen.Trace.Volatile, gen.Passes.Regular)
}

// CauseOfHold returns the change after which deletes were first withheld; "" if it is unknown. Each
// repeat of that pass inherits it as its reason.
func (p *Passes) CauseOfHold() string {
	for _, pass := range p.recentPasses() {
		switch {
		case pass == nil || pass.Held == 0:
		case p.namesChange(&pass.Request):
			return pass.Reason()
		case pass.Kind == PassForHold: // a later request has nothing to do with the hold
			return ""
		case p.Requested != nil && p.namesChange(p.Requested): // the change came during the pass
			return p.Requested.Reason()
		}
	}
	return ""
}

// namesChange reports whether the reason for a pass can explain its deletes.
func (p *Passes) namesChange(r *Request) bool {
	if r.Kind == PassForChange {
		return r.Why != "" && !p.isRegular(r)
	}
	return r.Kind == PassForOldCopies || r.Kind == PassForLostMessages
}

// resetDeleteGuard restarts the 24-hour count for the delete guard, and
// forgets the deletes that the limit has blocked.
func (p *Passes) resetDeleteGuard(now time.Time) {
	p.Guard = DeleteGuard{Since: now}
	for _, one := range []*Pass{p.Last, p.Partial, p.Suspended, p.Current} {
		if one != nil {
			one.Held = 0
		}
	}
}
