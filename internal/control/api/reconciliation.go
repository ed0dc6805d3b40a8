package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Reconciliation is the status of a store's passes. A pass compares all documents with the query,
// and so also applies changes that produce no Kafka message.
type Reconciliation struct {
	Regular string `json:"regular"` // why passes repeat; "" if they run only on request
	Pending string `json:"pending"` // why a requested one is running or due; "" if none is
	// AgeSeconds is the time since the last complete comparison with the query started. Every
	// database change from before that start has reached the documents. It is -1 until the first
	// comparison has ended.
	AgeSeconds      float64 `json:"age_seconds"`
	DurationSeconds float64 `json:"duration_seconds"` // of the last complete reconciliation
	WorkSeconds     float64 `json:"work_seconds"`     // its time in the database and the target

	// The document counts of the last complete comparison with the query.
	Checked       int64  `json:"checked"`
	Written       int64  `json:"written"`
	Deleted       int64  `json:"deleted"`
	Unstable      int64  `json:"unstable"` // documents that differ on every load
	UnstableField string `json:"unstable_field"`

	HeldDeletes int64    `json:"held_deletes"`           // deletes that await an operator's approval
	HeldTenants []string `json:"held_tenants,omitempty"` // whose own guard withholds some of them
	HeldAfter   string   `json:"held_after,omitempty"`   // the change that has caused them, if it is known
}

// NewReconciliationStatus returns the API status of an index's full comparisons with its query. It
// returns nil if the index needs no such comparison and has never completed one.
func NewReconciliationStatus(p *record.Passes, now time.Time) *Reconciliation {
	if p.Regular == "" && p.ReasonForRequested() == "" && p.Last == nil && p.DeletesAwaitingApproval() == 0 {
		return nil
	}

	r := &Reconciliation{
		Regular:     p.Regular,
		Pending:     p.ReasonForRequested(),
		AgeSeconds:  -1,
		HeldDeletes: p.DeletesAwaitingApproval(),
		HeldTenants: p.TenantsAwaitingApproval(),
		HeldAfter:   p.CauseOfHold(),
	}
	if p.RegularOnly != nil {
		r.Regular = "only in " + human.DescribeTenants(p.RegularOnly) + ": " + p.Regular
	}

	if last := p.Last; last != nil {
		r.AgeSeconds = max(0, now.Sub(last.Began).Seconds())
		r.DurationSeconds = last.Ended.Sub(last.Began).Seconds()
		r.Checked = last.Checked
		r.Written = last.Written
		r.Deleted = last.Deleted
		r.WorkSeconds = last.Work.Seconds()
		if !last.IsRoutineDriftCheck() { // otherwise messages keep unstable documents current
			r.Unstable, r.UnstableField = last.Unstable, last.UnstableField
		}
	}
	return r
}

// Drift describes documents that differ from the store's query, although no captured change
// explains the difference.
type Drift struct {
	Documents  int64   `json:"documents"`   // since the initial load or the last reindex
	AgeSeconds float64 `json:"age_seconds"` // since drift was last found
	Recent     bool    `json:"recent"`      // drift was found within the last hour

	// These fields describe the most recent comparison in which stale documents were found.
	Unrepaired int64    `json:"unrepaired"`
	Examples   []string `json:"examples"`
	Fields     []string `json:"fields"`
}

// NewDriftStatus returns the Drift of an index for the status API, or nil if no drift was found.
func NewDriftStatus(gen *record.Generation, now time.Time) *Drift {
	d := &gen.Drift
	if d.Documents == 0 {
		return nil
	}

	return &Drift{
		Documents:  d.Documents,
		AgeSeconds: max(0, now.Sub(d.Found).Seconds()),
		Recent:     gen.DriftedRecently(now),
		Unrepaired: d.Unrepaired,
		Examples:   EmptyIfNil(d.Examples),
		Fields:     EmptyIfNil(d.Fields),
	}
}
