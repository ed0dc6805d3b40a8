package leader

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestInstallationID_SurvivesStoreDropAndRestart(t *testing.T) {
	w := newLeaderFixture(t)
	report := record.Report{Process: "1", Definition: definitionWith("q"), Ready: true}
	id := w.sendReport(report).Installation

	w.editRecord(func(r *record.Record) { *r = record.Record{} })
	w.stop()
	w.startLeader(time.Now())

	got, other := w.sendReport(report).Installation, newLeaderFixture(t).sendReport(report).Installation
	if got != id || other == id {
		t.Errorf("got %q after %q, and %q elsewhere, want one id for each installation", got, id, other)
	}
}

func TestTakeoverApproval_ExpiresOnceIndexIsLive(t *testing.T) {
	for name, allow := range map[string]func(*leaderFixture, record.Report) error{
		"store adopt": func(w *leaderFixture, r record.Report) error {
			w.sendReport(r)
			_, err := w.ExecuteStoreCommand(t.Context(), api.ManageStore{Store: "search", Do: "adopt"})
			return err
		},
		"recover --adopt-slot before the first report": func(w *leaderFixture, _ record.Report) error {
			w.cfg.Stores[0].Pipeline = "shop"
			return w.AllowTargetTakeover(t.Context(), "shop")
		},
	} {
		w := newLeaderFixture(t)
		report := record.Report{Process: "1", Definition: definitionWith("q"), Ready: true}
		report.Conditions = condition.Set{{Kind: condition.ForeignTarget, Effect: condition.NeedsApproval}}
		report.Definition.Place = "index products"

		if err := allow(w, report); err != nil {
			t.Fatal(err)
		}
		answer := w.sendReport(report)
		if !answer.TakeOver || answer.Record.Next.Adopt {
			t.Errorf("%s: got %+v, want the takeover allowed, and the delete guard in force", name, answer)
		}

		report.Event = &record.Event{Generation: answer.Record.Next.Name, Live: true}
		w.sendReport(report)
		w.editRecord(func(r *record.Record) { r.Live.OrderRebuild() })
		answer = w.sendReport(report)
		if answer.TakeOver || answer.Record.Next == nil {
			t.Errorf("%s: got %+v, want a reindex that may take nothing over", name, answer)
		}
	}
}
