package api_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// tenantStatus has a gap, a backfill, a repair and a notice for the table of each tenant.
func tenantStatus(tenants int) api.Status {
	p := api.Pipeline{
		Name:             "shop",
		Tables:           []string{"public.plans"},
		Topics:           map[string]string{"public.plans": "plans"},
		ChangesPerSecond: map[string]float64{},
	}
	var s api.Status

	for i := range tenants {
		table := fmt.Sprintf("tenant_%d.products", i)
		p.Tables = append(p.Tables, table)
		p.Topics[table] = "products"
		p.ChangesPerSecond[table] = 2

		s.Gaps = append(s.Gaps, api.Gap{Pipeline: "shop", Table: table, To: "9", Cause: "a lost slot", Closing: true})
		s.Backfills = append(s.Backfills, api.Backfill{
			ID: uint64(i + 1), Pipeline: "shop", Table: table, State: "running", Rows: 5,
		})
		s.Repairs = append(s.Repairs, api.Repair{Pipeline: "shop", Table: table, Rows: 10})
		s.Notices = append(s.Notices, api.Notice{Pipeline: "shop", Table: table})
	}

	s.Pipelines = []api.Pipeline{p}
	return s
}

func TestSummarized_FoldsTenantsButNothingThatNeedsAnOperator(t *testing.T) {
	const pattern = "tenant_*.products"
	full := tenantStatus(100)
	full.Gaps[7].Closing = false
	full.Backfills[8].Error = "the table is locked"
	full.Backfills[9].State = "paused"

	got := full.Summarized()

	p := got.Pipelines[0]
	want := []string{"public.plans", pattern + " (100 tables)"}
	if !slices.Equal(p.TableLabels(), want) || p.CountTables() != 101 {
		t.Errorf("got %q and %d tables, want %q and 101", p.TableLabels(), p.CountTables(), want)
	}
	if len(p.Topics) != 2 || p.Topics[pattern] != "products" || len(p.ChangesPerSecond) != 1 ||
		p.ChangesPerSecond[pattern] != 200 {
		t.Errorf("got %v and %v, want the topic and the total rate under the pattern", p.Topics, p.ChangesPerSecond)
	}

	if len(got.Gaps) != 2 || got.Gaps[0].Table != pattern || got.Gaps[0].Count != 99 || got.Gaps[1] != full.Gaps[7] {
		t.Errorf("got %+v, want 99 gaps together, and the one that stays open", got.Gaps)
	}
	if len(got.Backfills) != 3 || got.Backfills[0].Count != 98 || got.Backfills[0].Rows != 98*5 ||
		!slices.Equal(got.Backfills[1:], full.Backfills[8:10]) {
		t.Errorf("got %+v, want 98 backfills together, and the waiting and the paused one", got.Backfills)
	}
	if len(got.Repairs) != 1 || got.Repairs[0].Count != 100 || got.Repairs[0].Rows != 1000 {
		t.Errorf("got %+v, want all repairs together", got.Repairs)
	}
	fix := "kafkasync backfill start shop --table '" + pattern + "'"
	if len(got.Notices) != 1 || got.Notices[0].Fix != fix {
		t.Errorf("got %+v, want all notices together, with the fix %q", got.Notices, fix)
	}

	if again := got.Summarized(); !reflect.DeepEqual(again, got) {
		t.Errorf("got %+v from a summary, want it unchanged", again)
	}
	if !reflect.DeepEqual(full.Pipelines, tenantStatus(100).Pipelines) {
		t.Error("got the full status changed, want it unchanged")
	}
}

func TestSummarized_ListsFewTenants(t *testing.T) {
	if got := tenantStatus(20).Summarized(); len(got.Pipelines[0].Tables) != 21 || len(got.Gaps) != 20 {
		t.Errorf("got %+v, want every table", got)
	}
}

func TestCommonPattern_KeepsWholeCharacters(t *testing.T) {
	for want, names := range map[string][]string{
		"a.t": {"a.t", "a.t"}, "*.t": {"a.t", "b.t"},
		"t1*.t": {"t1.t", "t11.t"}, "k*.t": {"kä.t", "kö.t"}, "*": {"ä", "Ĥ"},
	} {
		if got := api.CommonPattern(names); got != want {
			t.Errorf("%q: got %q, want %q", names, got, want)
		}
	}
}
