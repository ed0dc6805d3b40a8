package record

import (
	"time"

	"github.com/kafkasync/kafkasync"
)

// MinGuarded is the number of documents from which deleting more than half of a store needs an
// operator's consent. A smaller table halves in ordinary use. A reindex is guarded at any size.
const MinGuarded = 100

// WouldDeleteMost is the delete guard: it reports whether a store would shrink to less than half of
// the documents that it had, which needs an operator's consent. A store that had fewer documents
// than minimum is exempt.
func WouldDeleteMost(had, left, minimum int64) bool { return had >= minimum && 2*left < had }

// HoldError is the error of a store that waits for an operator to confirm a risky action, such as a
// mass delete, with 'store adopt'.
type HoldError struct{ *kafkasync.Fault }

// Unwrap returns the Fault.
func (h HoldError) Unwrap() error { return h.Fault }

// NewDeleteGuardError returns the delete guard's error. cause is a clause: "the query returns only
// 3 documents".
func NewDeleteGuardError(store, cause string) HoldError {
	return HoldError{&kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  cause + ", which would delete more than half of the store; the documents are not deleted yet",
		Risk:  "applications still find the documents that the query no longer returns",
		Fix: "check whether rows were deleted or the query was changed by mistake\n" +
			"only if the documents should be deleted: kafkasync store adopt " + store,
	}}
}

// DeleteGuard is the delete guard's baseline for reconciliation passes and the weekly repair, which
// delete incrementally.
type DeleteGuard struct {
	Since   time.Time `json:"since,omitzero"`    // the start of the 24-hour window
	Peak    int64     `json:"peak,omitempty"`    // the highest number of documents since then
	Deleted int64     `json:"deleted,omitempty"` // by passes since then
}

// Allows reports whether n more deletes, which leave left documents, are allowed. The guard trips
// only if both the deletes and the result cross the limit: a store of the last hour's orders
// deletes many times its size in a day, and an application may delete most of a table.
func (g *DeleteGuard) Allows(n, left int64) bool {
	return !WouldDeleteMost(g.Peak, max(g.Peak-g.Deleted-n, left), MinGuarded)
}

// DeleteGuardBaselineAt returns the mass-delete guard's baseline for a scan of a target with the
// given number of documents. The 24-hour window does not expire while deletes are withheld.
func (p *Passes) DeleteGuardBaselineAt(now time.Time, documents int64) DeleteGuard {
	g := p.Guard
	if now.Sub(g.Since) >= 24*time.Hour && p.WithheldDeletes() == 0 {
		g = DeleteGuard{Since: now}
	}
	g.Peak = max(g.Peak, documents)
	return g
}

// ApproveWithheldDeletes approves the mass delete that reconciliation of the live index is
// withholding.
func (r *Record) ApproveWithheldDeletes(now time.Time) {
	if p := &r.Served.Passes; p.Last != nil && p.Last.Backfill != 0 { // its sweep is waiting
		r.Rows = p.Last.Checked
		p.resetDeleteGuard(now)
	} else {
		r.StartVerification(true, now) // the hold is lifted when the verification ends
	}
}

// resetDeleteGuard clears the withheld deletes of the passes, and starts a new baseline.
func (p *Passes) resetDeleteGuard(now time.Time) {
	p.Guard = DeleteGuard{Since: now}
	for _, one := range []*Pass{p.Last, p.Current} {
		if one != nil {
			one.Held = 0
		}
	}
}
