package leader

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestBrokerChange_SchedulesBackfillOfEveryIndex(t *testing.T) {
	known := record.Record{
		Live: &record.Generation{Name: "1", Stage: record.Sent, Backfill: 4, Adopt: true},
		Next: &record.Generation{Name: "2", Stage: record.Backfilling, Backfill: 5},
	}
	known.ResetIfBrokerChanged("", time.Now(), nil)
	if known.Live.Stage != record.Sent || !known.BrokerSince.IsZero() {
		t.Fatalf("got %+v, want no change while a real Kafka stays", known)
	}

	for _, id := range []string{"first", "second", ""} {
		known.ResetIfBrokerChanged(id, time.Now(), nil)
		for _, gen := range known.ActiveGenerations() {
			if gen.Stage != record.Created || gen.Backfill != 0 || gen.Adopt || gen.Resending != (gen == known.Live) {
				t.Fatalf("broker %q: got %+v, want its rows ordered again", id, gen)
			}
			gen.Stage = record.Sent
		}

		known.ApplyStoreEvent(&record.Event{Generation: "1", Swept: 1}, time.Now())
		known.ResetIfBrokerChanged(id, time.Now(), nil)
		if known.Live.Resending || known.Live.Stage != record.Sent {
			t.Fatalf("broker %q: got %+v, want one resend, which ends with its sweep", id, known.Live)
		}
	}
}

func TestSweep_NeedsApprovalIfMostRowsAreGone(t *testing.T) {
	for name, tt := range map[string]struct {
		rows         int64
		sweeps, asks bool
	}{
		"less than half of the last fill": {499, false, true},
		"half of the rows":                {500, true, false},
	} {
		known := &record.Record{Rows: 1000, Live: &record.Generation{Name: "1", Resending: true}}
		stopped := &supervisor.Pipeline{Outlet: &atomic.Pointer[pipeline.BackfillPublisher]{}}
		coordinator := &storeCoordinator{Leader: &Leader{cfg: &config.Config{}}, known: known, report: &record.Report{}, pipeline: stopped}

		sweeps, err := coordinator.maySweepStaleDocuments(known.Live, tt.rows)
		if sweeps != tt.sweeps || (err != nil) != tt.asks {
			t.Errorf("%s: got %t, %v, want %t, and an operator: %t", name, sweeps, err, tt.sweeps, tt.asks)
		}
	}
}

func TestSnapshot_IsLostIfBrokerRestartsMidway(t *testing.T) {
	start := time.Now()
	for began, want := range map[time.Duration]bool{-time.Second: true, time.Second: false} {
		view := &backfill.View{Backfills: []backfill.Backfill{
			{Table: "a.b", Kind: backfill.Repair, State: backfill.Running, Since: 1, Began: start.Add(began)},
		}}
		if got := snapshotPredatesBrokerRestart(&record.Record{BrokerSince: start}, view, "a.b"); got != want {
			t.Errorf("began %s after the start: got %t, want %t", began, got, want)
		}
	}
}
