package dependency_test

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/source"
)

// largeTenantFixture also records which tables the large lookups read, and their messages name.
type largeTenantFixture struct {
	*trackerFixture

	read  []string       // the root table and the SQL of each List and Walk
	named map[string]int // the number of messages, by table
}

func categoriesOfTenants(tenants ...string) *source.Trace {
	tables := shopTrace().Tables[:1]
	tables[0].Table = "t_*.categories"
	tables[0].Lookups[0].SQL = `FROM "{tenant}".products`

	return &source.Trace{
		Key: []string{"id"}, Tables: tables,
		Groups: []source.TenantGroup{{Tenants: tenants, Tables: tables}},
	}
}

func newLargeTenantFixture(t *testing.T) *largeTenantFixture {
	r := &largeTenantFixture{trackerFixture: newLargeFixture(t, slowRate), named: map[string]int{}}

	gen := &r.generations[0]
	gen.Table = "t_*.products"
	gen.Tenants = &source.Tenants{Match: "t_*"}
	gen.Sample = "t_a"
	gen.Trace = categoriesOfTenants("t_a", "t_b")
	return r
}

// start runs a new tracker, which knows only what Raft has.
func (r *largeTenantFixture) start() {
	r.Tracker = dependency.New(dependency.Config{
		Cluster: "ks", Router: r.router, Records: r, Database: r, Deferred: r, Logger: slog.New(slog.DiscardHandler),
		RepeatShare: 0.05, Rate: slowRate, TempDir: r.t.TempDir(),
	})

	ctx, cancel := context.WithCancel(r.t.Context())
	ended := make(chan error, 1)
	r.stop = func() {
		cancel()
		<-ended
	}

	if err := r.SelectTablesToCapture(ctx, r); err != nil {
		r.t.Fatal(err)
	}

	r.BeginTracking(ctx)
	go func() { ended <- r.Run(ctx, r) }()
	synctest.Wait()
}

func (r *largeTenantFixture) NewAffectedDocumentFinder(func() source.Position) source.Finder {
	return r
}

func (r *largeTenantFixture) List(
	ctx context.Context, root string, l *source.Lookup, rows [][]source.Value,
	timeout time.Duration, add func([]source.Value) error,
) error {
	r.locked(func() { r.read = append(r.read, root+": "+l.SQL) })
	return r.trackerFixture.List(ctx, root, l, rows, timeout, add)
}

func (r *largeTenantFixture) Walk(ctx context.Context, w source.Walk) (keys [][]source.Value, next string, _ error) {
	r.locked(func() { r.read = append(r.read, w.Table+": "+w.Lookup.SQL) })
	return r.trackerFixture.Walk(ctx, w)
}

func (r *largeTenantFixture) Send(ctx context.Context, messages []kafkasync.Message) error {
	r.locked(func() {
		for i := range messages {
			r.named[messages[i].Table]++
		}
	})
	return r.trackerFixture.Send(ctx, messages)
}

// join adds a tenant that also becomes the sample.
func (r *largeTenantFixture) join() {
	r.locked(func() {
		r.generations[0].Trace = categoriesOfTenants("t_0", "t_a", "t_b")
		r.generations[0].Sample = "t_0"
	})
	r.advance(time.Second)

	// This change requests a pass unless the tracker has learned of the tenant.
	r.change(tableOf("t_0.categories"), kafkasync.Updated, "2 0 0 0", "2 0 1 0", "2")
	r.advance(time.Second)
}

func TestLargeLookup_OfTenantGoesOnWhenAnotherJoins(t *testing.T) {
	for name, tt := range map[string]struct {
		listTime  time.Duration
		crashes   bool
		wantLists int
	}{
		"listed":             {wantLists: 1},
		"walked":             {listTime: time.Hour, wantLists: 1},
		"and across a crash": {crashes: true, wantLists: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLargeTenantFixture(t)
				r.large.listTime = tt.listTime
				r.start()

				r.change(tableOf("t_b.categories"), kafkasync.Updated, "1 0 0 0", "1 0 1 0", "1")
				r.advance(2 * time.Minute)
				if sent := r.countSent(); sent == 0 || sent >= many {
					t.Fatalf("got %d messages, want a part of %d", sent, many)
				}

				r.join()
				if tt.crashes {
					r.stop()
					r.start()
				}
				r.advance(time.Hour)
				r.stop()

				keys := slices.Compact(slices.Sorted(slices.Values(r.sent)))
				if want := map[string]int{"t_b.products": many, "t_0.products": 1}; !maps.Equal(r.named, want) ||
					len(keys) != many+1 {
					t.Errorf("got the messages %v with %d keys, want %v without a repeat", r.named, len(keys), want)
				}
				if r.large.lists != tt.wantLists || r.saved != "" {
					t.Errorf("got %d listings and %d saved bytes, want %d and none",
						r.large.lists, len(r.saved), tt.wantLists)
				}

				r.wantList("queries", new(slices.Compact(r.read)), `t_b.products: FROM "t_b".products`)
				r.wantList("passes", &r.passes)
			})
		})
	}
}
