package dependency_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/source"
)

// groupedTrace has a lookup for some tenants, and none for t_untraced.
func groupedTrace(traced ...string) *source.Trace {
	withLookup := shopTrace().Tables[3]
	withLookup.Table = "t_*.variants"
	without := source.Dependency{Table: withLookup.Table, Reads: withLookup.Reads, Untraced: "no condition joins it"}

	return &source.Trace{
		Key:    []string{"id"},
		Tables: []source.Dependency{without},
		Groups: []source.TenantGroup{
			{Tenants: traced, Tables: []source.Dependency{withLookup}},
			{Tenants: []string{"t_untraced"}, Tables: []source.Dependency{without}},
		},
	}
}

func startWithGroups(t *testing.T) *trackerFixture {
	r := newTrackerFixture(t)
	gen := &r.generations[0]
	gen.Table = "t_*.products"
	gen.Tenants = &source.Tenants{Match: "t_*"}
	gen.Sample = "t_a"
	gen.Trace = groupedTrace("t_a")

	r.start()
	return r
}

func TestTenants_UseLookupsOfTheirGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithGroups(t)

		var direct []string
		for _, tenant := range []string{"t_a", "t_untraced", "t_new"} {
			direct = append(direct, r.change(tableOf(tenant+".variants"), kafkasync.Created, "", "1 7 1 1", tenant)...)
			r.advance(2 * time.Second)
		}

		r.wantList("messages", &direct, "7 for a")
		r.wantList("passes", &r.passes, "t_untraced.variants has changed @t_untraced",
			"t_new.variants has changed @t_new")
	})
}

func TestTenants_KeepRememberedRowsWhenAnotherJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithGroups(t)
		table := tableOf("t_a.variants", "parent", "name")
		table.Identity = []string{"id"}
		r.change(table, kafkasync.Created, "", "1 7 1 1", "1")

		r.locked(func() { r.generations[0].Trace = groupedTrace("t_a", "t_new") })
		r.advance(time.Second)

		direct := r.change(table, kafkasync.Deleted, "1 - - -", "", "2")
		direct = append(direct, r.change(tableOf("t_new.variants"), kafkasync.Created, "", "1 8 1 1", "3")...)
		r.wantList("messages", &direct, "7 for a", "8 for a")
	})
}

func TestClassifyQueryTables_NamesTenantsWithoutLookup(t *testing.T) {
	router := newTrackerFixture(t).router
	tables := dependency.ClassifyQueryTables(router, "t_*.products", groupedTrace("t_a"), func(string) string {
		return ""
	})
	if got, want := tables[0].Reason, "only in the tenant t_untraced: no condition joins it"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
