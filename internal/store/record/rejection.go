package record

import (
	"slices"
	"time"
)

// Rejection describes a rejected document: one that cannot be built from its row, or that the
// target does not accept.
type Rejection struct {
	ID  string `json:"id"`
	Why string `json:"why"`
	// Failing is set if the target has not refused the document, but every write of it fails.
	Failing bool `json:"failing,omitempty"`
}

// MaxListedRejections is how many rejected documents are listed for a generation. If more are
// rejected, the cause is the query or the mapping rather than individual rows.
const MaxListedRejections = 100

// Rejections returns the reason for each listed rejection, by document ID.
func (gen *Generation) Rejections() map[string]string {
	reasons := make(map[string]string, len(gen.Rejected))
	for _, r := range gen.Rejected {
		reasons[r.ID] = r.Why
	}
	return reasons
}

// A reindex goes live without approval if at most one document in documentsPerRejection was
// rejected. Counting takes a Raft write for each batch with a rejection, so it ends at
// maxCountedRejections.
const documentsPerRejection, maxCountedRejections = 1000, 10_000

// CountsRejections reports whether the rejections that Rejected has no room for must be reported
// one by one. A count must begin with the first of them.
func (gen *Generation) CountsRejections() bool {
	return !gen.MoreRejected || gen.Unlisted > 0 && gen.Unlisted <= maxCountedRejections
}

// HasManyRejections reports whether a generation with so many documents has too many rejected ones
// to blame single rows.
func (gen *Generation) HasManyRejections(documents int64) bool {
	if !gen.MoreRejected {
		return false
	}
	return !gen.CountsRejections() || (MaxListedRejections+gen.Unlisted)*documentsPerRejection > documents
}

// ForgetUnlistedRejections is for the start of work that loads all documents again.
func (gen *Generation) ForgetUnlistedRejections() { gen.MoreRejected, gen.Unlisted = false, 0 }

// IsRetryingAllRows reports whether the work that loads all documents again, because too many were
// rejected to be listed, is due or running. Those documents are stale until it has reached them.
func (gen *Generation) IsRetryingAllRows() bool {
	p := &gen.Passes
	isDue := gen.MoreRejected && len(gen.Rejected) == 0

	return isDue || gen.Retrying ||
		p.Requested != nil && p.Requested.Kind == PassForRejections ||
		p.Current != nil && p.Current.Kind == PassForRejections
}

func (gen *Generation) updateRejectedDocuments(e *Event, now time.Time) {
	gen.Rejected = slices.DeleteFunc(gen.Rejected, func(r Rejection) bool { return slices.Contains(e.Accepted, r.ID) })

	// With MoreRejected, 'store retry' empties the list. A report that was sent before that must
	// not postpone the retry.
	if e.Retried || len(gen.Rejected) == 0 && len(e.Rejected) > 0 && !gen.MoreRejected {
		gen.Retried = now
	}

	unlisted := e.Unlisted
	for _, one := range e.Rejected {
		switch at := slices.IndexFunc(gen.Rejected, func(r Rejection) bool { return r.ID == one.ID }); {
		case at >= 0:
			gen.Rejected[at] = one
		case len(gen.Rejected) < MaxListedRejections:
			gen.Rejected = append(gen.Rejected, one)
		default:
			unlisted++
		}
	}

	switch {
	case e.MoreRejected && e.Unlisted == 0: // these were not counted
		gen.Unlisted = 0
	case gen.CountsRejections():
		gen.Unlisted += unlisted
	}
	gen.MoreRejected = gen.MoreRejected || e.MoreRejected || unlisted > 0
}
