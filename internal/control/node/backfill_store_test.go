package node

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source"
)

// An older node would halt permanently at a backfill's Raft command.
func TestBackfill_IsRefusedWhileANodeRunsAReleaseWithoutBackfills(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	store := f.nodes["a"].pipelines[0].Backfills
	f.older["c"] = true
	err := store.CheckNodesSupportBackfills(t.Context(), false)
	if err == nil || !strings.Contains(err.Error(), "node c runs a release that does not support backfills") {
		t.Errorf("got %v, want the older node", err)
	}

	f.older["c"] = false
	f.gone["b"] = true
	err = store.CheckNodesSupportBackfills(t.Context(), false)
	if err == nil || !strings.Contains(err.Error(), "node b does not respond") {
		t.Errorf("got %v, want the node that does not answer: it may be an older one", err)
	}

	f.backfilled = true
	if err := store.CheckNodesSupportBackfills(t.Context(), false); err != nil {
		t.Errorf("got %v, want later backfills not to wait for a node that is down", err)
	}

	f.backfilled = false
	f.gone["b"] = false
	f.older["a"] = true
	_, err = f.nodes["b"].operator.ExecuteCommand(t.Context(), api.StartBackfill{Pipeline: "shop", Table: "t"})
	if err == nil ||
		!strings.HasSuffix(err.Error(), "node a runs a release that does not support backfills; "+
			"to fix: upgrade the older nodes, so that all nodes run the same release") {
		t.Errorf("got %v, want a refusal that names the outdated leader", err)
	}

	f.older["a"] = false
	if err := store.CheckNodesSupportBackfills(t.Context(), false); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}

// As the leader, an older node would run the backfill on the whole table, or drop it.
func TestTouchBackfill_WaitsUntilReachableNodesAreUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
		store := f.nodes["a"].pipelines[0].Backfills
		f.backfilled = true
		f.older["c"] = true
		err := store.CheckNodesSupportBackfills(t.Context(), true)
		if err == nil || !strings.Contains(err.Error(), "node c runs a release that does not support touches") {
			t.Errorf("got %v, want the older node", err)
		}

		f.older["c"] = false
		f.gone["b"] = true
		if err := store.CheckNodesSupportBackfills(t.Context(), true); err != nil {
			t.Errorf("got %v, want the rows not to wait for a node that is away", err)
		}

		store = f.nodes["c"].pipelines[0].Backfills
		f.gone["b"] = false
		if err := store.CheckNodesSupportBackfills(t.Context(), true); err != nil {
			t.Errorf("got %v, want no error once all nodes support touches", err)
		}

		time.Sleep(time.Hour) //nolint:forbidigo // the bubble's time
		f.older["a"] = true
		if err := store.CheckNodesSupportBackfills(t.Context(), true); err != nil {
			t.Errorf("got %v, want no error: the nodes are not asked again", err)
		}
	})
}

func TestStatus_ReportsThatOutdatedNodeBlocksBackfill(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.covered["shop"] = []string{"t"}
	f.gaps = []source.Gap{{Table: "t", From: "1", To: "2", Cause: "a lost slot"}}
	f.older["b"], f.older["c"] = true, true

	for _, tt := range []struct {
		want    string
		closing bool
	}{
		{
			"upgrade the older nodes, so that all nodes run the same release: " +
				"nodes b and c run a release that does not support backfills",
			false,
		},
		{"wait: a backfill will resend the table", true},
	} {
		for _, id := range []string{"a", "b"} { // b asks the leader
			gaps := f.nodes[id].report.Status(t.Context()).Gaps
			if len(gaps) != 1 || gaps[0].Fix != tt.want || gaps[0].Closing != tt.closing {
				t.Errorf("node %s: got the gaps %+v, want one with closing %t and %q", id, gaps, tt.closing, tt.want)
			}
		}
		clear(f.older)
	}
}
