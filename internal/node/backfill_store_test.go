package node

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// An older node would stop for good at the command of a backfill.
func TestNoBackfillBeginsBeforeAllNodesKnowThem(t *testing.T) {
	f := newFleet(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	store := f.nodes["a"].pipelines[0].backfills
	f.older["c"] = true
	if err := store.Ready(t.Context(), false); err == nil || !strings.Contains(err.Error(), "node c is of a release that knows no backfills") {
		t.Errorf("got %v, want the older node", err)
	}
	f.older["c"], f.gone["b"] = false, true
	if err := store.Ready(t.Context(), false); err == nil || !strings.Contains(err.Error(), "node b does not answer") {
		t.Errorf("got %v, want the node that does not answer: it may be an older one", err)
	}
	f.backfilled = true
	if err := store.Ready(t.Context(), false); err != nil {
		t.Errorf("got %v, want later ones not to wait for a node that is away", err)
	}
	f.backfilled, f.gone["b"], f.older["a"] = false, false, true
	if _, err := f.nodes["b"].operator.Operate(t.Context(), api.StartBackfill{Pipeline: "shop", Table: "t"}); err == nil || !strings.HasSuffix(err.Error(), "node a is of a release that knows no backfills; to fix: upgrade all nodes to this release") {
		t.Errorf("got %v, want the leader that would not know the order", err)
	}
	f.older["a"] = false
	if err := store.Ready(t.Context(), false); err != nil {
		t.Errorf("got %v, want nothing in the way", err)
	}
}

// An older node would take the backfill for one of the whole table, or drop it, if it led.
func TestTouchedRowsAreNotLookedUpWhileANodeDoesNotKnowTouches(t *testing.T) {
	f := newFleet(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	store := f.nodes["a"].pipelines[0].backfills
	f.backfilled, f.older["c"] = true, true
	if err := store.Ready(t.Context(), true); err == nil || !strings.Contains(err.Error(), "node c is of a release that knows no touches") {
		t.Errorf("got %v, want the older node", err)
	}
	f.older["c"], f.gone["b"] = false, true
	if err := store.Ready(t.Context(), true); err != nil {
		t.Errorf("got %v, want the rows not to wait for a node that is away", err)
	}
	store = f.nodes["c"].pipelines[0].backfills
	f.gone["b"] = false
	if err := store.Ready(t.Context(), true); err != nil || !store.all {
		t.Errorf("got %v, want that all nodes know touches, and are not asked again", err)
	}
}

func TestAGapThatWaitsForAnUpgradeSaysSo(t *testing.T) {
	f := newFleet(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.covered["shop"], f.gaps = []string{"t"}, []source.Gap{{Table: "t", From: "1", To: "2", Cause: "a lost slot"}}
	f.older["b"], f.older["c"] = true, true
	for _, tt := range []struct {
		want    string
		closing bool
	}{
		{"upgrade all nodes to this release: nodes b and c are of a release that knows no backfills", false},
		{"wait: a backfill closes it", true},
	} {
		for _, id := range []string{"a", "b"} { // b asks the leader
			if gaps := f.nodes[id].report.Status(t.Context()).Gaps; len(gaps) != 1 || gaps[0].Fix != tt.want || gaps[0].Closing != tt.closing {
				t.Errorf("node %s: got the gaps %+v, want one with closing %t and %q", id, gaps, tt.closing, tt.want)
			}
		}
		clear(f.older)
	}
}

func TestBackfillsAreCountedByWhatBecomesOfThem(t *testing.T) {
	var fills []raftstate.Backfill
	for i, data := range []string{
		`{"why":"gap","state":"running"}`, `{"why":"order","state":"running"}`, `{"why":"refresh","state":"running"}`,
		`{"why":"gap","state":"running","error":"GRANT"}`, `{"why":"refresh","state":"running","error":"GRANT"}`,
		`{"why":"order","state":"paused","error":"GRANT"}`, `{"why":"order","state":"done"}`, `{"why":"order","state":"failed","error":"syntax"}`, `{"why":"gap","state":"canceled"}`,
	} {
		fills = append(fills, raftstate.Backfill{ID: uint64(i + 1), Revision: 1, Data: data})
	}
	if got, want := countBackfills((&backfills{}).decoded(fills)), (api.BackfillCounts{Running: 2, Waiting: 2, Paused: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAGapWhoseBackfillWasCanceledNamesTheCommandThatClosesIt(t *testing.T) {
	gap := source.Gap{Table: "public.items", From: "1", To: "2", Cause: "a lost slot"}
	for state, want := range map[backfill.State]string{backfill.Canceled: "kafkasync backfill start shop --table public.items", backfill.Running: "wait: backfill 7 closes it, and has sent 0 rows"} {
		data, err := json.Marshal(backfill.Backfill{Table: gap.Table, Why: backfill.Closing, State: state, Gaps: []source.Gap{gap}})
		if err != nil {
			t.Fatal(err)
		}
		var status api.Status
		r := &report{pipelines: []managedPipeline{{name: "shop", backfills: &backfills{mode: backfill.All}}}}
		r.addBackfills(&status, raftstate.Status{Pipelines: []raftstate.Pipeline{{Name: "shop", Gaps: []source.Gap{gap}, Backfills: []raftstate.Backfill{{ID: 7, Revision: 1, Data: string(data)}}}}})
		if len(status.Gaps) != 1 || status.Gaps[0].Fix != want {
			t.Errorf("%s: got the gaps %+v, want one with %q", state, status.Gaps, want)
		}
	}
}

func TestWhatWasRepairedIsShownForADay(t *testing.T) {
	began := time.Now().Add(-time.Hour)
	gaps := []source.Gap{{Table: "public.items", To: "1", Cause: source.Existing}, {Table: "public.items", To: "2", Cause: "a lost slot"}}
	for name, tt := range map[string]struct {
		ended, read time.Time
		want        string
	}{
		"no consumer is known to have read it": {began.Add(time.Minute), time.Time{}, api.SentAgain},
		"a consumer has not read it all":       {began.Add(time.Minute), began.Add(30 * time.Second), api.SentAgain},
		"all have read it":                     {began.Add(time.Minute), began.Add(2 * time.Minute), api.Healed},
		"two days ago":                         {began.Add(-48 * time.Hour), began, ""},
	} {
		data, err := json.Marshal(backfill.Backfill{Table: "public.items", Why: backfill.Closing, State: backfill.Done, Topic: "items", Gaps: gaps, Rows: 7, Began: began, Ended: tt.ended})
		if err != nil {
			t.Fatal(err)
		}
		r := &report{consumers: &consumers{}}
		r.consumers.read.Store(&readByAll{"items": {read: tt.read}})
		var status api.Status
		r.addBackfills(&status, raftstate.Status{Pipelines: []raftstate.Pipeline{{Name: "shop", Backfills: []raftstate.Backfill{{ID: 7, Revision: 1, Data: string(data)}}}}})
		got := ""
		if len(status.Repairs) > 0 {
			got = status.Repairs[0].State
		}
		if got != tt.want || len(status.Repairs) > 1 || len(status.Backfills) != 0 {
			t.Errorf("%s: got %+v and the backfills %+v, want %q", name, status.Repairs, status.Backfills, tt.want)
		}
	}
}
