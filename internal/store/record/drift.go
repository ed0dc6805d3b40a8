package record

import (
	"cmp"
	"time"
)

// Drift describes the unexplained stale documents that background passes have found in a
// generation. A stale document is unexplained if it is not due to a change in flight, a DDL
// statement, or changes that the pipeline is known to have missed.
type Drift struct {
	Documents int64     `json:"documents"` // since the generation began
	Found     time.Time `json:"found"`
	Repaired  time.Time `json:"repaired,omitzero"` // when a repair last succeeded

	// The fields below describe the last pass that found such documents.

	// Unrepaired counts the documents that still differed after the repair.
	Unrepaired int64    `json:"unrepaired,omitempty"`
	Examples   []string `json:"examples,omitempty"` // some IDs
	Fields     []string `json:"fields,omitempty"`   // in which the examples differed
}

const (
	// DriftRecoveryPeriod is how long a store must have no unexplained stale documents (drift)
	// before incremental updates are trusted again, and reconciliation slows down.
	DriftRecoveryPeriod = time.Hour
	// The pause between two background passes grows from the minimum to the maximum while they find
	// no stale documents.
	minBackgroundPause, maxBackgroundPause = time.Minute, 10 * time.Minute
)

// DriftedRecently reports whether unexplained stale documents (drift) were found recently.
func (gen *Generation) DriftedRecently(now time.Time) bool {
	return !gen.hasRecoveredFromDrift(gen.Drift.Found, now)
}

// RepairedStaleDocsRecently reports whether unexplained stale documents (drift) were repaired
// recently. If so, the store is reconciled more often, at the rate that its reconcile_share setting
// allows. Only a successful repair counts, because reconciling more often would not help a document
// that stays stale after its repair.
func (gen *Generation) RepairedStaleDocsRecently(now time.Time) bool {
	return !gen.hasRecoveredFromDrift(gen.Drift.Repaired, now)
}

// hasRecoveredFromDrift reports whether the generation counts as healthy again after stale
// documents were seen at driftAt: DriftRecoveryPeriod has passed, and a pass that began later has
// completed.
func (gen *Generation) hasRecoveredFromDrift(driftAt, now time.Time) bool {
	return driftAt.IsZero() || now.Sub(driftAt) >= DriftRecoveryPeriod && gen.Passes.Last != nil && gen.Passes.Last.Began.After(driftAt)
}

// IsBackgroundPassDue reports whether a background reconciliation of the live generation should
// start.
func (r *Record) IsBackgroundPassDue(now time.Time) bool {
	gen := r.Live
	if r.Next != nil || gen.Resending || gen.Definition.Queue {
		return false
	}

	ended := gen.LoadStartTime()
	if last := gen.Passes.Last; last != nil {
		ended = last.Ended
	}

	if gen.RepairedStaleDocsRecently(now) {
		return now.Sub(ended) >= MinPassPause
	}

	clean := ended.Sub(cmp.Or(gen.Drift.Found, gen.LoadStartTime()))
	return now.Sub(ended) >= min(max(clean/4, minBackgroundPause), maxBackgroundPause)
}
