package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestBrokerRestart_NeedsNoRepairAfterCleanShutdown(t *testing.T) {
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
		gen := &record.Generation{Stage: record.Sent, CleanStop: tt.stop, Resuming: tt.stop == nil}
		(&record.Record{Broker: "old", Served: gen}).ResetIfBrokerChanged(tt.broker, time.Now(), func(string) uint64 { return 7 })
		// DDL of the downtime requests a pass only for a started generation.
		if gen.Resuming != tt.resumes || gen.HasStartedLoading() != tt.resumes || (gen.Passes.Requested != nil) != tt.pass || gen.CleanStop != nil {
			t.Errorf("%s: got %+v, want resuming %t, a pass %t, and no mark", name, gen, tt.resumes, tt.pass)
		}
	}
}

func TestRepairAfterLostMessages_RestartsRunningReconciliation(t *testing.T) {
	now := time.Now()
	gen := &record.Generation{Resending: true, Retried: now, Passes: record.ReconciliationState{Last: &record.ReconciliationRun{ID: 1, Ended: now}}}
	gen.Passes.Apply(&record.ReconciliationEvent{ID: 2}, now)
	end := &record.ReconciliationEvent{ID: 2, Began: now, Progress: &record.PassProgress{}, Ended: true}
	gen.RequestRepairAfterMessageLoss()
	if gen.Passes.Apply(end, now); gen.Phase() != record.Repairing || !gen.Passes.IsRunDue(now) || !gen.Retried.IsZero() {
		t.Fatalf("got %+v, want a new pass and a retry of the rejected documents to be due", gen)
	}
	gen.Passes.Apply(&record.ReconciliationEvent{ID: 2}, now)
	if gen.Passes.Current.IsRoutineDriftCheck() {
		t.Error("got a background pass, whose repairs would count as drift")
	}
	if gen.Passes.Apply(end, now); gen.Phase() != record.Following {
		t.Errorf("got %+v, want that the pass ends the repair", gen)
	}
}
