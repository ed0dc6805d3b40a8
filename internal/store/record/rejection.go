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
}

// MaxListedRejections is how many rejected documents are listed for a generation. If more are
// rejected, the cause is the query or the mapping rather than individual rows.
const MaxListedRejections = 100

// Rejections returns the reason for each listed rejection, by document ID.
func (gen *Generation) Rejections() map[string]string {
	reasons := make(map[string]string, len(gen.Refused))
	for _, r := range gen.Refused {
		reasons[r.ID] = r.Why
	}
	return reasons
}

// A reindex goes live without approval if at most one document in documentsPerRejection was
// rejected. Counting takes a Raft write for each batch with a rejection, so it ends at
// maxCountedRejections.
const documentsPerRejection, maxCountedRejections = 1000, 10_000

// CountsRejections reports whether the rejections that Refused has no room for must be reported
// one by one. A count must begin with the first of them.
func (gen *Generation) CountsRejections() bool {
	return !gen.MoreRefused || gen.Unlisted > 0 && gen.Unlisted <= maxCountedRejections
}

// HasManyRejections reports whether a generation with so many documents has too many rejected ones
// to blame single rows.
func (gen *Generation) HasManyRejections(documents int64) bool {
	if !gen.MoreRefused {
		return false
	}
	return !gen.CountsRejections() || (MaxListedRejections+gen.Unlisted)*documentsPerRejection > documents
}

// ForgetUnlistedRejections is for the start of work that loads all documents again.
func (gen *Generation) ForgetUnlistedRejections() { gen.MoreRefused, gen.Unlisted = false, 0 }

func (gen *Generation) updateRejectedDocuments(e *Event, now time.Time) {
	gen.Refused = slices.DeleteFunc(gen.Refused, func(r Rejection) bool { return slices.Contains(e.Accepted, r.ID) })

	// With MoreRefused, 'store retry' empties the list. A report that was sent before that must not
	// postpone the retry.
	if e.Retried || len(gen.Refused) == 0 && len(e.Refused) > 0 && !gen.MoreRefused {
		gen.Retried = now
	}

	unlisted := e.Unlisted
	for _, one := range e.Refused {
		switch at := slices.IndexFunc(gen.Refused, func(r Rejection) bool { return r.ID == one.ID }); {
		case at >= 0:
			gen.Refused[at] = one
		case len(gen.Refused) < MaxListedRejections:
			gen.Refused = append(gen.Refused, one)
		default:
			unlisted++
		}
	}

	switch {
	case e.MoreRefused && e.Unlisted == 0: // from a process that does not count
		gen.Unlisted = 0
	case gen.CountsRejections():
		gen.Unlisted += unlisted
	}
	gen.MoreRefused = gen.MoreRefused || e.MoreRefused || unlisted > 0
}
