package catchup

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/leadertest"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/reporting"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// fixture is a Waiter for the store "search", which no leader advances.
type fixture struct {
	*Waiter

	t    *testing.T
	node *leadertest.Node
}

func newFixture(t *testing.T) *fixture {
	node := leadertest.Start(t, t.TempDir())
	stores := registry.New(&config.Config{Name: "k", Stores: []config.Store{{Name: "search"}}},
		node.Raft, node.Pipelines)
	stores.SetLeaderSince(time.Now().Add(-time.Minute))

	reporter := reporting.New(stores, nil, func(string, *record.Record) bool { return false })
	return &fixture{Waiter: New(stores, reporter), t: t, node: node}
}

func definition() record.Definition {
	return record.Definition{Hash: "query", Pipeline: "shop", Table: "public.t"}
}

func (f *fixture) editRecord(edit func(*record.Record)) {
	f.t.Helper()
	if err := f.stores.Update(f.t.Context(), "search", edit); err != nil {
		f.t.Fatal(err)
	}
}

// sendReport returns the answer to a report. The first report starts the initial load.
func (f *fixture) sendReport(r record.Report) record.Answer {
	f.t.Helper()
	f.stores.Receive("search", &r)
	f.editRecord(func(known *record.Record) { known.StartReindexIfNeeded(r.Definition, time.Now()) })

	answer := record.Answer{Record: *f.stores.SharedRecord("search")}
	f.Exchange("search", &r, nil, &answer)
	return answer
}

func TestWaitCommand_FailsOnBadRequestOrTimeout(t *testing.T) {
	w := newFixture(t)
	for want, o := range map[int]api.WaitForStore{
		api.NotFound: {Store: "serach"},
		api.Invalid:  {Store: "search", TimeoutSeconds: 21},
		api.TimedOut: {Store: "search", TimeoutSeconds: 0.02},
	} {
		var refusal *api.Refusal
		if _, err := w.Wait(t.Context(), o); !errors.As(err, &refusal) || refusal.Code != want {
			t.Errorf("%+v: got %v, want the status %d", o, err, want)
		} else if want == api.TimedOut && !strings.Contains(err.Error(),
			"the initial load or reindex to complete: no process is running the store") {
			t.Errorf("got %v, want the step and the store's error", err)
		}
	}
}

func TestWaitCommand_SuggestsHowToBackfillMissedChanges(t *testing.T) {
	w := newFixture(t)
	const table = "public.products"
	err := w.node.Raft.HoldLease(t.Context(), "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.SaveCapturedTables(ctx, []source.Coverage{{Table: table, ID: "1"}}, []source.Gap{{
			Table: table, To: "p1", Cause: "a lost slot",
		}})
	})
	if err != nil {
		t.Fatal(err)
	}

	shop := &supervisor.Pipeline{
		Name: "shop", Backfills: &raftstore.Repository{Pipeline: "shop", Mode: backfill.Off, Raft: w.node.Raft},
	}
	err = (&call{Waiter: w.Waiter, name: "search", state: &shared{}}).awaitGapRepairs(t.Context(), shop, table)
	if want := "kafkasync backfill start shop --table " + table; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestWaitCommand_ListsRejectedDocuments(t *testing.T) {
	w := newFixture(t)
	w.sendReport(record.Report{Process: "1", Definition: definition()})
	w.editRecord(func(r *record.Record) {
		r.Live, r.Next = r.Next, nil
		r.Live.Stage = record.Sent
		r.Live.Rejected = []record.Rejection{{ID: "7"}}
		r.Live.Passes.Regular = "now()"
	})

	state := w.shared.Of("search")
	state.publishPhaseBegan, state.searchablePhaseBegan = time.Now(), time.Now()
	if _, err := w.Wait(t.Context(), api.WaitForStore{Store: "search", TimeoutSeconds: 0.02}); err == nil {
		t.Error("got no error, want a timeout: an earlier wait covers no later call")
	}

	state.publishPhaseBegan, state.searchablePhaseBegan = time.Now().Add(time.Hour), time.Now().Add(time.Hour)
	got, err := w.Wait(t.Context(), api.WaitForStore{Store: "search"})
	if err != nil || len(got.Except) != 2 || !strings.Contains(got.Text, `"7"`) ||
		!strings.Contains(got.Text, "now()") {
		t.Errorf("got %+v, %v, want the refused document and the untraced changes named", got, err)
	}

	w.editRecord(func(r *record.Record) { r.Live.Passes.Regular = "" })
	_, err = w.Wait(t.Context(), api.WaitForStore{Store: "search", Strict: true})
	refusal, ok := errors.AsType[*api.Refusal](err)
	if !ok || refusal.Code != api.Conflict || !strings.Contains(err.Error(), `"7"`) {
		t.Errorf("got %v from a strict wait, want a conflict that names the document", err)
	}
}

func TestWaitCommand_WaitsOnlyForQuickPass(t *testing.T) {
	w := newFixture(t)
	w.sendReport(record.Report{
		Process: "1", Definition: definition(), Ready: true, Verifiable: true,
	})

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
		last := &record.Pass{PassProgress: record.PassProgress{Work: tt.pass}}
		known := &record.Record{
			Rows: tt.rows,
			Live: &record.Generation{LoadWork: tt.load, Passes: record.Passes{Last: last}},
		}
		if got := (&call{Waiter: w.Waiter, name: "search"}).expectsQuickPass(known); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

func TestWaitCommand_AbortsPassOnlyIfTheNextRepeatsIt(t *testing.T) {
	const altered = "a table was altered"
	whole := func(gen *record.Generation) { gen.RequestFullPass(altered, source.Commit{}) }
	oneTenant := func(gen *record.Generation) { gen.RequestPass(altered, source.Commit{}, source.ScopeOf("a", false)) }
	missing := (*record.Generation).RequestMissingDocuments
	nothing := func(*record.Generation) {}

	// The running pass begins now.
	damaged := func(after time.Duration) func(*record.Generation) {
		return func(gen *record.Generation) {
			found := time.Now().Add(after)
			gen.Damage = record.Damage{Count: 1, Since: found, Found: found, Worst: record.Finding{Missing: 3}}
		}
	}
	oldDamage, newDamage := damaged(-time.Minute), damaged(time.Minute)
	oldDamageAnd := func(request func(*record.Generation)) func(*record.Generation) {
		return func(gen *record.Generation) {
			oldDamage(gen)
			request(gen)
		}
	}

	for name, test := range map[string]struct {
		running, requested func(*record.Generation)
		needsNewPass       bool
		wantID             int
		wantAbort          bool
	}{
		"a sufficient pass":        {running: whole, requested: nothing, wantID: 1},
		"a repair of damage":       {running: missing, requested: oldDamage, wantID: 1},
		"a later change":           {running: whole, requested: whole, wantID: 1, wantAbort: true},
		"a volatile query":         {running: whole, requested: nothing, needsNewPass: true, wantID: 1, wantAbort: true},
		"a tenant's later change":  {running: whole, requested: oneTenant, wantID: 2},
		"a tenant beside routine":  {running: nothing, requested: oneTenant, wantID: 1, wantAbort: true},
		"damage behind a pass":     {running: whole, requested: newDamage, wantID: 2},
		"damage behind its repair": {running: missing, requested: newDamage, wantID: 1, wantAbort: true},
		"damage beside routine":    {running: nothing, requested: oldDamage, wantID: 1, wantAbort: true},
		"damage beside a tenant":   {running: oneTenant, requested: oldDamage, wantID: 2},
		"a change during a repair": {running: missing, requested: oldDamageAnd(whole), wantID: 1, wantAbort: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			w.sendReport(record.Report{Process: "1", Definition: definition()})
			report := record.Report{
				Process: "1", Definition: definition(), Ready: true, Verifiable: true,
			}
			w.sendReport(report)

			startPass := func(r *record.Record) {
				r.Live.Passes.Apply(&record.PassEvent{ID: 1}, time.Now())
			}
			w.editRecord(func(r *record.Record) {
				r.Live, r.Next = r.Next, nil
				r.Live.Stage = record.Sent
				test.running(r.Live)
				startPass(r)
				test.requested(r.Live)
			})

			waiter := &call{
				Waiter: w.Waiter,
				name:   "search",
				state:  w.shared.Of("search"),
				live:   w.sendReport(report).Record.Live,
			}
			id, err := waiter.requestPass(t.Context(), test.needsNewPass)

			answer := w.sendReport(report)
			aborted := answer.Record.Live.Passes.Current == nil
			hurried := int(answer.Requests.Of(record.ToHurry).ID)
			if err != nil || id != test.wantID || hurried != id || aborted != test.wantAbort {
				t.Fatalf("got pass %d, hurry %d, aborted %t and %v, want pass %d hurried, and aborted %t",
					id, hurried, aborted, err, test.wantID, test.wantAbort)
			}

			w.editRecord(startPass)
			_, err = waiter.requestPass(t.Context(), true)
			if err != nil || w.sendReport(report).Record.Live.Passes.Current == nil {
				t.Errorf("got %v and an abort, want the hurried pass left running by a second wait", err)
			}
		})
	}
}

func TestWaitCommand_SuspectsReplacedTableOnlyIfBothIdentitiesChange(t *testing.T) {
	for _, c := range []struct {
		before   *source.Trace
		suspects bool
	}{
		{&source.Trace{Identity: "2"}, false},
		{&source.Trace{Identity: "1", UsedIdentity: "y"}, false},
		{&source.Trace{Identity: "1", UsedIdentity: "x"}, true},
		{&source.Trace{Identity: "1"}, true},
		{nil, true},
	} {
		var state shared
		state.noteTrace(c.before, &source.Trace{Identity: "2", UsedIdentity: "y"})

		if got := !state.traced.IsZero(); got != c.suspects {
			t.Errorf("after %+v: got a suspicion: %t, want %t", c.before, got, c.suspects)
		}
	}
}

func TestIsServed_CountsLaterRequestOfSameLeader(t *testing.T) {
	w := newFixture(t)
	first, second := w.Ask("search", record.ToCatchUp), w.Ask("search", record.ToCatchUp)

	for name, c := range map[string]struct {
		served record.LeaderRequest
		want   bool
	}{
		"the request":       {first, true},
		"its replacement":   {second, true},
		"an earlier one":    {record.LeaderRequest{Kind: first.Kind, ID: first.ID - 1}, false},
		"a former leader's": {record.LeaderRequest{Kind: first.Kind, ID: second.ID + 1}, false},
		"another kind":      {record.LeaderRequest{Kind: record.ToDrain, ID: first.ID}, false},
	} {
		if got := w.IsServed("search", first, record.Report{Served: record.LeaderRequests{c.served}}); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
