package sim

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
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

// The queries that Database evaluates.
const (
	WholeRows  = ""
	AllItems   = "SELECT id, name FROM items"
	FewItems   = "SELECT id, name FROM items WHERE id < 10"
	UpperItems = "SELECT id, upper(name) AS name FROM items"
	// for after the column was renamed
	FewTitles    = "SELECT id, title AS name FROM items WHERE id < 10"
	ViewedItems  = "SELECT id, v.name FROM items JOIN materialized v USING (id)"
	ItemsAndLine = "SELECT id, name || (SELECT note FROM order_lines ORDER BY line DESC LIMIT 1) AS name FROM items"
	// Most documents need an order line.
	OrderedItems = "SELECT id, name FROM items WHERE id < 10 OR EXISTS (SELECT FROM order_lines LIMIT 1)"
	// It differs from one load to the next.
	RandomItems = "SELECT id, name || random() AS name FROM items"
	// Two items share each order line.
	JoinedItems = "SELECT id, concat(name, note) AS name FROM items LEFT JOIN order_lines ON order_id = id / 2"
)

// RetainedLog is how Database describes the log that it keeps for the pipeline.
const RetainedLog = "the server retains all of its log"

// Database is a healthy server around an in-memory source. No scenario has a touch, so the
// embedded interfaces are never called.
type Database struct {
	*sourcetest.Memory
	uncalledInterfaces

	Rows        *sourcetest.Memory // for backfills; it also has the changes that are not logged
	ClockOffset atomic.Int64       // a time.Duration
	Lookups     Link               // from the nodes
	Busy        atomic.Bool        // the result of a throttle query
	RowFault    atomic.Pointer[RowFault]

	mu      sync.Mutex
	epoch   uint64 // of the last pipeline run that has opened the slot
	items   map[int64]string
	view    map[int64]string // a materialized view of items
	note    string           // of the last order line
	notes   map[int64]string // by order; JoinedItems expects at most one line for each
	renamed bool             // items.name is now items.title
	added   []source.Field   // see AddColumn

	standby standby
}

type uncalledInterfaces struct {
	database.Source
	source.Loader
}

// NewDatabase returns a database without rows.
func NewDatabase() *Database {
	log := sourcetest.NewMemory(100, nil).WithSchemaPrefix("public")
	tables := sourcetest.NewMemory(100, nil).WithSchemaPrefix("public")
	return &Database{Memory: log, Rows: tables, items: map[int64]string{}, notes: map[int64]string{}}
}

func (*Database) Tables() []string { return []string{"public.items", "public.order_lines"} }

func (*Database) CheckReachable(context.Context) error { return nil }

func (*Database) CaptureProblems() map[string]error { return nil }

func (*Database) RetainedBytes() int64 { return 0 }

func (*Database) UnpublishTablesWithFailingDML(context.Context, source.Position) error { return nil }

func (*Database) RequireOwnSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (*Database) DropFormerSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (*Database) DropOldSlotsSQL(context.Context) ([]string, error) { return nil, nil }
func (*Database) Close(context.Context)                             {}

func (d *Database) Read(ctx context.Context) (source.Reader, error) { return d.Rows.Read(ctx) }
func (d *Database) NewDocumentReader(q source.Query) source.Documents {
	return simDocuments{db: d, query: q.SQL}
}

func (d *Database) NewLoader(func() source.Position) source.Loader { return d }

func (*Database) SetMaxConns(int) {}

func (d *Database) QueryValue(context.Context, string) (string, error) {
	return strconv.FormatBool(d.Busy.Load()), nil
}

func (*Database) CheckLogRetained(context.Context, source.Position, time.Time) (source.RetainedLog, error) {
	return source.RetainedLog{Bytes: -1, Data: RetainedLog}, nil
}

func (d *Database) Open(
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
func (d *Database) evictEarlierRun(epoch uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if epoch > d.epoch {
		d.epoch = epoch
		d.Disconnect()
	}
}

// IsReadBy reports whether the newest run of the pipeline is on a host.
func (d *Database) IsReadBy(host *Host) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return host.epoch.Load() == d.epoch
}

// watchedStream implements source.LagReporter. Without that, the lag of an idle pipeline grows.
type watchedStream struct {
	source.Stream

	db       *Database
	mu       sync.Mutex
	read     source.Position
	caughtUp time.Time
}

func (w *watchedStream) ClockOffset() time.Duration { return time.Duration(w.db.ClockOffset.Load()) }

func (w *watchedStream) Next(ctx context.Context, b *source.Batch) error {
	err := w.Stream.Next(ctx, b)
	b.Synchronous = w.db.standby.exists.Load()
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

// Commit applies a transaction to the tables, and logs it.
func (d *Database) Commit(tx sourcetest.Tx) {
	d.CommitUnlogged(tx)
	d.Memory.Commit(tx)
}

// CommitUnlogged changes the tables without a trace in the log.
func (d *Database) CommitUnlogged(tx sourcetest.Tx) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Rows.Commit(tx)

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

// RefreshView fills the materialized view with the items up to an ID. The refresh does not appear
// in the change stream.
func (d *Database) RefreshView(last int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.view = maps.Clone(d.items)
	maps.DeleteFunc(d.view, func(id int64, _ string) bool { return id > last })
}

// RenameColumn renames items.name to title, or back.
func (d *Database) RenameColumn() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.renamed = !d.renamed
}

// prepare fails if a query names a column that does not exist.
func (d *Database) prepare(query string) error {
	d.mu.Lock()
	defer d.mu.Unlock()

	if query == WholeRows || d.renamed == (query == FewTitles) {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "the query fails",
		Err:   &source.QueryError{Err: errors.New("no such column")},
	}
}

// evaluate returns the names that a query returns, by ID.
func (d *Database) evaluate(query string) (map[string]string, error) {
	if err := d.prepare(query); err != nil {
		return nil, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	result := map[string]string{}
	for id, name := range d.items {
		returned := true
		switch query {
		case FewItems, FewTitles:
			returned = id < 10
		case UpperItems:
			name = strings.ToUpper(name)
		case ViewedItems:
			name, returned = d.view[id]
		case ItemsAndLine:
			name += d.note
		case OrderedItems:
			returned = id < 10 || d.note != ""
		case JoinedItems:
			name += d.notes[id/2]
		case RandomItems:
			name += rand.Text()
		}
		if returned {
			result[strconv.FormatInt(id, 10)] = name
		}
	}
	return result, nil
}

func (d *Database) ResultColumns(_ context.Context, q source.Query) ([]source.ResultColumn, error) {
	if _, err := d.evaluate(q.SQL); err != nil {
		return nil, err
	}

	columns := []source.ResultColumn{{Name: "id", Key: true}, {Name: "name"}}
	for _, f := range d.addedFields(q.SQL) {
		columns = append(columns, source.ResultColumn{Name: f.Name, Type: f.Type})
	}
	return columns, nil
}

func (d *Database) AnalyzeDependencies(_ context.Context, q source.Query) (*source.Trace, error) {
	if _, err := d.evaluate(q.SQL); err != nil {
		return nil, err
	}

	all := source.Reads{All: true}
	trace := &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{{Table: "public.items", Reads: all}}}
	switch q.SQL {
	case ViewedItems:
		const why = "the query reads a materialized view"
		trace.Volatile = []string{why}
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.materialized", Untraced: why, Unlogged: true,
		})
	case RandomItems:
		trace.Volatile = []string{"the query calls random()"}
	case ItemsAndLine, OrderedItems:
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.order_lines", Reads: all, Untraced: "the subquery has a LIMIT",
		})
	case JoinedItems:
		lookup := source.Lookup{
			Reads: all, Inputs: []string{"order_id"}, SQL: "SELECT id FROM items WHERE id / 2 = $1", KeyColumns: 1,
		}
		trace.Tables = append(trace.Tables, source.Dependency{
			Table: "public.order_lines", Reads: all, Lookups: []source.Lookup{lookup},
		})
	}
	return trace, nil
}

func (d *Database) NewTraceSession() source.TraceSession { return d }

func (*Database) CatalogVersion(context.Context) (string, error) { return "", nil }

func (*Database) StreamServerID() string { return "" }
func (*Database) FollowServer(string)    {}

func (d *Database) NewCaughtUpCheck(context.Context, source.Position) (func(source.Position) bool, error) {
	committed, err := d.CountChangesBefore(d.EndPosition())
	return func(p source.Position) bool {
		read, err := d.CountChangesBefore(p)
		return err == nil && read >= committed
	}, err
}

func (*Database) Describe(context.Context, []string) (map[string]source.Description, error) {
	items := source.Description{
		Definition: source.Definition{Columns: []string{"id", "name"}, PrimaryKey: []string{"id"}},
		Forms:      map[string]source.TextFormat{"id": source.FormBigInt},
	}
	return map[string]source.Description{"public.items": items}, nil
}

func (d *Database) NewAffectedDocumentFinder(func() source.Position) source.Finder {
	return simFinder{d}
}

func (d *Database) itemsOfOrder(order int64) []int64 {
	d.mu.Lock()
	defer d.mu.Unlock()

	return slices.DeleteFunc([]int64{2 * order, 2*order + 1}, func(id int64) bool {
		_, exists := d.items[id]
		return !exists
	})
}
