package compare

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// oneTenant is a database whose only tenant, t, has the fixture's rows.
type oneTenant struct {
	source.Loader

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
func (f *fixture) loadTenant(rows int) {
	db := oneTenant{rows: rebindable{f.World}}
	analyze := func(context.Context, source.Query) (*source.Trace, error) { return &source.Trace{}, nil }
	q := source.Query{Table: "*.products", Tenants: &source.Tenants{Match: "*", Field: "tenant"}}
	reader := tenant.NewDirectory(tenant.Database{Loader: db, Analyze: analyze}, q).NewReader()

	f.cfg.Loader = write.NewLoader(f.WriteConfig(), reader)
	f.cfg.Writer = write.NewWriter(f.WriteConfig(), f.cfg.Loader)

	f.catchUp = func() error { return nil }

	f.SetRows(0, rows, "name")
	f.Record.Live.RequestFullPass("the load", source.Commit{})
	f.reconcile()
	f.Loads = 0
}

func TestDeleteGuard_HoldsIfTenantIsSwappedInMidScan(t *testing.T) {
	const rows = 6000
	for _, kept := range []int{0, rows / 5} {
		for _, loads := range []int{rows / 4, rows} {
			withFixture(t, 0, func(t *testing.T, r *fixture) {
				r.loadTenant(rows)
				r.swapAfter(loads, rows, kept)

				r.Record.Live.RequestFullPass("a test", source.Commit{})
				if got := r.reconcile(); got.Deleted != 0 || got.Held != int64(rows-kept) {
					t.Errorf("%d rows left after %d loads: got %+v, want all deletes withheld",
						kept, loads, got.PassProgress)
				}
			})
		}
	}
}

func TestDeleteGuard_SparesTenantThatIsDroppedDuringPass(t *testing.T) {
	const rows = 6000
	for name, test := range map[string]struct {
		census      record.TenantEvent
		wantDropped int64
	}{
		"a drop":         {record.TenantEvent{Emptied: []string{"t"}}, rows},
		"another's drop": {record.TenantEvent{Emptied: []string{"other"}}, 0},
		"no drop":        {record.TenantEvent{Compare: []string{"t"}}, 0},
	} {
		withFixture(t, 0, func(t *testing.T, r *fixture) {
			r.loadTenant(rows)
			r.swapAfter(rows/4, rows, 0)
			r.catchUp = func() error {
				return r.Send(t.Context(), record.Event{Generation: r.cfg.Generation, Tenants: &test.census})
			}

			r.Record.Live.RequestFullPass("a test", source.Commit{})
			got := r.reconcile()

			wantHeld := rows - test.wantDropped
			if got.Dropped != test.wantDropped || got.Held != wantHeld || int64(len(r.ExistingIDs())) != wantHeld {
				t.Errorf("%s: got %+v, want %d documents dropped, and %d withheld",
					name, got.PassProgress, test.wantDropped, wantHeld)
			}
		})
	}
}

func TestDeleteGuard_HoldsOnlyUnexplainedDeletesOfTenant(t *testing.T) {
	const rows = 200
	for name, c := range map[string]struct {
		cause      source.PassCause
		row        string
		fails      bool
		wantIsHeld bool
	}{
		"a logged change": {cause: source.CauseLoggedRows, row: "hidden"},
		"a routine gap":   {cause: source.CauseRoutineGap},

		"missing rows":              {cause: source.CauseLoggedRows, wantIsHeld: true},
		"DDL":                       {cause: source.CauseUnknown, row: "hidden", wantIsHeld: true},
		"a failure during the pass": {cause: source.CauseLoggedRows, row: "hidden", fails: true, wantIsHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 0, func(t *testing.T, r *fixture) {
				r.loadTenant(rows)
				r.track()
				if c.fails {
					r.catchUp = func() error {
						return r.Send(t.Context(), record.Event{Generation: r.cfg.Generation, Tenants: &record.TenantEvent{
							Failed: []string{"t"}, Faults: map[string]*kafkasync.Fault{"t": {What: "a column is missing"}},
						}})
					}
				}

				r.SetRows(0, rows, c.row)
				r.request(c.cause)
				r.reconcile()

				if c.wantIsHeld {
					r.requireDocuments(rows, rows)
				} else {
					r.requireDocuments(0, 0)
				}
			})
		})
	}
}

// choosyTarget refuses all new content of the first rows of the tenant t.
type choosyTarget struct {
	target.Writer

	firstAccepted string
}

func (c choosyTarget) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	rejected := map[string]error{}
	accepted := slicesx.WithoutFunc(docs, func(d target.Document) bool {
		if d.Body != nil && d.ID < `["t","`+c.firstAccepted {
			rejected[d.ID] = target.ContentError{Err: errors.New("the mapping is broken")}
		}
		return rejected[d.ID] != nil
	})

	_, err := c.Writer.Write(ctx, generation, accepted)
	return rejected, err
}

func TestDeleteGuard_KeepsBrokenMappingFromEmptyingTenant(t *testing.T) {
	const rows = 1000
	for _, c := range []struct {
		refused, wantLeft int
		wantHeldTenants   []string
	}{
		{300, 700, nil},
		{rows, rows - record.MaxListedRejections, []string{"t"}},
	} {
		withFixture(t, 0, func(t *testing.T, r *fixture) {
			r.loadTenant(rows)
			cfg := r.WriteConfig()
			cfg.Target.Writer = choosyTarget{r.World, memtest.Key(c.refused)}
			r.cfg.Writer = write.NewWriter(cfg, r.cfg.Loader)

			r.SetRows(0, c.refused, "new")
			r.track()
			r.request(source.CauseLoggedRows)

			got := r.reconcile()
			if left := len(r.ExistingIDs()); left != c.wantLeft || !slices.Equal(got.HeldTenants, c.wantHeldTenants) {
				t.Errorf("%d refused: got %d documents and %+v, want %d, and a hold for %v",
					c.refused, left, got.PassProgress, c.wantLeft, c.wantHeldTenants)
			}
		})
	}
}
