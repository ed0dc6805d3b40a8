package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestUseBroker_ResetsFillsToCreated(t *testing.T) {
	known := record.Record{
		Served: &record.Fill{Name: "1", Stage: record.Sent, Backfill: 4, Adopt: true},
		Next:   &record.Fill{Name: "2", Stage: record.Filling, Backfill: 5},
	}
	if known.UseBroker("", time.Now()); known.Served.Stage != record.Sent || !known.BrokerSince.IsZero() {
		t.Fatalf("got %+v, want no change while a real Kafka stays", known)
	}
	for _, id := range []string{"first", "second", ""} {
		known.UseBroker(id, time.Now())
		for _, f := range known.Fills() {
			if f.Stage != record.Created || f.Backfill != 0 || f.Adopt || f.Resending != (f == known.Served) {
				t.Fatalf("broker %q: got %+v, want its rows ordered again", id, f)
			}
			f.Stage = record.Sent
		}
		known.Apply(&record.Event{Fill: "1", Swept: 1}, time.Now())
		if known.UseBroker(id, time.Now()); known.Served.Resending || known.Served.Stage != record.Sent {
			t.Fatalf("broker %q: got %+v, want one resend, which ends with its sweep", id, known.Served)
		}
	}
}

func TestMaySweep_GuardsResend(t *testing.T) {
	for name, tt := range map[string]struct {
		verifiable      bool
		documents, rows int64
		sweeps, asks    bool
	}{
		"an unchanged table":                {true, 1000, 1000, true, false},
		"a table emptied behind its back":   {true, 1000, 0, false, true},
		"a store that followed the deletes": {true, 0, 0, true, false},
		"a small store":                     {true, 99, 0, true, false},
		"not counted yet":                   {true, -1, 1000, false, false},
		"HTTP, by the last fill":            {false, -1, 499, false, true},
		"HTTP, half of the rows":            {false, -1, 500, true, false},
	} {
		known := &record.Record{Rows: 1000, Served: &record.Fill{Name: "1", Resending: true}}
		report := &record.Report{Verifiable: tt.verifiable, Fills: map[string]record.Progress{"1": {Documents: tt.documents}}}
		if sweeps, err := (&driver{Leader: &Leader{cfg: &config.Config{}}, known: known, report: report}).maySweep(known.Served, tt.rows); sweeps != tt.sweeps || (err != nil) != tt.asks {
			t.Errorf("%s: got %t, %v, want %t, and an operator: %t", name, sweeps, err, tt.sweeps, tt.asks)
		}
	}
}

func TestFill_IgnoresSnapshotSentToPreviousBroker(t *testing.T) {
	start := time.Now()
	for began, want := range map[time.Duration]bool{-time.Second: true, time.Second: false} {
		view := &backfill.View{Backfills: []backfill.Backfill{
			{Table: "a.b", Why: backfill.Closing, State: backfill.Running, Since: 1, Began: start.Add(began)},
		}}
		if got := startedOnPreviousBroker(&record.Record{BrokerSince: start}, view, "a.b"); got != want {
			t.Errorf("began %s after the start: got %t, want %t", began, got, want)
		}
	}
}
