package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestPass_UsesBackfillForWriteOnlyTarget(t *testing.T) {
	w := newLeaderFixture(t)
	report := func(behind time.Duration) *record.Generation {
		r := record.Report{Process: "1", Definition: definitionWith("http"), Generations: map[string]record.Progress{}}
		r.Generations[w.sendReport(r).Record.Live.Name] = record.Progress{Lag: behind, Documents: -1}
		return w.sendReport(r).Record.Live
	}

	w.reportQuery("1", "http")
	w.editRecord(func(r *record.Record) {
		r.Live, r.Next, r.Rows = r.Next, nil, 1000
		r.Live.Passes.Regular = "now()"
	})
	if gen := report(0); gen.Passes.Current != nil {
		t.Fatalf("got %+v, want no regular pass within an hour of the fill", gen.Passes)
	}

	w.editRecord(func(r *record.Record) { r.Live.RequestFullPass("public.tags has changed", source.Commit{}) })
	gen := report(time.Minute)
	backfills := w.pipelines[0].Backfills
	b := backfills.View().Backfills[0]
	if b.ID != gen.Passes.Current.Backfill || b.For != record.ConsumerGroupName("k", "search", gen.Name) ||
		!gen.Passes.MustPostponeSweep() {
		t.Fatalf("got %+v for %+v, want a backfill for this fill alone, whose sweep waits", b, gen.Passes.Current)
	}

	b.State, b.Rows = backfill.Done, 3
	if _, err := backfills.Save(t.Context(), b, nil); err != nil {
		t.Fatal(err)
	}
	gen = report(0)
	if gen.Passes.DeletesAwaitingApproval() != 997 || !gen.Passes.MustPostponeSweep() {
		t.Errorf("got %+v, want the sweep held for an emptied table", gen.Passes.Last)
	}

	w.expectFault("kafkasync deletes")
	if _, err := w.ExecuteStoreCommand(t.Context(), api.ManageStore{Store: "search", Do: "adopt"}); err != nil {
		t.Fatal(err)
	}
	gen = report(0)
	if gen.Passes.MustPostponeSweep() {
		t.Errorf("got %+v after adopt, want the sweep released", gen.Passes.Last)
	}
}

func TestFullResend_PausesLongerAfterSlowRun(t *testing.T) {
	ended := time.Now()
	gen := &record.Generation{
		Passes: record.Passes{
			Requested: &record.Request{},
			Last:      &record.Pass{Began: ended.Add(-time.Minute), Ended: ended},
		},
	}
	gen.Passes.Last.Checked = 1000

	if !isTimeToResendAllRows(gen, 0.05, ended.Add(time.Minute)) {
		t.Error("got a long pause after a pass of few rows that waited for its receiver, want none")
	}

	gen.Passes.Last.Checked = 100_000
	if isTimeToResendAllRows(gen, 0.05, ended.Add(18*time.Minute)) ||
		!isTimeToResendAllRows(gen, 0.05, ended.Add(20*time.Minute)) {
		t.Error("got another pause after a pass of one minute, want 19 minutes")
	}

	gen.Sweep = 1
	if isTimeToResendAllRows(gen, 0.05, ended.Add(time.Hour)) {
		t.Error("got a pass before the last one's sweep, want none")
	}
}

func TestOperatorApproval_AllowsNewQueryThatDeletesMostDocuments(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "redis")
	adopt := api.ManageStore{Store: "search", Do: "adopt"}
	if _, err := w.ExecuteStoreCommand(t.Context(), adopt); err == nil {
		t.Error("got no error, want a refusal while nothing waits")
	}

	shrinks := record.Report{Process: "1", Definition: definitionWith("redis, with less")}
	shrinks.Conditions = condition.Set{{Kind: condition.HeldQuery, Effect: condition.NeedsApproval}}
	w.sendReport(shrinks)
	_, err := w.ExecuteStoreCommand(t.Context(), adopt)
	if err != nil || w.sendReport(shrinks).Record.Adopted != shrinks.Definition.Hash {
		t.Errorf("got %v, want the new query adopted", err)
	}
}

func TestUnlistedRejections_AreRetriedByPassIfTargetCanBeRead(t *testing.T) {
	for _, readable := range []bool{true, false} {
		w := newLeaderFixture(t)
		w.reportQuery("1", "query")
		w.editRecord(func(r *record.Record) {
			r.Live, r.Next = r.Next, nil
			r.Live.MoreRejected = true
		})

		gen := w.sendReport(record.Report{
			Process: "1", Definition: definitionWith("query"), Verifiable: readable,
		}).Record.Live
		pass := gen.Passes.Requested != nil
		resends := len(w.pipelines[0].Backfills.View().Backfills) > 0
		if gen.MoreRejected || pass != readable || resends == readable {
			t.Errorf("readable %t: got more rejections %t, a pass %t and a resend %t, want only one retry",
				readable, gen.MoreRejected, pass, resends)
		}
	}
}
