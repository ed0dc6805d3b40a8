package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestNewEmbeddedBroker_StoreResumesOnlyIfLastRunStoppedCleanly(t *testing.T) {
	for name, tt := range map[string]struct {
		broker        string
		stop          *record.CleanStop
		resumes, pass bool
	}{
		"a clean stop":           {"new", &record.CleanStop{Epoch: 7}, true, false},
		"pending delay messages": {"new", &record.CleanStop{Epoch: 7, Delayed: true}, true, true},
		"a later lease":          {"new", &record.CleanStop{Epoch: 6}, false, false},
		"a move to Kafka":        {"", &record.CleanStop{Epoch: 7}, false, false},
		"a kill before resuming": {"new", nil, false, false},
	} {
		f := &record.Generation{Stage: record.Sent, CleanStop: tt.stop, Resuming: tt.stop == nil}
		(&record.Record{Broker: "old", Served: f}).UseBroker(tt.broker, time.Now(), func(string) uint64 { return 7 })
		// DDL of the downtime requests a pass only for a started generation.
		if f.Resuming != tt.resumes || f.HasStartedLoading() != tt.resumes || (f.Passes.Requested != nil) != tt.pass || f.CleanStop != nil {
			t.Errorf("%s: got %+v, want resuming %t, a pass %t, and no mark", name, f, tt.resumes, tt.pass)
		}
	}
}

func TestRepairAfterLostMessages_RestartsRunningReconciliation(t *testing.T) {
	now := time.Now()
	f := &record.Generation{Resending: true, Retried: now, Passes: record.Passes{Last: &record.Pass{ID: 1, Ended: now}}}
	f.Passes.Apply(&record.PassEvent{ID: 2}, now)
	end := &record.PassEvent{ID: 2, Began: now, Progress: &record.PassProgress{}, Ended: true}
	f.ReconcileLostMessages()
	if f.Passes.Apply(end, now); isFullyLoaded(f) || !f.Passes.Due(now) || !f.Retried.IsZero() {
		t.Fatalf("got %+v, want a new pass and a retry of the rejected documents to be due", f)
	}
	f.Passes.Apply(&record.PassEvent{ID: 2}, now)
	if f.Passes.Current.IsBackground() {
		t.Error("got a background pass, whose repairs would count as drift")
	}
	if f.Passes.Apply(end, now); !isFullyLoaded(f) {
		t.Errorf("got %+v, want that the pass ends the repair", f)
	}
}
