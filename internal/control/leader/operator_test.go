package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestRefineReason_PrefersKnownCauses(t *testing.T) {
	for want, store := range map[record.Reason]api.Store{
		record.ReasonDrift:    {},
		record.ReasonLoading:  {Loading: &api.StoreLoadProgress{}},
		record.ReasonDeferred: {Tables: []api.StoreTable{{}, {Deferred: &api.DeferredRows{}}}},
		record.ReasonPass:     {Reconciliation: &api.Reconciliation{Regular: "the clock"}},
		record.ReasonRejected: {MoreRejected: true},
	} {
		stale := record.Explanation{Reason: record.ReasonDrift}
		current := record.Explanation{Reason: record.ReasonCurrent}

		refineReason(&stale, &store)
		refineReason(&current, &store)
		if stale.Reason != want || current.Reason != record.ReasonCurrent {
			t.Errorf("got %s and %s, want %s and current", stale.Reason, current.Reason, want)
		}
	}
}

func TestBackfillLead_IsBoundedAndKeepsStoreBusy(t *testing.T) {
	const page = 500
	for _, perSecond := range []int64{100, 2000, 50_000} {
		var lead backfillLead
		var queued int64

		for second := range int64(60) {
			now := time.Unix(second, 0)
			for lead.hasRoom(false, now) {
				lead.move(page, 0, now)
				queued += page
			}

			if queued > max(minLeadRows, 4*perSecond)+page || second > 10 && queued < perSecond {
				t.Fatalf("got %d queued rows after %d s, want one to four seconds of %d rows each",
					queued, second, perSecond)
			}

			applied := min(queued, perSecond)
			lead.move(0, applied, now)
			queued -= applied
		}

		lead.move(1e6, 0, time.Unix(60, 0))
		if later := time.Unix(70, 0); lead.hasRoom(false, later) || !lead.hasRoom(true, later) {
			t.Error("got the wrong room after uncounted rows, want room only once the store is idle")
		}
	}
}
