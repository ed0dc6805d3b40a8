package dependency_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	products   = "public.products"
	variants   = "public.variants"
	categories = "public.categories"
	settings   = "public.settings"
)

// shopTrace has a direct lookup for variants, a lookup with SQL for categories, and untraced
// settings.
func shopTrace() *source.Trace {
	reads := func(columns ...string) source.Reads { return source.Reads{Columns: columns} }
	return &source.Trace{Fingerprint: "1", Key: []string{"id"}, Tables: []source.Dependency{
		{
			Table: categories, Reads: reads("id", "name"),
			Lookups: []source.Lookup{{
				Reads: reads("id", "name"), Inputs: []string{"id"},
				Equals: []string{"category"},
			}},
		},
		{Table: products, Reads: reads("id", "name")},
		{Table: settings, Reads: reads("name"), Untraced: "no condition joins it"},
		{
			Table: variants, Reads: reads("name", "parent"),
			Lookups: []source.Lookup{{Reads: reads("name", "parent"), Inputs: []string{"parent"}, Direct: true}},
		},
	}}
}

// trackerFixture is a tracker with a fake cluster, database and Kafka. A lookup finds the product
// "10" + id for a row.
type trackerFixture struct {
	*dependency.Tracker
	t       *testing.T
	router  *route.Router
	buf     route.Buffer
	ended   chan error
	changed wait.Signal

	mu             sync.Mutex
	generations    []dependency.Generation
	covered        []source.Coverage
	captured       []string
	skippedChanges bool
	passes         []string // the reason and the commit of each request
	sent           []string // the key and the consumer of each message of a lookup
	delayed        []int    // the indexes in sent of the messages that have a delay
	batches        []int    // the rows of each lookup
	visibleAt      time.Time
	lookupTime     time.Duration // the duration of a lookup
	lookupErr      error

	described       int // calls of Describe
	describedTables []string
	sends           int // calls of Send
	sendTime        time.Duration
	lastSent        map[string]time.Time // by consumer
	rejected        string               // the consumer whose messages Kafka rejects

	stop     func() // ends the run, and waits for it
	load     dependency.StoreLoad
	loadOf   func(group string) dependency.StoreLoad // replaces load
	finds    map[string]int                          // documents per row, if not one; by id, or root table and id
	saved    string
	saveTime time.Duration

	large largeLookups
}

func newTrackerFixture(t *testing.T, rules ...route.Rule) *trackerFixture {
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	r := &trackerFixture{t: t, router: router, lastSent: map[string]time.Time{}}
	r.generations = []dependency.Generation{{
		Store: "search", Name: "a", Group: "a", Table: products, Started: true,
		Trace: shopTrace(),
	}}
	r.newTracker(20_000, t.TempDir())
	return r
}

// newTracker replaces the tracker, as a new process does.
func (f *trackerFixture) newTracker(rate float64, tempDir string) {
	f.Tracker = dependency.New(dependency.Config{
		Cluster: "ks", Router: f.router, Records: f, Database: f, Deferred: f, Logger: slog.New(slog.DiscardHandler),
		RepeatShare: 0.05, Rate: rate, TempDir: tempDir,
	})
}

// start begins a run, which ends with the test.
func (f *trackerFixture) start() {
	ctx, cancel := context.WithCancel(f.t.Context())
	f.stop = func() {
		cancel()
		_ = <-f.ended
	}

	if err := f.SelectTablesToCapture(ctx, f); err != nil {
		f.t.Fatal(err)
	}

	f.BeginTracking(ctx)
	ended := make(chan error, 1)
	f.ended = ended
	go func() { ended <- f.Run(ctx, f) }()
	synctest.Wait()
}

// locked runs do under the fixture's lock.
func (f *trackerFixture) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// advance lets simulated time pass, and waits until the tracker is idle.
func (f *trackerFixture) advance(d time.Duration) {
	f.changed.Broadcast() // the test may have edited the generations
	wait.For(f.t.Context(), d)
	synctest.Wait()
}

// row parses space-separated values: - is absent, ~ is NULL, and ? cannot be decoded.
func row(text string) (values []source.Value) {
	for word := range strings.FieldsSeq(text) {
		v := source.Value{Kind: source.Int, Bytes: []byte(word)}
		kinds := map[string]source.Kind{"-": source.Absent, "~": source.Null, "?": source.Undecoded}
		if kind, special := kinds[word]; special {
			v = source.Value{Kind: kind}
		}
		values = append(values, v)
	}
	return values
}

func tableOf(name string, oldUnknown ...string) *source.Table {
	return &source.Table{Name: name, Columns: []string{"id", "parent", "name", "counter"}, OldUnknown: oldUnknown}
}

// change passes a change to the tracker, and returns the keys and consumers of its direct messages.
func (f *trackerFixture) change(table *source.Table, op kafkasync.Op, old, now, commit string) (direct []string) {
	f.buf.Reset()
	change := &source.Change{Table: table, Op: op, Old: row(old), New: row(now), Place: commit}
	for _, m := range f.AppendDocumentMessages(nil, &f.buf, change) {
		direct = append(direct, string(m.Key)+" for "+m.For)
	}
	return direct
}

func (f *trackerFixture) Generations() (generations []dependency.Generation) {
	f.locked(func() { generations = slices.Clone(f.generations) })
	return generations
}

func (f *trackerFixture) RequestPass(
	_ context.Context, _ *dependency.Generation, why string, _ source.PassCause, after source.Commit, _ source.TenantScope,
) error {
	f.locked(func() { f.passes = append(f.passes, why+" @"+after.Pos) })
	return nil
}

func (f *trackerFixture) Describe(_ context.Context, tables []string) (map[string]source.Description, error) {
	f.locked(func() { f.described++ })
	found := map[string]source.Description{}
	for _, table := range tables {
		f.locked(func() { f.describedTables = append(f.describedTables, table) })
		found[table] = source.Description{Definition: source.Definition{
			Columns:    []string{"id", "name"},
			PrimaryKey: []string{"id"},
		}}
	}
	return found, nil
}

func (f *trackerFixture) AwaitVisible(ctx context.Context, _ []source.Commit) error {
	var visible time.Time
	f.locked(func() { visible = f.visibleAt })
	wait.For(ctx, time.Until(visible))
	return context.Cause(ctx)
}

func (*trackerFixture) Guarded([]source.Commit) (_ source.Finder, ok bool) { return nil, false }

func (f *trackerFixture) Find(
	ctx context.Context, root string, _ *source.Lookup, rows [][]source.Value, found func([][]source.Value) error,
) (err error) {
	var takes time.Duration
	f.locked(func() {
		f.batches = append(f.batches, len(rows))
		takes, err = f.lookupTime, f.lookupErr
	})

	if !wait.For(ctx, takes) {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}

	var keys [][]source.Value
	for _, one := range rows {
		id := string(one[0].Bytes)
		n := max(1, f.finds[id], f.finds[root+" "+id])
		if len(keys)+n > source.MaxFoundKeys {
			f.locked(func() { f.large.attempts++ })
			return source.ErrLookupLarge
		}
		keys = append(keys, slices.Repeat([][]source.Value{row("10" + id)}, n)...)
	}
	return found(keys)
}

func (f *trackerFixture) Send(ctx context.Context, messages []kafkasync.Message) error {
	if !wait.For(ctx, f.sendTime) {
		return context.Cause(ctx)
	}
	if slices.ContainsFunc(messages, func(m kafkasync.Message) bool { return m.For == f.rejected }) {
		return &kafkasync.Fault{Class: kafkasync.Stop, What: "Kafka rejects the message"}
	}

	f.locked(func() {
		f.sends++
		for i, m := range messages {
			messages[i].Seq = time.Now().UnixMicro()
			if m.Delay > 0 {
				f.delayed = append(f.delayed, len(f.sent))
			}
			f.sent = append(f.sent, string(m.Key)+" for "+m.For)
			f.lastSent[m.For] = time.Now()
		}
	})
	return nil
}

func (f *trackerFixture) NewAffectedDocumentFinder(func() source.Position) source.Finder { return f }

func (f *trackerFixture) Changed() <-chan struct{}                      { return f.changed.Next() }
func (f *trackerFixture) Close(context.Context)                         {}
func (f *trackerFixture) Position() source.Position                     { return "1" }
func (f *trackerFixture) HasSkippedChanges() bool                       { return f.skippedChanges }
func (f *trackerFixture) LeaseEpoch() uint64                            { return 1 }
func (f *trackerFixture) Commit(context.Context, source.Position) error { return nil }
func (f *trackerFixture) CapturedTables() []source.Coverage             { return f.covered }
func (f *trackerFixture) QueryOnlyTables() []string                     { return f.captured }

func (f *trackerFixture) SaveQueryOnlyTables(_ context.Context, tables []string) error {
	f.captured = tables
	return nil
}

// wantList compares one of the fixture's lists with want.
func (f *trackerFixture) wantList(what string, list *[]string, want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(*list, want) {
		f.t.Errorf("got the %s %q, want %q", what, *list, want)
	}
}

func (f *trackerFixture) StoreLoad(gen *dependency.Generation) (load dependency.StoreLoad) {
	f.locked(func() {
		load = f.load
		if f.loadOf != nil {
			load = f.loadOf(gen.Group)
		}
	})
	return load
}

func (f *trackerFixture) DeferredRows() string { return f.saved }

func (f *trackerFixture) SaveDeferredRows(ctx context.Context, encoded string) error {
	if wait.For(ctx, f.saveTime) {
		f.locked(func() { f.saved = encoded })
	}
	return context.Cause(ctx)
}
