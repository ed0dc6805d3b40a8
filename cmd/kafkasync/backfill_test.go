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
	of := func(id uint64, why, state string) api.Backfill {
		return api.Backfill{ID: id, Pipeline: "shop", Table: "public.products", Why: why, State: state}
	}
	led := func(all ...api.Backfill) api.Status {
		return api.Status{Cluster: api.Cluster{Leader: "a"}, Backfills: all}
	}
	unsent := led()
	unsent.Gaps = []api.Gap{{Pipeline: "shop", Table: "public.products", To: "0/1", Closing: true}}
	start, list := []string{"backfill", "start", "shop", "--table", "public.*", "--watch"}, []string{"backfill", "list", "--watch"}
	for name, tt := range map[string]struct {
		command     []string
		inspections []api.Status
		exit        int
	}{
		"all well":                     {start, []api.Status{led(of(1, "order", "done"), of(2, "order", "done"))}, 0},
		"a failure at the first look":  {start, []api.Status{led(of(1, "order", "failed"), of(2, "order", "done"))}, 1},
		"a failure that is gone later": {start, []api.Status{led(of(1, "order", "failed"), of(2, "order", "running")), led(of(2, "order", "done"))}, 1},
		"a failure of another one":     {start, []api.Status{led(of(1, "order", "done"), of(2, "order", "done"), of(3, "order", "failed"))}, 0},
		"a node that has just started": {start, []api.Status{{}, led(), led(of(1, "order", "done"), of(2, "order", "failed"))}, 1},
		"a list with an old failure": {
			list, []api.Status{led(of(1, "order", "failed"), of(2, "gap", "running")), led(of(1, "order", "failed"), of(2, "gap", "done"))}, 0,
		},
		"a list with a new failure": {
			list, []api.Status{led(of(1, "order", "done"), of(2, "gap", "running")), led(of(1, "order", "done"), of(2, "gap", "failed"))}, 1,
		},
		"a list with nothing but refresh":                 {list, []api.Status{led(of(1, "refresh", "running"), of(2, "refresh", "paused"))}, 0},
		"a list without a backfill that has yet to begin": {list, []api.Status{unsent, led(of(1, "gap", "done"))}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var inspected atomic.Int32
			address := node(t, func(w http.ResponseWriter, r *http.Request) {
				var answer any = api.Result{Done: true, Backfills: []api.Backfill{of(1, "order", "running"), of(2, "order", "running")}}
				if r.Method == http.MethodGet {
					answer = tt.inspections[min(int(inspected.Add(1)), len(tt.inspections))-1]
				}
				if err := json.NewEncoder(w).Encode(answer); err != nil {
					t.Errorf("answering: %v", err)
				}
			})
			got := command(t.Context(), append(tt.command, "-c", configFile(t, "http: {listen: '"+address+"', token: s3cret}"))...)
			if got.exit != tt.exit || got.stderr != "" || int(inspected.Load()) != len(tt.inspections) {
				t.Errorf("got %+v after %d looks, want exit status %d after %d", got, inspected.Load(), tt.exit, len(tt.inspections))
			}
		})
	}
}

func TestBackfillList_NamesTablesWhoseBackfillHasNotStarted(t *testing.T) {
	var s api.Status
	address := node(t, func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(s); err != nil {
			t.Errorf("answering: %v", err)
		}
	})
	lists := func(exit int, want string) {
		t.Helper()
		if got := command(t.Context(), "backfill", "list", "--address", address); got.exit != exit || !strings.Contains(got.stdout+got.stderr, want) {
			t.Errorf("got %+v, want exit status %d and %q", got, exit, want)
		}
	}
	lists(1, "the cluster has no leader") // it may have just started, and not know them yet
	s.Cluster.Leader = "a"
	lists(0, "There are no backfills.\n")
	s.Gaps = []api.Gap{
		{Pipeline: "shop", Table: "public.a", To: "0/1", Closing: true},
		{Pipeline: "shop", Table: "public.a", To: "0/2", Closing: true},
		{Pipeline: "shop", Table: "public.b", Closing: true},
		{Pipeline: "shop", Table: "public.c", To: "0/1"},
		{Pipeline: "shop", Table: "public.d", To: "0/1", Closing: true},
	}
	s.Backfills = []api.Backfill{{ID: 1, Pipeline: "shop", Table: "public.d", Why: "gap", State: "running"}}
	lists(0, "\nThe backfill of public.a has not started yet.\n")
}
