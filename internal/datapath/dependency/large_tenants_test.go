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
func (f *largeTenantFixture) start() {
	f.Tracker = dependency.New(dependency.Config{
		Cluster: "ks", Router: f.router, Records: f, Database: f, Deferred: f, Logger: slog.New(slog.DiscardHandler),
		RepeatShare: 0.05, Rate: slowRate, TempDir: f.t.TempDir(),
	})

	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan error, 1)
	f.stop = func() {
		cancel()
		_ = <-ended
	}

	if err := f.SelectTablesToCapture(ctx, f); err != nil {
		f.t.Fatal(err)
	}

	f.BeginTracking(ctx)
	go func() { ended <- f.Run(ctx, f) }()
	synctest.Wait()
}

func (f *largeTenantFixture) NewAffectedDocumentFinder(func() source.Position) source.Finder {
	return f
}

func (f *largeTenantFixture) List(
	ctx context.Context, root string, l *source.Lookup, rows [][]source.Value,
	timeout time.Duration, add func([]source.Value) error,
) error {
	f.locked(func() { f.read = append(f.read, root+": "+l.SQL) })
	return f.trackerFixture.List(ctx, root, l, rows, timeout, add)
}

func (f *largeTenantFixture) Walk(ctx context.Context, w source.Walk) (keys [][]source.Value, next string, _ error) {
	f.locked(func() { f.read = append(f.read, w.Table+": "+w.Lookup.SQL) })
	return f.trackerFixture.Walk(ctx, w)
}

func (f *largeTenantFixture) Send(ctx context.Context, messages []kafkasync.Message) error {
	f.locked(func() {
		for i := range messages {
			f.named[messages[i].Table]++
		}
	})
	return f.trackerFixture.Send(ctx, messages)
}

// join adds a tenant that also becomes the sample.
func (f *largeTenantFixture) join() {
	f.locked(func() {
		f.generations[0].Trace = categoriesOfTenants("t_0", "t_a", "t_b")
		f.generations[0].Sample = "t_0"
	})
	f.advance(time.Second)

	// This change requests a pass unless the tracker has learned of the tenant.
	f.change(tableOf("t_0.categories"), kafkasync.Updated, "2 0 0 0", "2 0 1 0", "2")
	f.advance(time.Second)
}

func TestLargeLookup_OfTenantContinuesWhenAnotherJoins(t *testing.T) {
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
