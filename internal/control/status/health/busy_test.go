package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
)

func TestStoreStatus_NamesBusyTable(t *testing.T) {
	for stale, problems := range map[float64]int{12: 0, 90: 1} {
		s := &api.Store{Name: "search", StaleSeconds: stale, StaleBoundSeconds: 60, StaleStage: api.StageDeferred}
		deferred := &api.DeferredRows{Rows: 3, Column: "sales", StaleSeconds: stale}
		s.Tables = []api.StoreTable{
			{Name: "public.products", Mode: api.TableTraced, Updates: 500},
			{Name: "public.sellers", Mode: api.TableTraced, Updates: 9500, Deferred: deferred},
		}

		for _, want := range []string{
			"public.sellers (95%), public.products (5%)",
			"public.sellers.sales in 3 rows", "remove sales from the query",
		} {
			if got := fmt.Sprint(ProgressLinesOfStore(s)); !strings.Contains(got, want) {
				t.Errorf("got %s, want %q", got, want)
			}
		}

		got := SingleStoreProblems(diagnosistest.Store(*s))
		if len(got) != problems || problems > 0 && !strings.Contains(got[0].Detail, "public.sellers.sales") {
			t.Errorf("got the problems %+v after %v s, want %d about the column", got, stale, problems)
		}
	}
}

func TestStoreStatus_ShowsProgressOfLargeLookup(t *testing.T) {
	s := &api.Store{Name: "search", Tables: []api.StoreTable{
		{
			Name:     "public.categories",
			Mode:     api.TableTraced,
			Deferred: &api.DeferredRows{Rows: 1, Column: "name", Large: true, Unsent: 15000},
		},
	}}
	got := fmt.Sprint(ProgressLinesOfStore(s))
	if !strings.Contains(got, "15,000 documents to go") || strings.Contains(got, "repeat_share") {
		t.Errorf("got %s, want the documents that are left, and no advice about busy rows", got)
	}
}
