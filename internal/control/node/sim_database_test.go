package node_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The queries that simDatabase evaluates.
const (
	allItems   = "SELECT id, name FROM items"
	fewItems   = "SELECT id, name FROM items WHERE id < 10"
	upperItems = "SELECT id, upper(name) AS name FROM items"
	// for after the column was renamed
	fewTitles    = "SELECT id, title AS name FROM items WHERE id < 10"
	viewedItems  = "SELECT id, v.name FROM items JOIN materialized v USING (id)"
	itemsAndLine = "SELECT id, name || (SELECT note FROM order_lines ORDER BY line DESC LIMIT 1) AS name FROM items"
	// Most documents need an order line.
	orderedItems = "SELECT id, name FROM items WHERE id < 10 OR EXISTS (SELECT FROM order_lines LIMIT 1)"
	// It differs from one load to the next.
	randomItems = "SELECT id, name || random() AS name FROM items"
	// Two items share each order line.
	joinedItems = "SELECT id, concat(name, note) AS name FROM items LEFT JOIN order_lines ON order_id = id / 2"
)

// retainedLog is how simDatabase describes the log that it keeps for the pipeline.
const retainedLog = "the server retains all of its log"

// simDatabase is a healthy server around an in-memory source. No scenario has a touch, so the
// embedded interfaces are never called.
type simDatabase struct {
	*sourcetest.Memory
	uncalledInterfaces

	tables      *sourcetest.Memory // for backfills; it also has the changes that are not logged
	clockOffset atomic.Int64       // a time.Duration
	lookups     link               // from the nodes
	busy        atomic.Bool        // the result of a throttle query

	mu      sync.Mutex
	epoch   uint64 // of the last pipeline run that has opened the slot
	items   map[int64]string
	view    map[int64]string // a materialized view of items
	note    string           // of the last order line
	notes   map[int64]string // by order; joinedItems expects at most one line for each
	renamed bool             // items.name is now items.title
}

type uncalledInterfaces struct {
	database.Source
	source.Loader
}

func newSimDatabase() *simDatabase {
	log := sourcetest.NewMemory(100, nil).WithSchemaPrefix("public")
	tables := sourcetest.NewMemory(100, nil).WithSchemaPrefix("public")
	return &simDatabase{Memory: log, tables: tables, items: map[int64]string{}, notes: map[int64]string{}}
}

func (*simDatabase) Tables() []string { return []string{"public.items", "public.order_lines"} }

func (*simDatabase) CheckReachable(context.Context) error { return nil }

func (*simDatabase) CaptureProblems() map[string]error { return nil }

func (*simDatabase) RetainedBytes() int64 { return 0 }

func (*simDatabase) UnpublishTablesWithFailingDML(context.Context, source.Position) error { return nil }

func (*simDatabase) RequireOwnSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (*simDatabase) DropFormerSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (*simDatabase) DropOldSlotsSQL(context.Context) ([]string, error) { return nil, nil }
func (*simDatabase) Close(context.Context)                             {}
func (d *simDatabase) Read(ctx context.Context) (source.Reader, error) { return d.tables.Read(ctx) }
func (d *simDatabase) NewDocumentReader(q source.Query) source.Documents {
	return simDocuments{db: d, query: q.SQL}
}

func (d *simDatabase) NewLoader(func() source.Position) source.Loader { return d }

func (*simDatabase) SetMaxConns(int) {}

func (d *simDatabase) QueryValue(context.Context, string) (string, error) {
	return strconv.FormatBool(d.busy.Load()), nil
}

func (*simDatabase) CheckLogRetained(context.Context, source.Position, time.Time) (source.RetainedLog, error) {
	return source.RetainedLog{Bytes: -1, Data: retainedLog}, nil
}

func (d *simDatabase) Open(
	ctx context.Context, from source.Position, memory source.PipelineState,
) (source.Stream, error) {
	d.evictEarlierRun(memory.LeaseEpoch())

	stream, err := d.Memory.Open(ctx, from, memory)
	if err != nil {
		return nil, err
	}
	return &watchedStream{Stream: stream, db: d, read: from, caughtUp: time.Now()}, nil
}

// evictEarlierRun frees the slot if a deposed leader still reads it, as the Postgres source does.
func (d *simDatabase) evictEarlierRun(epoch uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if epoch > d.epoch {
		d.epoch = epoch
		d.Disconnect()
	}
}

// isReadBy reports whether the newest run of the pipeline is on a host.
func (d *simDatabase) isReadBy(host *simHost) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return host.epoch.Load() == d.epoch
}

// watchedStream implements source.LagReporter. Without that, the lag of an idle pipeline grows.
type watchedStream struct {
	source.Stream

	db       *simDatabase
	mu       sync.Mutex
	read     source.Position
	caughtUp time.Time
}

func (w *watchedStream) ClockOffset() time.Duration { return time.Duration(w.db.clockOffset.Load()) }

func (w *watchedStream) Next(ctx context.Context, b *source.Batch) error {
	err := w.Stream.Next(ctx, b)
	for i := range b.Changes {
		b.Changes[i].Committed = b.Changes[i].Committed.Add(w.ClockOffset())
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.read = cmp.Or(b.Pos, w.read)
	return err
}

func (w *watchedStream) Behind() (bytes int64, since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.read != w.db.EndPosition() {
		return 1, w.caughtUp
	}
	w.caughtUp = time.Now()
	return 0, w.caughtUp
}

func (d *simDatabase) Commit(tx sourcetest.Tx) {
	d.commitUnlogged(tx)
	d.Memory.Commit(tx)
}

func (d *simDatabase) commitUnlogged(tx sourcetest.Tx) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tables.Commit(tx)

	for _, step := range tx {
		switch row := step.Row; {
		case row.Table == sourcetest.Lines:
			d.note = row.Text // a delete has no text
			d.notes[row.Key[0]] = row.Text
		case step.Kind == sourcetest.Truncate:
			clear(d.items)
		case step.Kind == sourcetest.Delete:
			delete(d.items, row.Key[0])
		default:
			d.items[row.Key[0]] = row.Text
		}
	}
}

// refreshView fills the materialized view with the items up to an ID. The refresh does not appear
// in the change stream.
func (d *simDatabase) refreshView(last int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.view = maps.Clone(d.items)
	maps.DeleteFunc(d.view, func(id int64, _ string) bool { return id > last })
}

func (d *simDatabase) renameColumn() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.renamed = true
}

// evaluate returns the names that a query returns, by ID.
func (d *simDatabase) evaluate(query string) (map[string]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.renamed != (query == fewTitles) {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "the query fails",
			Err:   &source.QueryError{Err: errors.New("no such column")},
		}
	}

	result := map[string]string{}
	for id, name := range d.items {
		returned := true
		switch query {
		case fewItems, fewTitles:
			returned = id < 10
		case upperItems:
			name = strings.ToUpper(name)
		case viewedItems:
			name, returned = d.view[id]
		case itemsAndLine:
			name += d.note
		case orderedItems:
			returned = id < 10 || d.note != ""
		case joinedItems:
			name += d.notes[id/2]
		case randomItems:
			name += rand.Text()
		}
		if returned {
			result[strconv.FormatInt(id, 10)] = name
		}
	}
	return result, nil
}

func (d *simDatabase) ResultColumns(_ context.Context, q source.Query) ([]source.ResultColumn, error) {
	if _, err := d.evaluate(q.SQL); err != nil {
		return nil, err
	}
	return []source.ResultColumn{{Name: "id", Key: true}, {Name: "name"}}, nil
}

func (d *simDatabase) AnalyzeDependencies(_ context.Context, q source.Query) (*source.Trace, error) {
	if _, err := d.evaluate(q.SQL); err != nil {
		return nil, err
	}

	all := source.Reads{All: true}
	trace := &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{{Table: "public.items", Reads: all}}}
	switch q.SQL {
	case viewedItems:
		const why = "the query reads a materialized view"
		trace.Volatile = []string{why}
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.materialized", Untraced: why, Unlogged: true,
		})
	case randomItems:
		trace.Volatile = []string{"the query calls random()"}
	case itemsAndLine, orderedItems:
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.order_lines", Reads: all, Untraced: "the subquery has a LIMIT",
		})
	case joinedItems:
		lookup := source.Lookup{
			Reads: all, Inputs: []string{"order_id"}, SQL: "SELECT id FROM items WHERE id / 2 = $1", KeyColumns: 1,
		}
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.order_lines", Reads: all, Lookups: []source.Lookup{lookup},
		})
	}
	return trace, nil
}

func (d *simDatabase) NewTraceSession() source.TraceSession { return d }

func (*simDatabase) CatalogVersion(context.Context) (string, error) { return "", nil }

func (*simDatabase) StreamServerID() string { return "" }
func (*simDatabase) FollowServer(string)    {}

func (d *simDatabase) NewCaughtUpCheck(context.Context, source.Position) (func(source.Position) bool, error) {
	committed, err := d.CountChangesBefore(d.EndPosition())
	return func(p source.Position) bool {
		read, err := d.CountChangesBefore(p)
		return err == nil && read >= committed
	}, err
}

type simDocuments struct {
	sourcetest.PlainDocuments

	db    *simDatabase
	query string
}

func (simDocuments) AwaitVisible(context.Context, []source.Commit) error { return nil }

func (d simDocuments) Load(_ context.Context, keys []string, each func(int, []source.Field, error) error) error {
	result, err := d.db.evaluate(d.query)
	for i, key := range keys {
		if name, ok := result[key]; ok && err == nil {
			err = each(i, []source.Field{
				{Name: "id", Value: source.Value{Kind: source.Int, Bytes: []byte(key)}},
				{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(name)}},
			}, nil)
		}
	}
	return err
}

func (d simDocuments) Keys(_ context.Context, after string, limit int) (keys []string, next string, err error) {
	d.db.mu.Lock()
	defer d.db.mu.Unlock()
	for id := range d.db.items {
		keys = append(keys, strconv.FormatInt(id, 10))
	}
	keys, next = pageOf(keys, after, limit)
	return keys, next, nil
}

func (d simDocuments) KeysOnly() source.Documents { return simKeys{d} }

type simKeys struct{ simDocuments }

func (k simKeys) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	all, _, err := k.Keys(ctx, "", math.MaxInt)
	for i, key := range keys {
		if _, exists := slices.BinarySearch(all, key); exists && err == nil {
			err = each(i, nil, nil)
		}
	}
	return err
}

func pageOf(ids []string, after string, limit int) (page []string, next string) {
	ids = slices.DeleteFunc(ids, func(id string) bool { return id <= after })
	slices.Sort(ids)
	if len(ids) > limit {
		return ids[:limit], ids[limit-1]
	}
	return ids, ""
}

func (*simDatabase) Describe(context.Context, []string) (map[string]source.Description, error) {
	items := source.Description{
		Definition: source.Definition{Columns: []string{"id", "name"}, PrimaryKey: []string{"id"}},
		Forms:      map[string]source.TextFormat{"id": source.FormBigInt},
	}
	return map[string]source.Description{"public.items": items}, nil
}

func (d *simDatabase) NewAffectedDocumentFinder(func() source.Position) source.Finder {
	return simFinder{d}
}

// simFinder runs the lookup of joinedItems.
type simFinder struct{ db *simDatabase }

func (simFinder) AwaitVisible(context.Context, []source.Commit) error { return nil }
func (simFinder) Close(context.Context)                               {}

func (simFinder) Guarded([]source.Commit) (_ source.Finder, ok bool) { return nil, false }

func (f simFinder) Find(
	ctx context.Context, _ string, _ *source.Lookup, rows [][]source.Value, found func([][]source.Value) error,
) error {
	if err := f.db.lookups.roundTrip(ctx); err != nil {
		return err
	}

	var keys [][]source.Value
	for _, row := range rows {
		order, err := strconv.ParseInt(string(row[0].Bytes), 10, 64)
		if err != nil {
			return err
		}
		for _, id := range f.db.itemsOfOrder(order) {
			keys = append(keys, []source.Value{{Kind: source.BigInt, Bytes: strconv.AppendInt(nil, id, 10)}})
		}
	}

	if len(keys) == 0 {
		return nil
	}
	return found(keys)
}

func (d *simDatabase) itemsOfOrder(order int64) []int64 {
	d.mu.Lock()
	defer d.mu.Unlock()

	return slices.DeleteFunc([]int64{2 * order, 2*order + 1}, func(id int64) bool {
		_, exists := d.items[id]
		return !exists
	})
}
