package leader

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill/raftstore"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

func TestWaitCommand_FailsOnBadRequestOrTimeout(t *testing.T) {
	w := newLeaderFixture(t)
	for want, o := range map[int]api.WaitForStore{
		api.NotFound: {Store: "serach"},
		api.Invalid:  {Store: "search", TimeoutSeconds: 21},
		api.TimedOut: {Store: "search", TimeoutSeconds: 0.02},
	} {
		var refusal *api.Refusal
		if _, err := w.Wait(t.Context(), o); !errors.As(err, &refusal) || refusal.Code != want {
			t.Errorf("%+v: got %v, want the status %d", o, err, want)
		} else if want == api.TimedOut && !strings.Contains(err.Error(), "the initial load or reindex to complete: no process is running the store") {
			t.Errorf("got %v, want the step and the store's error", err)
		}
	}
}

func TestWaitCommand_SuggestsHowToBackfillMissedChanges(t *testing.T) {
	w := newLeaderFixture(t)
	const table = "public.products"
	err := w.raft.HoldLease(t.Context(), "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.SaveCapturedTables(ctx, []source.Coverage{{Table: table, ID: "1"}}, []source.Gap{{Table: table, To: "p1", Cause: "a lost slot"}})
	})
	if err != nil {
		t.Fatal(err)
	}
	shop := &supervisor.Pipeline{Name: "shop", Backfills: &raftstore.Repository{Pipeline: "shop", Mode: backfill.Off, Raft: w.raft}}
	err = (&catchUpWaiter{Leader: w.Leader, name: "search", state: &sharedWaitState{}}).awaitBackfills(t.Context(), shop, table)
	if want := "kafkasync backfill start shop --table " + table; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestWaitCommand_ListsRejectedDocuments(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "query")
	w.editRecord(func(r *record.Record) {
		r.Served, r.Next = r.Next, nil
		r.Served.Stage, r.Served.Refused, r.Served.Passes.Regular = record.Sent, []record.Rejection{{ID: "7"}}, "now()"
	})
	h, _ := w.storeStateAndLiveReports("search", nil)
	h.waits.publishPhaseBegan, h.waits.searchablePhaseBegan = time.Now(), time.Now()
	if _, err := w.Wait(t.Context(), api.WaitForStore{Store: "search", TimeoutSeconds: 0.02}); err == nil {
		t.Error("got no error, want that an earlier wait covers no later call")
	}
	h.waits.publishPhaseBegan, h.waits.searchablePhaseBegan = time.Now().Add(time.Hour), time.Now().Add(time.Hour)
	got, err := w.Wait(t.Context(), api.WaitForStore{Store: "search"})
	if err != nil || len(got.Except) != 2 || !strings.Contains(got.Text, `"7"`) || !strings.Contains(got.Text, "now()") {
		t.Errorf("got %+v, %v, want the refused document and the untraced changes named", got, err)
	}
	w.editRecord(func(r *record.Record) { r.Served.Passes.Regular = "" })
	_, err = w.Wait(t.Context(), api.WaitForStore{Store: "search", Strict: true})
	if refusal, ok := errors.AsType[*api.Refusal](err); !ok || refusal.Code != api.Conflict || !strings.Contains(err.Error(), `"7"`) {
		t.Errorf("got %v from a strict wait, want a conflict that names the document", err)
	}
}

func TestWaitCommand_WaitsOnlyForQuickReconciliation(t *testing.T) {
	w := newLeaderFixture(t)
	w.sendReport(record.Report{Process: "1", Definition: definitionWith("query"), Ready: true, Verifiable: true, Analyzed: new(int64)})
	for name, tt := range map[string]struct {
		rows       int64
		load, pass time.Duration
		want       bool
	}{
		"a quick initial load":         {1e6, time.Second, 0, true},
		"a slow initial load":          {10, time.Minute, 0, false},
		"the last pass counts first":   {10, time.Second, time.Minute, false},
		"a small store never measured": {1000, 0, 0, true},
		"a large store never measured": {1e6, 0, 0, false},
	} {
		last := &record.ReconciliationRun{PassProgress: record.PassProgress{Work: tt.pass}}
		known := &record.Record{Rows: tt.rows, Served: &record.Generation{LoadWork: tt.load, Passes: record.ReconciliationState{Last: last}}}
		if got := (&catchUpWaiter{Leader: w.Leader, name: "search"}).expectsQuickReconciliation(known); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

func TestWaitCommand_RestartsReconciliationOnlyIfThrottled(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "query")
	startPass := func(r *record.Record) { r.Served.Passes.Apply(&record.ReconciliationEvent{ID: 1}, time.Now()) }
	w.editRecord(func(r *record.Record) {
		r.Served, r.Next = r.Next, nil
		r.Served.Stage = record.Sent
		r.Served.RequestReconciliation("a table was altered", source.Commit{})
		startPass(r)
	})
	report := record.Report{Process: "1", Definition: definitionWith("query"), Ready: true, Verifiable: true}
	h, _ := w.storeStateAndLiveReports("search", nil)
	one := &catchUpWaiter{Leader: w.Leader, name: "search", state: &h.waits, served: w.sendReport(report).Record.Served}
	for _, hurried := range []bool{false, true} {
		id, err := one.requestReconciliation(t.Context(), false)
		answer := w.sendReport(report)
		if running := answer.Record.Served.Passes.Current != nil; err != nil || id != 1 || answer.Hurry != 1 || running != hurried {
			t.Fatalf("hurried before: %t: got pass %d, hurry %d, running %t and %v", hurried, id, answer.Hurry, running, err)
		}
		w.editRecord(startPass)
	}
}
