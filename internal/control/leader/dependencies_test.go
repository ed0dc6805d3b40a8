package leader

import (
	"log/slog"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestInitialLoad_WaitsUntilQueryTablesAreTracked(t *testing.T) {
	w := newLeaderFixture(t)
	shop := &w.pipelines[0]
	shop.Dependencies = dependency.New(dependency.Config{
		Router: new(route.Router), Logger: slog.New(slog.DiscardHandler),
	})

	r := record.Report{Process: "1", Definition: definitionWith("query"), Ready: true}
	gen := w.sendReport(r).Record.Next
	if !w.mustWaitForTableCapture("search", gen, shop) {
		t.Error("got a load that starts, want it to wait for the dependencies")
	}

	r.Event = &record.Event{Generation: gen.Name, Trace: &source.Trace{Fingerprint: "a"}}
	gen = w.sendReport(r).Record.Next
	if gen.Trace == nil || gen.Followed != "" || !w.mustWaitForTableCapture("search", gen, shop) {
		t.Errorf("got %+v, want stored dependencies, and a fill that waits for the pipeline to follow them", gen)
	}

	generations := w.GenerationsOfPipeline("shop")
	if len(generations) != 1 || generations[0].Group != record.ConsumerGroupName("k", "search", gen.Name) ||
		len(w.GenerationsOfPipeline("other")) > 0 {
		t.Fatalf("got the generations %+v, want that of the store, for its pipeline alone", generations)
	}
	generation := &w.GenerationsOfPipeline("shop")[0]
	err := w.RequestPass(t.Context(), generation, "why", source.CauseUnknown, source.Commit{Xid: 7}, source.TenantScope{})
	if err != nil || w.sendReport(r).Record.Next.Passes.Requested.Xid != 7 {
		t.Errorf("got %v, want a stored request that waits for the commit", err)
	}
}

func TestStatus_WarnsIfChangesToJoinedTablesDoNotReachStore(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "query")
	w.editRecord(func(r *record.Record) { r.Live, r.Next = r.Next, nil })
	w.sendReport(record.Report{Process: "1", Definition: definitionWith("query"), Ready: true})

	w.expectFault("does not track the joined tables of the store's query yet")
}
