package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Reconciliation is the state of a store's reconciliation passes. A pass compares all documents
// with the query, and so applies the changes that produce no Kafka message.
type Reconciliation struct {
	Regular string `json:"regular"` // why passes repeat; "" if they run only on request
	Pending string `json:"pending"` // why a requested pass is running or due; "" if none is
	// AgeSeconds is the time since the start of the last complete pass: every older change has
	// arrived. -1 before the first pass has ended.
	AgeSeconds      float64 `json:"age_seconds"`
	DurationSeconds float64 `json:"duration_seconds"` // of that pass
	WorkSeconds     float64 `json:"work_seconds"`     // its time in the database and the target

	// The counts of the last complete pass.
	Checked       int64  `json:"checked"`
	Written       int64  `json:"written"`
	Deleted       int64  `json:"deleted"`
	Unstable      int64  `json:"unstable"` // documents that differ on every load
	UnstableField string `json:"unstable_field"`

	HeldDeletes int64 `json:"held_deletes"` // wait for an operator
}

// ReconciliationOf returns nil for an index generation that needs no reconciliation pass and
// has completed none.
func ReconciliationOf(p *record.Passes, now time.Time) *Reconciliation {
	if p.Regular == "" && p.ReasonForPendingPass() == "" && p.Last == nil {
		return nil
	}
	r := &Reconciliation{Regular: p.Regular, Pending: p.ReasonForPendingPass(), AgeSeconds: -1, HeldDeletes: p.WithheldDeletes()}
	if last := p.Last; last != nil {
		r.AgeSeconds, r.DurationSeconds = max(0, now.Sub(last.Began).Seconds()), last.Ended.Sub(last.Began).Seconds()
		r.Checked, r.Written, r.Deleted, r.WorkSeconds = last.Checked, last.Written, last.Deleted, last.Work.Seconds()
		if !last.IsBackground() { // messages keep the unstable documents of a traced store current
			r.Unstable, r.UnstableField = last.Unstable, last.UnstableField
		}
	}
	return r
}

// Drift describes stale documents that no captured change explains.
type Drift struct {
	Documents  int64   `json:"documents"`   // since the initial load or the last reindex
	AgeSeconds float64 `json:"age_seconds"` // of the last finding
	Recent     bool    `json:"recent"`      // drift was found within the last hour

	// These describe the last pass that found drift.
	Unrepaired int64    `json:"unrepaired"`
	Examples   []string `json:"examples"`
	Fields     []string `json:"fields"`
}

// DriftOf returns nil for an index generation without drift.
func DriftOf(f *record.Generation, now time.Time) *Drift {
	d := &f.Drift
	if d.Documents == 0 {
		return nil
	}
	return &Drift{
		Documents: d.Documents, AgeSeconds: max(0, now.Sub(d.Found).Seconds()), Recent: f.DriftedRecently(now),
		Unrepaired: d.Unrepaired, Examples: EmptyIfNil(d.Examples), Fields: EmptyIfNil(d.Fields),
	}
}
