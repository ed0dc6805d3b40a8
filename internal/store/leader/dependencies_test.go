package leader

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// withPeer is a cluster with one more node, which reports a given feature level.
type withPeer struct {
	Records
	level int
}

func (p *withPeer) Status() raftstate.Status {
	s := p.Records.Status()
	s.Nodes = append(s.Nodes, raftstate.Member{ID: "b"})
	return s
}

func (p *withPeer) AskNode(context.Context, string, []byte) ([]byte, error) {
	return json.Marshal(cluster.SelfReport{Level: p.level})
}

func TestInitialLoad_WaitsUntilQueryTablesAreTrackedUnlessNodeIsTooOld(t *testing.T) {
	w := newLeaderFixture(t)
	peer, shop := &withPeer{w.records, raftstate.PausesSince}, &w.pipelines[0]
	w.records = peer
	shop.Dependencies = dependency.New(dependency.Config{Router: new(route.Router), Logger: slog.New(slog.DiscardHandler)})
	r := record.Report{Process: "1", Definition: definitionWith("query"), Ready: true, Derives: true}
	f := w.sendReport(r).Record.Next
	if !w.mustWaitForTableTracking("search", f, &r, shop) || w.mustWaitForTableTracking("search", f, &record.Report{}, shop) {
		t.Error("want that a fill waits for dependencies only if its process derives them")
	}

	r.Event = &record.Event{Generation: f.Name, Trace: &source.Trace{Fingerprint: "a"}}
	if f = w.sendReport(r).Record.Next; f.Trace != nil || !strings.Contains(f.Passes.Regular, "node b") || w.mustWaitForTableTracking("search", f, &r, shop) {
		t.Errorf("got %+v, want a fill that starts with regular passes in place of dependencies", f)
	}

	peer.level = raftstate.Level
	if f = w.sendReport(r).Record.Next; f.Trace == nil || f.Followed != "" || !w.mustWaitForTableTracking("search", f, &r, shop) {
		t.Errorf("got %+v, want stored dependencies, and a fill that waits for the pipeline to follow them", f)
	}
	if generations := w.Generations("shop"); len(generations) != 1 || generations[0].Group != record.GroupName("k", "search", f.Name) || len(w.Generations("other")) > 0 {
		t.Fatalf("got the fills %+v, want that of the store, for its pipeline alone", generations)
	}
	if err := w.RequestPass(t.Context(), &w.Generations("shop")[0], "why", source.Commit{Xid: 7}); err != nil || w.sendReport(r).Record.Next.Passes.Requested.Xid != 7 {
		t.Errorf("got %v, want a stored request that waits for the commit", err)
	}
}

func TestStatus_WarnsIfTablesOfQueryAreNotTracked(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "query")
	w.editRecord(func(r *record.Record) { r.Served, r.Next = r.Next, nil })
	w.sendReport(record.Report{Process: "1", Definition: definitionWith("query"), Ready: true, Derives: true})
	w.expectFault("does not track the joined tables of the store's query yet")
}
