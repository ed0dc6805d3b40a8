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

func TestWaitCommand_AbortsPassOnlyIfTheNextRepeatsIt(t *testing.T) {
	const altered = "a table was altered"
	whole := func(gen *record.Generation) { gen.RequestReconciliation(altered, source.Commit{}) }
	oneTenant := func(gen *record.Generation) { gen.RequestPass(altered, source.Commit{}, source.ScopeOf("a", false)) }
	missing := (*record.Generation).RequestMissingDocuments
	nothing := func(*record.Generation) {}

	for name, test := range map[string]struct {
		running, requested func(*record.Generation)
		why                string
		needsNewRun        bool
		wantID             int
		wantAbort          bool
	}{
		"a sufficient pass":        {running: whole, requested: nothing, why: altered, wantID: 1},
		"a repair of damage":       {running: missing, requested: nothing, why: record.WhyDamage, wantID: 1},
		"a later change":           {running: whole, requested: whole, why: altered, wantID: 1, wantAbort: true},
		"a volatile query":         {running: whole, requested: nothing, why: "now()", needsNewRun: true, wantID: 1, wantAbort: true},
		"a tenant's later change":  {running: whole, requested: oneTenant, why: altered, wantID: 2},
		"damage behind a pass":     {running: whole, requested: nothing, why: record.WhyDamage, needsNewRun: true, wantID: 2},
		"damage behind its repair": {running: missing, requested: nothing, why: record.WhyDamage, needsNewRun: true, wantID: 1, wantAbort: true},
		"damage beside routine":    {running: nothing, requested: nothing, why: record.WhyDamage, wantID: 1, wantAbort: true},
		"a change during a repair": {running: missing, requested: whole, why: record.WhyDamage, wantID: 1, wantAbort: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newLeaderFixture(t)
			w.reportQuery("1", "query")
			report := record.Report{Process: "1", Definition: definitionWith("query"), Ready: true, Verifiable: true, KnowsTenants: true}
			w.sendReport(report)

			startPass := func(r *record.Record) { r.Served.Passes.Apply(&record.ReconciliationEvent{ID: 1}, time.Now()) }
			w.editRecord(func(r *record.Record) {
				r.Served, r.Next = r.Next, nil
				r.Served.Stage = record.Sent
				test.running(r.Served)
				startPass(r)
				test.requested(r.Served)
			})

			h, _ := w.storeStateAndLiveReports("search", nil)
			waiter := &catchUpWaiter{Leader: w.Leader, name: "search", state: &h.waits, served: w.sendReport(report).Record.Served}
			id, err := waiter.requestReconciliation(t.Context(), test.why, test.needsNewRun)

			answer := w.sendReport(report)
			aborted := answer.Record.Served.Passes.Current == nil
			if err != nil || id != test.wantID || answer.Hurry != id || aborted != test.wantAbort {
				t.Fatalf("got pass %d, hurry %d, aborted %t and %v, want pass %d hurried, and aborted %t", id, answer.Hurry, aborted, err, test.wantID, test.wantAbort)
			}

			w.editRecord(startPass)
			if _, err := waiter.requestReconciliation(t.Context(), altered, true); err != nil || w.sendReport(report).Record.Served.Passes.Current == nil {
				t.Errorf("got %v and an abort, want that a second wait leaves the hurried pass running", err)
			}
		})
	}
}
