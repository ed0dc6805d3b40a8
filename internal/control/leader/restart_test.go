package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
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
		known := &record.Record{Broker: "old", Live: gen}
		known.ResetIfBrokerChanged(tt.broker, time.Now(), func(string) uint64 { return 7 })

		// DDL of the downtime requests a pass only for a started generation.
		if gen.Resuming != tt.resumes || gen.HasStartedLoading() != tt.resumes ||
			(gen.Passes.Requested != nil) != tt.pass || gen.CleanStop != nil {
			t.Errorf("%s: got %+v, want resuming %t, a pass %t, and no mark", name, gen, tt.resumes, tt.pass)
		}
	}
}

func TestRepairAfterLostMessages_RestartsRunningPass(t *testing.T) {
	now := time.Now()
	gen := &record.Generation{
		Resending: true,
		Retried:   now,
		Passes:    record.Passes{Last: &record.Pass{ID: 1, Ended: now}},
	}
	gen.Passes.Apply(&record.PassEvent{ID: 2}, now)
	end := &record.PassEvent{ID: 2, Began: now, Progress: &record.PassProgress{}, Ended: true}

	gen.RequestRepairAfterMessageLoss()
	gen.Passes.Apply(end, now)
	if gen.Phase() != record.Repairing || !gen.Passes.IsDue(now) || !gen.Retried.IsZero() {
		t.Fatalf("got %+v, want a new pass and a retry of the rejected documents to be due", gen)
	}

	gen.Passes.Apply(&record.PassEvent{ID: 2}, now)
	if gen.Passes.Current.IsRoutineDriftCheck() {
		t.Error("got a background pass, whose repairs would count as drift")
	}

	gen.Passes.Apply(end, now)
	if gen.Phase() != record.Following {
		t.Errorf("got %+v, want the repair ended by the pass", gen)
	}
}

// earlySource is a database on which a store may read a row before its change is visible.
type earlySource struct {
	source.Server

	early bool
}

func (s earlySource) MayLoadBeforeVisible(source.Position) bool { return s.early }

func TestCleanStop_NeedsPassForDelayMessagesOnlyIfNothingElseRepairs(t *testing.T) {
	w := newLeaderFixture(t)
	w.pipelines[0].Router = &route.Router{}
	gen := &record.Generation{Definition: definitionWith("query")}

	for name, test := range map[string]struct {
		backgroundShare         float64
		early, verifiable, want bool
	}{
		"the defaults":          {backgroundShare: 0.01, verifiable: true},
		"no background passes":  {verifiable: true, want: true},
		"stale reads":           {backgroundShare: 0.01, early: true, verifiable: true, want: true},
		"a receiver":            {},
		"a receiver, and stale": {early: true, want: true},
	} {
		w.cfg.Pipelines = []config.Pipeline{{Name: "shop", BackgroundShare: test.backgroundShare}}
		w.pipelines[0].Source = earlySource{early: test.early}

		if got := w.missesDelayMessages(gen, test.verifiable); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
