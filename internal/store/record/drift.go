package record

import (
	"cmp"
	"time"
)

// Drift describes the stale documents that background reconciliation has found in an index, and
// that no change in flight, DDL statement or known loss of changes (gap) explains.
type Drift struct {
	Documents int64     `json:"documents"` // since the generation began
	Found     time.Time `json:"found"`
	Repaired  time.Time `json:"repaired,omitzero"` // when a repair last succeeded

	// The fields below describe the last pass that found drift.

	// Unrepaired counts the documents that still differed after the repair.
	Unrepaired int64    `json:"unrepaired,omitempty"`
	Examples   []string `json:"examples,omitempty"` // some IDs
	Fields     []string `json:"fields,omitempty"`   // in which the examples differed
}

const (
	// DriftFor is how long a store must have no unexplained stale documents (drift) before
	// incremental updates are trusted again, and reconciliation slows down.
	DriftFor = time.Hour
	// The pause between two background passes grows from the minimum to the maximum.
	minBackgroundGap, maxBackgroundGap = time.Minute, 10 * time.Minute
)

// DriftedRecently reports whether unexplained stale documents (drift) were found recently.
func (f *Generation) DriftedRecently(now time.Time) bool {
	return !f.isDriftFreeSince(f.Drift.Found, now)
}

// RepairedDriftRecently reports whether passes run at the store's reconcile_share because of drift.
// More passes would not help against drift that survives its repair.
func (f *Generation) RepairedDriftRecently(now time.Time) bool {
	return !f.isDriftFreeSince(f.Drift.Repaired, now)
}

func (f *Generation) isDriftFreeSince(drift, now time.Time) bool {
	return drift.IsZero() || now.Sub(drift) >= DriftFor && f.Passes.Last != nil && f.Passes.Last.Began.After(drift)
}

// BackgroundPassDue reports whether a background reconciliation of the live index should start.
func (r *Record) BackgroundPassDue(now time.Time) bool {
	f := r.Served
	if r.Next != nil || f.Resending || f.Definition.Queue {
		return false
	}
	ended := f.Began()
	if last := f.Passes.Last; last != nil {
		ended = last.Ended
	}
	if f.RepairedDriftRecently(now) {
		return now.Sub(ended) >= PassGap
	}
	clean := ended.Sub(cmp.Or(f.Drift.Found, f.Began()))
	return now.Sub(ended) >= min(max(clean/4, minBackgroundGap), maxBackgroundGap)
}
