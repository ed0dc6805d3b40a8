// Package migration finds what DDL has done to the rows of captured tables, which the WAL does not
// say. It compares the catalog with the stored definitions, and uses only evidence that lasts, so
// the result does not depend on whether the pipeline was running.
//
// A Watch (watch.go) reads the definitions of the tables that have changed (read.go, types.go).
// Once the stream has passed that moment, and has reported its writes (writes.go, horizon.go), the
// Watch looks for proof that a new file has lost no rows (proof.go), and stores the verdict
// (judge.go).
package migration

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Changes of the catalog must be found at a cost that does not grow with each poll of thousands of
// tables, and no poll may outlast its timeout. So a poll first compares cheap versions, reads only
// the tables that differ, and leaves what does not fit into its time to the next poll.

const (
	// scanPausePerTable paces the search for changed columns, whose cost grows with the tables. Up
	// to 800 tables are searched at each poll, and 40,000 every 100 seconds.
	scanPausePerTable = 2500 * time.Microsecond
	tablesPerRead     = 2000
	// workBudget is the time after which a call leaves its other tables to the next call.
	workBudget = server.CatalogTimeout / 3
)

// Table is a captured table.
type Table struct {
	Name       string
	PrimaryKey []string // as the list of captured tables has it
	// Children are those by INHERITS. They count as partitions that always have rows: the WAL shows
	// their rows as their own.
	Children []source.Child
}

// Catalog is what a poll has seen of the catalog.
type Catalog struct {
	Snapshot server.Snapshot // taken before the rest was read
	// Version changes whenever a table is created or dropped, or one of the Storage values changes.
	Version string
	// Storage holds a hash of each table's files, partitions and unique indexes, by OID.
	Storage map[uint32]int64
}

// Watch keeps the definitions of one stream's tables current. It belongs to the goroutine that
// polls the catalog.
type Watch struct {
	writes      *Writes
	publication string
	selector    source.Selector
	state       source.PipelineState
	queue       source.PartitionQueue // nil unless the pipeline is running
	start       server.Position       // of the stream; its gaps are on the same server and timeline
	log         *slog.Logger

	definitions *definition.Set  // by OID
	tables      map[uint32]Table // by OID

	compared map[uint32]tableVersion // the tables whose definitions were current at that version
	scanned  Catalog                 // of the last scan that left nothing to do
	scanAt   time.Time               // when columns are due to be scanned again
	pending  *reading                // nil if no table awaits its verdict
}

// reading is one read of the catalog. It holds the definitions of changed tables until the stream
// has caught up with them.
type reading struct {
	catalog  Catalog
	end      pglogrepl.LSN // past all DDL that the definitions show
	tables   map[uint32]*observed
	versions map[uint32]tableVersion
	partial  bool // a changed table is left to the next reading
}

// NewWatch returns the Watch of a stream that starts at a position.
func NewWatch(
	publication string, selector source.Selector, state source.PipelineState, queue source.PartitionQueue,
	writes *Writes, start server.Position, log *slog.Logger,
) (*Watch, error) {
	definitions, err := definition.Load(state)
	if err != nil {
		return nil, err
	}

	writes.load(state)
	return &Watch{
		writes:      writes,
		publication: publication,
		selector:    selector,
		state:       state,
		queue:       queue,
		start:       start,
		log:         log,
		definitions: definitions,
		compared:    map[uint32]tableVersion{},
	}, nil
}

func idOf(oid uint32) string { return strconv.FormatUint(uint64(oid), 10) }

// Track replaces the tables, and stores a first definition of each that has none. Call it before a
// backfill of a new table can start, or a migration right after that backfill would go unnoticed.
func (w *Watch) Track(ctx context.Context, conn *pgx.Conn, tables map[uint32]Table) error {
	isFirst := w.tables == nil
	w.tables = tables

	tracked := make(map[string]bool, len(tables))
	var fresh []uint32
	for oid := range tables {
		id := idOf(oid)
		tracked[id] = true

		switch stored := w.definitions.Get(id); {
		case stored == nil:
			fresh = append(fresh, oid)
		case isFirst && isPartitioned(oid, stored):
			w.writes.expect(stored.Files)
		}
	}

	w.definitions.DeleteFunc(func(id string) bool { return !tracked[id] })
	maps.DeleteFunc(w.compared, func(oid uint32, _ tableVersion) bool { return !tracked[idOf(oid)] })
	if w.pending != nil {
		maps.DeleteFunc(w.pending.tables, func(oid uint32, _ *observed) bool { return !tracked[idOf(oid)] })
	}

	for oids := range slices.Chunk(fresh, tablesPerRead) {
		if err := w.putFirstDefinitions(ctx, conn, oids); err != nil {
			return err
		}
	}
	return w.definitions.Save(ctx)
}

func (w *Watch) putFirstDefinitions(ctx context.Context, conn *pgx.Conn, oids []uint32) error {
	found, err := w.readTables(ctx, conn, oids)
	if err != nil {
		return err
	}

	var partitions []uint32
	for oid, o := range found {
		for _, f := range o.Files {
			if isPartitioned(oid, &o.Table) {
				partitions = append(partitions, f.Relation)
			}
		}
	}

	w.writes.forget(partitions)
	sizes, err := queryFileSizes(ctx, conn, partitions)
	if err != nil && !errors.Is(err, errBusy) {
		return err
	}

	for oid, o := range found {
		for i := range o.Files {
			f := &o.Files[i]
			f.Filled = !sizes[f.Relation].provesEmpty(f)
		}

		o.Key = w.firstKey(w.tables[oid], o)
		w.definitions.Put(idOf(oid), &o.Table)
	}

	w.scanned = Catalog{}
	return nil
}

// firstKey returns the key of a table's first definition. The list of captured tables shows whether
// the primary key has moved while the pipeline was down for its upgrade.
func (w *Watch) firstKey(t Table, o *observed) []int {
	if len(t.PrimaryKey) == 0 || slices.Equal(t.PrimaryKey, o.primaryKey) {
		return o.KeyOf(w.selector, t.Name, o.primaryKey)
	}

	if key := o.KeyOf(w.selector, t.Name, t.PrimaryKey); key != nil {
		return key
	}
	return []int{0} // a column that is gone
}

// Read reads the definitions of the tables that have changed, for Judge.
func (w *Watch) Read(ctx context.Context, conn *pgx.Conn, c Catalog) error {
	if w.pending != nil {
		return nil
	}

	// Only a scan shows DDL that touches nothing but columns or types.
	columnsAreDue := c.Snapshot != w.scanned.Snapshot && !time.Now().Before(w.scanAt)
	if c.Version == w.scanned.Version && !columnsAreDue {
		return w.advanceHorizon(ctx, c.Snapshot)
	}

	versions, err := queryTableVersions(ctx, conn, slices.Collect(maps.Keys(w.tables)), c.Storage)
	if err != nil {
		return err
	}
	w.addVersionsOfChildren(versions, c.Storage)
	w.scanAt = time.Now().Add(time.Duration(len(w.tables)) * scanPausePerTable)

	r := &reading{catalog: c, tables: map[uint32]*observed{}, versions: versions}
	if err := w.readChangedTables(ctx, conn, r); err != nil {
		return err
	}
	if len(r.tables) == 0 {
		return w.finish(ctx, r)
	}

	if r.end, err = server.EndOfWAL(ctx, conn); err != nil {
		return err
	}
	w.pending = r
	return nil
}

// readChangedTables adds the tables to r whose definitions differ from the stored ones.
func (w *Watch) readChangedTables(ctx context.Context, conn *pgx.Conn, r *reading) error {
	changed := slicesx.Filter(slices.Sorted(maps.Keys(r.versions)), func(oid uint32) bool {
		version, known := w.compared[oid]
		return !known || version != r.versions[oid]
	})

	began := time.Now()
	for oids := range slices.Chunk(changed, tablesPerRead) {
		if time.Since(began) > workBudget {
			r.partial = true
			break
		}

		found, err := w.readTables(ctx, conn, oids)
		if err != nil {
			return err
		}

		for oid, o := range found {
			o.Key = o.KeyOf(w.selector, w.tables[oid].Name, o.primaryKey)

			before := w.definitions.Get(idOf(oid))
			isUnchanged := before != nil && reflect.DeepEqual(before, o.succeed(before, r.catalog.Snapshot)) && !hasUnexaminedFile(before)
			if before == nil || isUnchanged {
				w.compared[oid] = r.versions[oid]
			} else {
				r.tables[oid] = o
			}
		}
	}
	return nil
}

// finish ends a reading whose verdicts are stored.
func (w *Watch) finish(ctx context.Context, r *reading) error {
	w.pending = nil
	if r.partial {
		w.scanned = Catalog{}
		return nil
	}

	w.scanned = r.catalog
	return w.advanceHorizon(ctx, r.catalog.Snapshot)
}

func (w *Watch) advanceHorizon(ctx context.Context, s server.Snapshot) error {
	if err := w.definitions.Save(ctx); err != nil { // an earlier attempt may have failed
		return err
	}
	return w.writes.advance(ctx, s)
}
