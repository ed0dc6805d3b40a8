package compare

import (
	"context"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// oneTenant is a database whose only tenant, t, has the fixture's rows.
type oneTenant struct {
	source.Loader
	source.TenantCatalog

	rows rebindable
}

type rebindable struct{ source.Documents }

func (r rebindable) WithQuery(source.Query) source.Documents { return r }
func (r rebindable) KeysOnly() source.Documents              { return rebindable{r.Documents.KeysOnly()} }

func (o oneTenant) NewDocumentReader(source.Query) source.Documents { return o.rows }

func (oneTenant) ResultColumns(context.Context, source.Query) ([]source.ResultColumn, error) {
	return []source.ResultColumn{{Name: "id", Type: source.TypeText, Key: true}}, nil
}

func (oneTenant) ListTables(context.Context, string, []string) ([]source.TableState, error) {
	return []source.TableState{{Schema: "t", Name: "products"}}, nil
}

// loadTenant turns an empty fixture into a loaded store with tenants.
func (r *fixture) loadTenant(rows int) {
	db := oneTenant{rows: rebindable{r.World}}
	analyze := func(context.Context, source.Query) (*source.Trace, error) { return &source.Trace{}, nil }
	q := source.Query{Table: "*.products", Tenants: &source.Tenants{Match: "*", Field: "tenant"}}
	reader := tenant.NewDirectory(tenant.Database{Loader: db, Catalog: db, Analyze: analyze}, q).NewReader()

	r.cfg.Loader = write.NewLoader(r.WriteConfig(), reader)
	r.cfg.Writer = write.NewWriter(r.WriteConfig(), r.cfg.Loader)

	r.SetRows(0, rows, "name")
	r.Record.Served.RequestReconciliation("the load", source.Commit{})
	r.reconcile()
	r.Loads = 0
}

func TestDeleteGuard_HoldsIfTenantIsSwappedInMidScan(t *testing.T) {
	const rows = 6000
	for _, kept := range []int{0, rows / 5} {
		for _, loads := range []int{rows / 4, rows} {
			withFixture(t, 0, func(t *testing.T, r *fixture) {
				r.loadTenant(rows)
				r.swapAfter(loads, rows, kept)

				r.Record.Served.RequestReconciliation("a test", source.Commit{})
				if got := r.reconcile(); got.Deleted != 0 || got.Held != int64(rows-kept) {
					t.Errorf("%d rows left after %d loads: got %+v, want all deletes withheld", kept, loads, got.PassProgress)
				}
			})
		}
	}
}

func TestReconcile_WidensRegularPassWithinBackgroundShare(t *testing.T) {
	withFixture(t, 0, func(t *testing.T, r *fixture) {
		r.backgroundShare = 0.01
		r.restart()
		r.loadTenant(10)

		r.Record.Served.Passes.Regular = "a cascade"
		r.Record.Served.Passes.RegularOnly = []string{"t"}
		r.Record.Served.Passes.Last.Work = time.Minute

		for hour, want := range []bool{false, true} {
			wait.For(t.Context(), time.Hour)
			if err := r.run(t.Context(), r.reconciler.RunDue); err != nil {
				t.Fatal(err)
			}

			if got := r.Record.Served.Passes.Latest(); got.Why != "a cascade" || got.Widened != want {
				t.Errorf("after %d h: got %+v, want a regular pass with Widened = %t", hour+1, got, want)
			}
		}
	})
}
