package dependency

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// storeFollowers holds all indexes, live or being built, that the pipeline currently keeps up to
// date, and the tables that each one depends on. It is immutable once it is stored in the Tracker.
type storeFollowers struct {
	generations []Generation
	byGroup     map[string]*storeFollower
	byTable     map[string][]*dependencyEdge
	made        time.Time
	described   map[string]source.Description // the root tables
	// describeFailed is set if the definition of an index's root table (one document per row) could
	// not be read. No messages can be built for that index until a retry succeeds, so each change
	// requests a reconciliation of the whole index instead.
	describeFailed bool
	partial        bool // the run has ended, or lacks a table or column that the generations need
}

// storeFollower is one index of a store, live or being built, with the state that is shared by all
// tables that the index depends on.
type storeFollower struct {
	Generation

	passes lane
	// These build the messages for the affected documents. A builder is not safe for concurrent
	// use, so there are two. The first is for the goroutine that publishes the change stream, when
	// the changed row itself contains the document's key. The second is for the worker, which finds
	// keys with a query. Both are nil if the definition of the root table could not be read.
	direct, found *route.KeyWriter
}

// dependencyEdge says how a change to one table is mapped to the affected documents of one index.
type dependencyEdge struct {
	table  string
	reads  source.Reads
	lookup *source.Lookup // nil: a change requests a reconciliation of the whole index
	to     *storeFollower
	lane   lane

	// layout, now and old are used only by the goroutine that publishes the change stream.
	layout   columnLayout
	now, old []source.Value
}

func (e *dependencyEdge) lookupInputColumns() []string {
	if e.lookup == nil {
		return nil
	}
	return e.lookup.Inputs
}

// dependencyEdges returns how the changes of each table that an index's query reads are mapped to
// documents. The caller must still link each result to its index. A table that cannot be captured
// is left out; its changes are found by regularly comparing the whole index with the query.
func dependencyEdges(rules *route.Router, index *Generation) (all []*dependencyEdge) {
	if index.Trace == nil {
		return nil
	}
	root, _ := rules.Rule(index.Table)
	for i := range index.Trace.Tables {
		d := &index.Trace.Tables[i]
		if rule, _ := rules.Rule(d.Table); d.Unlogged || rule.Skip {
			continue
		}
		if d.Untraced != "" {
			all = append(all, &dependencyEdge{table: d.Table, reads: d.WatchedColumns(d.Reads)})
		}
		for j := range d.Lookups {
			switch l := &d.Lookups[j]; {
			case root.Tombstones:
				// Reconcile the whole index instead of republishing the affected rows. A
				// republished row's message could arrive after the tombstone for the row's
				// deletion, and so bring the row back in a compacted topic.
				all = append(all, &dependencyEdge{table: d.Table, reads: d.WatchedColumns(l.Reads)})
			case !rules.AlreadyRepublishesRootRows(d.Table, index.Table, index.Trace.Key, l):
				all = append(all, &dependencyEdge{table: d.Table, reads: d.WatchedColumns(l.Reads), lookup: l})
			}
		}
	}
	return all
}

// newStoreFollowers builds the state for mapping row changes to the documents of the given indexes.
// before is the state that it replaces, whose table definitions are reused, or nil after a pipeline
// start.
func (t *Tracker) newStoreFollowers(ctx context.Context, generations []Generation, before *storeFollowers) *storeFollowers {
	made := &storeFollowers{generations: generations, byGroup: map[string]*storeFollower{}, byTable: map[string][]*dependencyEdge{}}
	made.described = t.describeRootTables(ctx, generations, before)
	for i := range generations {
		f, edges := &storeFollower{Generation: generations[i]}, dependencyEdges(t.cfg.Router, &generations[i])
		f.passes, made.byGroup[f.Group] = lane{to: f}, f
		if hasLookup(edges) {
			if err := t.createKeyWriters(ctx, f, made.described); err != nil && ctx.Err() == nil {
				t.cfg.Logger.WarnContext(ctx, "cannot map changes in a store's joined tables to the affected documents; "+
					"each change to those tables triggers a full reconciliation of the store instead", "store", f.Store, "err", err)
				made.describeFailed = true
			}
		}
		for _, e := range edges {
			e.to, e.lane = f, lane{to: f, table: e.table, lookup: e.lookup}
			e.now, e.old = make([]source.Value, len(e.lookupInputColumns())), make([]source.Value, len(e.lookupInputColumns()))
			made.byTable[e.table] = append(made.byTable[e.table], e)
		}
	}
	made.made = time.Now()
	return made
}

func hasLookup(edges []*dependencyEdge) bool {
	return slices.ContainsFunc(edges, func(e *dependencyEdge) bool { return e.lookup != nil })
}

// describeRootTables reads the definitions of the root tables (those with one document per row) of
// new and changed index generations. It uses one call, because each call costs a connection. The
// other tables keep their definitions from before.
func (t *Tracker) describeRootTables(ctx context.Context, generations []Generation, before *storeFollowers) map[string]source.Description {
	described := map[string]source.Description{}
	var changed []string
	for i := range generations {
		f := &generations[i]
		if !hasLookup(dependencyEdges(t.cfg.Router, f)) {
			continue
		}
		if before != nil {
			if same := before.byGroup[f.Group]; same != nil && same.direct != nil && sameIndexGeneration(same.Generation, *f) {
				described[f.Table] = before.described[f.Table]
				continue
			}
		}
		if !slices.Contains(changed, f.Table) {
			changed = append(changed, f.Table)
		}
	}
	if len(changed) == 0 {
		return described
	}
	found, err := t.cfg.Database.Describe(ctx, changed)
	for _, table := range changed {
		if described[table] = found[table]; err != nil {
			delete(described, table) // createKeyWriters tries each table alone, and reports the error
		}
	}
	return described
}

func (t *Tracker) createKeyWriters(ctx context.Context, index *storeFollower, described map[string]source.Description) error {
	if _, known := described[index.Table]; !known {
		found, err := t.cfg.Database.Describe(ctx, []string{index.Table})
		if err != nil {
			return err
		}
		described[index.Table] = found[index.Table]
	}
	direct, errDirect := t.cfg.Router.NewKeyWriter(index.Table, described[index.Table], index.Group)
	found, errFound := t.cfg.Router.NewKeyWriter(index.Table, described[index.Table], index.Group)
	if errDirect != nil || errFound != nil {
		return errors.Join(errDirect, errFound)
	}
	index.direct, index.found = direct, found
	return nil
}

// HandleDDL implements pipeline.Dependents. For each store that reads an altered table, it requests
// a full comparison of the index with the query.
//
// The request names the DDL's commit, and the comparison waits until that commit is visible. A row
// change earlier in the same batch is processed afterwards, and may overwrite that commit with its
// own, older one. The comparison still cannot see the table as it was before the DDL, because the
// server keeps the table locked until the DDL is visible.
func (t *Tracker) HandleDDL(tables []source.Alteration) {
	followed := t.followed.Load()
	for _, f := range t.cfg.Records.Generations() { // not followed.generations, whose Started may be stale
		to := followed.byGroup[f.Group]
		if to == nil || !f.Started {
			continue
		}
		for _, a := range tables {
			if f.readsTable(a.Table) {
				t.queue.requestReconciliation(to, a.Commit, a.Table, "was altered or replaced")
			}
		}
	}
}

// readsTable reports whether the query of this index generation is known to read a table.
func (f *Generation) readsTable(table string) bool {
	named := func(d source.Dependency) bool { return d.Table == table }
	return table == f.Table || f.Trace != nil && slices.ContainsFunc(f.Trace.Tables, named)
}

// Append implements pipeline.Dependents. If the changed row contains the keys of the affected
// documents, Append appends a message for each. Otherwise it queues a query for those documents or,
// if they cannot be found that way, a reconciliation of the whole index.
func (t *Tracker) Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message {
	for _, e := range t.followed.Load().byTable[c.Table.Name] {
		if e.layout.table != c.Table {
			e.layout = newColumnLayout(c.Table, e)
		}
		switch {
		case c.Op == kafkasync.Updated && !e.layout.watchedColumnChanged(c):
		case c.Op == kafkasync.Truncated:
			t.queue.requestReconciliation(e.to, commitOf(c), e.table, "was truncated")
		case e.lookup == nil || e.to.direct == nil:
			t.queue.requestReconciliation(e.to, commitOf(c), e.table, "has changed")
		default:
			dst = t.findAffectedDocuments(dst, buf, e, c)
		}
	}
	return dst
}

// findAffectedDocuments finds the documents affected by the new and by the old version of a row.
func (t *Tracker) findAffectedDocuments(dst []kafkasync.Message, buf *route.Buffer, e *dependencyEdge, c *source.Change) []kafkasync.Message {
	for i, column := range e.layout.inputs {
		e.now[i], e.old[i] = e.layout.newAndOldValue(c, column)
	}
	if c.Op != kafkasync.Deleted {
		dst = t.resolveOrQueueLookup(dst, buf, e, c, e.now)
	}
	if c.Op == kafkasync.Deleted || c.Op == kafkasync.Updated && !slices.EqualFunc(e.now, e.old, knownEqual) {
		dst = t.resolveOrQueueLookup(dst, buf, e, c, e.old)
	}
	return dst
}

func (t *Tracker) resolveOrQueueLookup(dst []kafkasync.Message, buf *route.Buffer, e *dependencyEdge, c *source.Change, inputs []source.Value) []kafkasync.Message {
	switch {
	case e.layout.lossy, slices.ContainsFunc(inputs, func(v source.Value) bool { return v.Kind == source.Absent || v.Kind == source.Undecoded }):
		t.queue.requestReconciliation(e.to, commitOf(c), e.table, "has changed, and the WAL or binlog lacks a value that is needed to find the "+
			"affected documents")
	case !e.lookup.Direct:
		t.queue.addLookupRow(&e.lane, commitOf(c), inputs)
	case slices.ContainsFunc(inputs, func(v source.Value) bool { return v.Kind == source.Null }):
		// A NULL refers to no document, because keys are never NULL.
	default:
		var err error
		if dst, err = e.to.direct.Append(dst, buf, c, inputs); err != nil {
			t.queue.requestReconciliation(e.to, commitOf(c), e.table, "has changed, and a changed row refers to a key that cannot be encoded as a message key")
		}
	}
	return dst
}

func commitOf(c *source.Change) source.Commit {
	return source.Commit{Pos: c.Place, Xid: c.Xid, At: c.Committed}
}

// columnLayout holds the indexes of the columns that a store depends on, in the rows of one version
// of a table. An index is -1 for a column that the WAL or binlog lacks.
type columnLayout struct {
	table         *source.Table
	reads, inputs []int
	oldUnknown    []bool // by column of the table
	lossy         bool   // the decoded value of an input may be wrong
}

func newColumnLayout(table *source.Table, e *dependencyEdge) columnLayout {
	l := columnLayout{table: table}
	reads := e.reads.Columns
	if e.reads.All {
		reads = table.Columns
	}
	for _, name := range slices.Concat(reads, e.lookupInputColumns()) {
		l.reads = append(l.reads, slices.Index(table.Columns, name))
	}
	l.inputs = l.reads[len(reads):]
	l.lossy = slices.ContainsFunc(e.lookupInputColumns(), func(name string) bool { return slices.Contains(table.Lossy, name) })
	for _, name := range table.Columns {
		l.oldUnknown = append(l.oldUnknown, slices.Contains(table.OldUnknown, name))
	}
	return l
}

// newAndOldValue returns a column's value after and before a change. A value that the WAL or binlog
// lacks is Absent.
func (l *columnLayout) newAndOldValue(c *source.Change, column int) (now, old source.Value) {
	if column < 0 {
		return now, old
	}
	if c.New != nil {
		now = c.New[column]
	}
	switch {
	case l.oldUnknown[column]:
	case c.Old == nil: // Postgres logs no old row if the replica identity is unchanged
		old = now
	default:
		old = c.Old[column]
	}
	if now.Kind == source.Absent { // unchanged TOAST
		now = old
	}
	return now, old
}

// watchedColumnChanged reports whether an update may have changed a column that the store's query
// reads.
func (l *columnLayout) watchedColumnChanged(c *source.Change) bool {
	for _, column := range l.reads {
		if !knownEqual(l.newAndOldValue(c, column)) {
			return true
		}
	}
	return c.Concealed
}

func knownEqual(a, b source.Value) bool {
	known := a.Kind != source.Absent && (a.Kind != source.Undecoded || len(a.Bytes) > 0)
	return known && a.Kind == b.Kind && bytes.Equal(a.Bytes, b.Bytes)
}
