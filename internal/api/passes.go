package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Reconciliation is the state of a store's passes, which bring the changes that no message announces.
type Reconciliation struct {
	Regular string `json:"regular"` // why passes repeat; "" if they run only on request
	Pending string `json:"pending"` // why a requested pass is running or due; "" if none is
	// AgeSeconds is the time since the start of the last complete pass: every older change has arrived. -1 before the first pass has ended.
	AgeSeconds      float64 `json:"age_seconds"`
	DurationSeconds float64 `json:"duration_seconds"` // of that pass

	// The counts of the last complete pass.
	Checked       int64  `json:"checked"`
	Written       int64  `json:"written"`
	Deleted       int64  `json:"deleted"`
	Unstable      int64  `json:"unstable"` // documents that differ on every load
	UnstableField string `json:"unstable_field"`

	HeldDeletes int64 `json:"held_deletes"` // wait for an operator
}

// ReconciliationOf returns nil for a fill that has never needed a pass.
func ReconciliationOf(p *record.Passes, now time.Time) *Reconciliation {
	if p.Regular == "" && p.Requested == nil && p.Current == nil && p.Last == nil {
		return nil
	}
	r := &Reconciliation{Regular: p.Regular, AgeSeconds: -1, HeldDeletes: p.Held()}
	switch {
	case p.Requested != nil:
		r.Pending = p.Requested.Why
	case p.Current != nil && p.Current.Why != p.Regular:
		r.Pending = p.Current.Why
	}
	if last := p.Last; last != nil {
		r.AgeSeconds, r.DurationSeconds = max(0, now.Sub(last.Began).Seconds()), last.Ended.Sub(last.Began).Seconds()
		r.Checked, r.Written, r.Deleted = last.Checked, last.Written, last.Deleted
		r.Unstable, r.UnstableField = last.Unstable, last.UnstableField
	}
	return r
}
