package diagnosis

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// withFailingTenants returns a store of 20 tenants. The first ones lack a column, for ten minutes.
func withFailingTenants(failing int) *Facts {
	tenants := record.Tenants{Known: map[string]string{}}
	var e record.TenantEvent

	for i := range 20 {
		name := fmt.Sprint("t", i)
		tenants.Known[name] = "1"
		if i < failing {
			e.AddFailure(name, documents.InvalidQueryFault(source.Query{Table: name + ".items"}, -1, errors.New("no column c_"+name)))
		}
	}
	tenants.Failing, tenants.Faults = e.Failed, e.Faults

	return &Facts{
		Store:  &api.Store{Name: "items", Generation: "1", StaleStage: api.StagePass, StaleSeconds: 600, StaleBoundSeconds: 75},
		Record: &record.Record{Live: &record.Generation{Name: "1", Tenants: tenants}},
	}
}

func TestFailingTenants_AreOneConditionWithEachCause(t *testing.T) {
	for failing, want := range map[int][]string{
		1: {"1 of 20 tenants fails (t0)", "no column c_t0"},
		3: {"3 of 20 tenants fail (t0, t1 and t2)", "c_t0", "c_t1", "c_t2"},
		7: {"7 of 20 tenants fail", "c_t4; the causes of 2 more tenants"},
	} {
		all := Conditions(withFailingTenants(failing))
		if len(all) != 1 || all[0].Fix != fixTenantSchema {
			t.Fatalf("got %+v, want one condition, whose fix leaves the query alone", all)
		}

		for _, part := range want {
			if got := all[0].What + "\n" + all[0].RowData; !strings.Contains(got, part) {
				t.Errorf("got %q, want %q in it", got, part)
			}
		}
		for _, text := range []condition.Text{all[0].ForVisitor(), all[0].WithoutRowData()} {
			if text.What != all[0].What || strings.Contains(fmt.Sprint(text), "c_t0") {
				t.Errorf("got %+v, want the headline without any cause", text)
			}
		}
	}
}

func TestFailingTenants_HideNoBacklogOfOthers(t *testing.T) {
	f := withFailingTenants(1)
	f.Store.LagSeconds = 120

	got := Conditions(f).OfKind(condition.Lag)
	if got == nil || !strings.Contains(got.What, "2.0 min behind") || strings.Contains(got.Fix, "reconcile_share") {
		t.Errorf("got %+v, want the lag of the other tenants, without advice about passes", got)
	}
}
