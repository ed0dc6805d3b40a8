package main_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestBackfillWatch_ExitsWhenBackfillsEndAndReportsFailure(t *testing.T) {
	backfill := func(id uint64, why, state string) api.Backfill {
		return api.Backfill{ID: id, Pipeline: "shop", Table: "public.products", Why: why, State: state}
	}
	withLeader := func(all ...api.Backfill) api.Status {
		return api.Status{Cluster: api.Cluster{Leader: "a"}, Backfills: all}
	}

	unsent := withLeader()
	unsent.Gaps = []api.Gap{{Pipeline: "shop", Table: "public.products", To: "0/1", Closing: true}}
	start := []string{"backfill", "start", "shop", "--table", "public.*", "--watch"}
	list := []string{"backfill", "list", "--watch"}

	for name, tt := range map[string]struct {
		command     []string
		inspections []api.Status
		exit        int
	}{
		"all well": {
			start,
			[]api.Status{withLeader(backfill(1, "order", "done"), backfill(2, "order", "done"))},
			0,
		},
		"a failure at the first look": {
			start,
			[]api.Status{withLeader(backfill(1, "order", "failed"), backfill(2, "order", "done"))},
			1,
		},
		"a failure that is gone later": {
			start,
			[]api.Status{
				withLeader(backfill(1, "order", "failed"), backfill(2, "order", "running")),
				withLeader(backfill(2, "order", "done")),
			},
			1,
		},
		"a failure of another one": {
			start,
			[]api.Status{
				withLeader(backfill(1, "order", "done"), backfill(2, "order", "done"), backfill(3, "order", "failed")),
			},
			0,
		},
		"a node that has just started": {
			start,
			[]api.Status{{}, withLeader(), withLeader(backfill(1, "order", "done"), backfill(2, "order", "failed"))},
			1,
		},
		"a list with an old failure": {
			list,
			[]api.Status{
				withLeader(backfill(1, "order", "failed"), backfill(2, "gap", "running")),
				withLeader(backfill(1, "order", "failed"), backfill(2, "gap", "done")),
			},
			0,
		},
		"a list with a new failure": {
			list,
			[]api.Status{
				withLeader(backfill(1, "order", "done"), backfill(2, "gap", "running")),
				withLeader(backfill(1, "order", "done"), backfill(2, "gap", "failed")),
			},
			1,
		},
		"a list with nothing but refresh": {
			list,
			[]api.Status{withLeader(backfill(1, "refresh", "running"), backfill(2, "refresh", "paused"))},
			0,
		},
		"a list without a backfill that has yet to begin": {
			list,
			[]api.Status{unsent, withLeader(backfill(1, "gap", "done"))},
			0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var inspected atomic.Int32
			address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
				var answer any = api.Result{
					Done:      true,
					Backfills: []api.Backfill{backfill(1, "order", "running"), backfill(2, "order", "running")},
				}
				if r.Method == http.MethodGet {
					answer = tt.inspections[min(int(inspected.Add(1)), len(tt.inspections))-1]
				}
				if err := json.NewEncoder(w).Encode(answer); err != nil {
					t.Errorf("answering: %v", err)
				}
			})

			path := configFile(t, "http: {listen: '"+address+"', token: s3cret}")
			got := runCommand(t.Context(), append(tt.command, "-c", path)...)
			if got.exit != tt.exit || got.stderr != "" || int(inspected.Load()) != len(tt.inspections) {
				t.Errorf("got %+v after %d polls, want exit status %d after %d",
					got, inspected.Load(), tt.exit, len(tt.inspections))
			}
		})
	}
}

func TestBackfillList_NamesTablesWhoseBackfillHasNotStarted(t *testing.T) {
	var s api.Status
	address := serveNode(t, func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(s); err != nil {
			t.Errorf("answering: %v", err)
		}
	})

	checkList := func(exit int, want string) {
		t.Helper()
		got := runCommand(t.Context(), "backfill", "list", "--address", address)
		if got.exit != exit || !strings.Contains(got.stdout+got.stderr, want) {
			t.Errorf("got %+v, want exit status %d and %q", got, exit, want)
		}
	}

	checkList(1, "the cluster has no leader") // it may have just started, and not know them yet

	s.Cluster.Leader = "a"
	checkList(0, "There are no backfills.\n")

	s.Gaps = []api.Gap{
		{Pipeline: "shop", Table: "public.a", To: "0/1", Closing: true},
		{Pipeline: "shop", Table: "public.a", To: "0/2", Closing: true},
		{Pipeline: "shop", Table: "public.b", Closing: true},
		{Pipeline: "shop", Table: "public.c", To: "0/1"},
		{Pipeline: "shop", Table: "public.d", To: "0/1", Closing: true},
	}
	s.Backfills = []api.Backfill{{ID: 1, Pipeline: "shop", Table: "public.d", Why: "gap", State: "running"}}
	checkList(0, "\nThe backfill of public.a has not started yet.\n")
}
