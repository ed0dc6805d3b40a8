package reporting

import (
	"cmp"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// addGenerationProgressToStatus adds the document count, the lag and the progress of the live
// generation and of the generation being built to a store's status.
func addGenerationProgressToStatus(one *api.Store, known *record.Record, live record.Reports) {
	one.State = api.StoreStarting
	if newest := known.NewestGeneration(); newest != nil {
		one.Pipeline = newest.Definition.Pipeline
		one.Table = newest.Definition.Table
	}

	for _, gen := range known.ActiveGenerations() {
		p := live.Progress(known, gen.Name)

		// Show the size and lag of the live generation. During the initial load there is none yet,
		// so show those of the generation being built.
		if gen == known.Live || known.Live == nil {
			one.Documents = p.Documents
			one.Target = gen.Definition.Place
			one.Generation = gen.Name
			one.Query = gen.Definition.Query
			if len(live) > 0 {
				one.LagSeconds = p.Lag.Seconds()
			}
		}
		if len(gen.Rejected) > 0 || gen.MoreRejected {
			one.Rejected = gen.Rejected
			one.MoreRejected = gen.MoreRejected
		}

		if gen == known.Next {
			one.State = api.StoreLoading
			one.Loading = &api.StoreLoadProgress{Why: gen.Why, Documents: p.Documents, Since: gen.Began}
			continue
		}

		one.State = api.StoreFollowing
		one.Reconciliation = api.NewReconciliationStatus(&gen.Passes, time.Now())
		one.LoadedAt = gen.Loaded
		one.Drift = api.NewDriftStatus(gen, time.Now())

		if phase := gen.Phase(); phase == record.Recovering || phase == record.Repairing {
			one.State = api.StoreLoading
			one.Loading = &api.StoreLoadProgress{Why: record.PassForLostMessages.Reason(), Repair: true, Documents: -1, Total: -1}
		} else if phase == record.Resuming {
			one.State = api.StoreStarting
		}

		if v := known.Verification; v != nil && !v.Began.IsZero() {
			one.Verification = new(*v)
			one.Verification.Checked = max(v.Checked, p.Checked)
		}
	}
}

// estimateTotalRows estimates the number of rows of an initial load or reindex; -1 if unknown.
func estimateTotalRows(all []api.Backfill, gen *record.Generation) int64 {
	for i := range all {
		b := &all[i]
		isSnapshot := gen.Backfill == 0 && b.Why == "gap" && b.Pipeline == gen.Definition.Pipeline && b.Table == gen.Definition.Table
		if b.ID == gen.Backfill || isSnapshot {
			if b.State == "done" {
				return b.Rows
			}
			return cmp.Or(b.Total, -1)
		}
	}
	return -1
}

// addDamageStatus adds the result of the spot checks of the live generation to a store's status.
func addDamageStatus(one *api.Store, known *record.Record, live record.Reports) {
	one.DamagedAt = known.Damaged

	gen := known.Live
	if gen == nil {
		return
	}

	r := cmp.Or(live.InCharge(known), &record.Report{})
	one.Damage = api.NewDamageStatus(gen, r.SpotCheck, time.Now())
	one.SpotChecks = api.NewSpotCheckStatus(gen, r, time.Now())
}
