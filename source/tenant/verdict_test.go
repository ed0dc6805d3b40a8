package tenant

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// fakeTenants is a database whose tenants have one table. The query scans it unless its Traits are
// "indexed".
type fakeTenants struct {
	source.Loader

	tables    []source.TableState
	view      string // the definition of a shared view
	analyzed  []string
	onAnalyze func()
}

func (f *fakeTenants) add(tenant, traits string, rows int64) {
	f.tables = append(f.tables, source.TableState{Schema: tenant, Name: "products", Traits: traits, Rows: rows})
}

func (f *fakeTenants) ListTables(context.Context, string, []string) ([]source.TableState, error) {
	return f.tables, nil
}

func (f *fakeTenants) ResultColumns(context.Context, source.Query) ([]source.ResultColumn, error) {
	return nil, nil
}

func (f *fakeTenants) analyze(_ context.Context, q source.Query) (*source.Trace, error) {
	f.analyzed = append(f.analyzed, q.Tenant())
	if f.onAnalyze != nil {
		f.onAnalyze()
	}

	table := slicesx.Find(f.tables, func(t source.TableState) bool { return t.Schema == q.Tenant() })

	d := source.Dependency{Table: q.Table}
	if table.Traits != "indexed" {
		d.Scanned = table.Rows
		d.Advice = []source.Advice{{Kind: source.AdviceIndex, Fix: `INDEX "` + table.Schema + `".products;`}}
	}
	return &source.Trace{Fingerprint: f.view, Tables: []source.Dependency{d}}, nil
}

func (f *fakeTenants) directory() *Directory {
	return NewDirectory(Database{Loader: f, Analyze: f.analyze}, queryOf(""))
}

// failing returns the tenants for which the query may not run.
func (f *fakeTenants) failing(t *testing.T) (names []string) {
	d := f.directory()
	for _, table := range f.tables {
		if _, err := d.find(t.Context(), table.Schema, false); err != nil {
			names = append(names, table.Schema)
		}
	}
	return names
}

func TestDirectory_FailsOnlyLargeTenantsWithoutIndex(t *testing.T) {
	var f fakeTenants
	f.add("t_a", "", 10)
	f.add("t_b", "", 20_000)
	f.add("t_c", "", 30_000)
	f.add("t_d", "indexed", 90_000)

	if got, want := f.failing(t), []string{"t_b", "t_c"}; !slices.Equal(got, want) {
		t.Errorf("got the failing tenants %v, want %v", got, want)
	}
	if got, want := slicesx.SortedSet(f.analyzed), []string{"t_a", "t_c", "t_d"}; !slices.Equal(got, want) {
		t.Errorf("got analyses of %v, want the largest of each group: %v", got, want)
	}
}

func TestDirectory_DistrustsTenantThatIsMigratedDuringAnalysis(t *testing.T) {
	var f fakeTenants
	f.add("t_a", "indexed", 30_000)
	f.add("t_b", "indexed", 20_000)
	f.onAnalyze = func() { f.tables[0].Traits = "" }

	if got := f.failing(t); slices.Contains(got, "t_b") {
		t.Errorf("got the failing tenants %v, want no t_b among them", got)
	}
}

func TestDirectory_AnalyzesRareGroupAgainOnlyIfSharedObjectChanges(t *testing.T) {
	var f fakeTenants
	f.add("t_a", "indexed", 1)
	f.add("t_b", "indexed", 1)
	f.add("t_rare", "", 1)
	d := f.directory()

	for _, view := range []string{"old", "old", "new"} {
		f.view = view
		if _, err := d.Analyze(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if want := []string{"t_a", "t_rare", "t_a", "t_a", "t_rare"}; !slices.Equal(f.analyzed, want) {
		t.Errorf("got analyses of %v, want %v", f.analyzed, want)
	}
}

func TestAnalyze_AdvisesEveryTenantButStoresFew(t *testing.T) {
	var f fakeTenants
	f.add("t_indexed", "indexed", 1)
	for n := range 100 {
		f.add(fmt.Sprint("t_", n), strconv.Itoa(n%5), 1)
	}
	d := f.directory()

	tests := []struct {
		name           string
		analyze        func(context.Context) (*source.Trace, error)
		wantStatements int
	}{
		{"Analyze", d.Analyze, 100},
		{"AnalyzeBriefly", d.AnalyzeBriefly, maxStoredFixes},
	}

	for _, tt := range tests {
		trace, err := tt.analyze(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if got := strings.Count(trace.Tables[0].Advice[0].Fix, "INDEX"); got != tt.wantStatements {
			t.Errorf("%s: got %d statements, want %d", tt.name, got, tt.wantStatements)
		}
		if got := len(trace.Groups); got != 1 {
			t.Errorf("%s: got %d stored groups, want 1", tt.name, got)
		}
	}
}

func TestDirectory_TracksTenantsThatComeAndGoBetweenListings(t *testing.T) {
	var f fakeTenants
	f.add("t_b", "indexed", 1)
	d := f.directory()

	expectTenants := func(step string, want ...string) {
		t.Helper()

		if got, err := d.Names(t.Context()); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got the names %v and %v, want %v", step, got, err, want)
		}
		if got := tenantsOf(d.groups()); !slices.Equal(got, want) {
			t.Errorf("%s: got %v in the groups, want %v", step, got, want)
		}
	}
	expectTenants("after the listing", "t_b")

	f.add("t_a", "indexed", 1)
	if _, err := d.find(t.Context(), "t_a", false); err != nil {
		t.Fatal(err)
	}
	expectTenants("after a new tenant", "t_a", "t_b")

	d.replace("t_b", nil)
	expectTenants("after a drop", "t_a")
}
