package dependency

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// trackedGenerations holds all generations, live or being built, that the pipeline currently keeps
// up to date, and the tables that each one depends on. It is immutable once it is stored in the
// Tracker.
type trackedGenerations struct {
	generations     []Generation
	byGroup         map[string]*trackedGeneration
	byTable         map[string]*trackedTable
	tenants         *tenantTables
	memory          *memory
	builtAt         time.Time
	rootDefinitions map[string]source.Description // definitions of the generations' root tables, by name
	// describeFailed is set if the definition of a generation's root table (one document per row)
	// could not be read. No messages can be built for that generation until a retry succeeds, so
	// each change requests a reconciliation of the whole generation instead.
	describeFailed bool
	partial        bool // the pipeline has stopped, or does not capture all that the generations need
}

// trackedTable is a table that stores read.
type trackedTable struct {
	edges  []*tableDependency
	rootOf []*usage // of the generations that have a document for each row
	memory *tableMemory
	commit source.Commit // of the last change; only the publisher uses it
}

// joinColumns returns the columns whose values find the documents of a changed row, sorted.
func (t *trackedTable) joinColumns() (columns []string) {
	for _, e := range t.edges {
		columns = append(columns, e.joinColumns()...)
	}
	return slices.Compact(slices.Sorted(slices.Values(columns)))
}

// table returns the entry for a table that a generation reads, and creates it if necessary.
func (g *trackedGenerations) table(gen *Generation, name string) *trackedTable {
	tables := g.byTable
	if gen.Tenants.Owns(name) {
		tables = g.tenants.general
	}

	if tables[name] == nil {
		tables[name] = &trackedTable{memory: &tableMemory{}}
	}
	return tables[name]
}

// trackedGeneration is one generation of a store, live or being built, with the state that is
// shared by all tables that the generation depends on.
type trackedGeneration struct {
	Generation

	root               *trackedTable
	rootUsage          *usage
	reconciliationJobs jobGroup
	// These build the messages for the affected documents. There are two because a builder is not
	// safe for concurrent use. streamBuilder is for keys found in the changed row, and
	// workerBuilder for keys that a worker finds with a query. Both are nil if the root table's
	// definition could not be read.
	streamBuilder, workerBuilder *route.UpdateMessageBuilder
	building                     sync.Mutex // guards the use of workerBuilder
}

// tableDependency says how a change to one table is mapped to the affected documents of one
// generation.
type tableDependency struct {
	table   string
	reads   source.Reads
	filters []source.Filter
	lookup  *source.Lookup // nil: a change requests a reconciliation of the whole generation
	gen     *trackedGeneration
	group   *source.TenantGroup // the tenants that it serves; nil for those without a group
	id      lookupID
	usage   *usage
	scans   *pace.Account // paces a lookup that scans a table
	// lookupJobs holds the first change of each row, and repeatJobs the further ones.
	lookupJobs, repeatJobs jobGroup

	// These are those of gen, unless table belongs to a tenant.
	tenant, root                 string
	streamBuilder, workerBuilder *route.UpdateMessageBuilder

	// These fields are used only by the goroutine that publishes the change stream.
	layout   columnLayout
	now, old []source.Value
	column   string // that the current change has changed; "" if unknown
}

// prepare sets the fields that follow from the dependency's lookup and generation.
func (e *tableDependency) prepare() {
	e.lookupJobs = jobGroup{gen: e.gen, edge: e}
	e.repeatJobs = jobGroup{gen: e.gen, edge: e, repeats: true}
	e.now = make([]source.Value, len(e.joinColumns()))
	e.old = make([]source.Value, len(e.joinColumns()))

	if e.lookup != nil && e.workerBuilder != nil {
		e.id = newLookupID(e)
	}
}

func (e *tableDependency) joinColumns() []string {
	if e.lookup == nil {
		return nil
	}
	return e.lookup.Inputs
}

func (e *tableDependency) readJoinColumns(c *source.Change, remembered []source.Value) {
	for i, column := range e.layout.joinColumns {
		e.now[i], e.old[i] = e.layout.newAndOldValue(c, remembered, column)
	}
}

// tableDependenciesOf returns the dependencies of a generation on the tables that its SQL query
// reads. Each dependency says how to find the documents that a changed row affects. The caller must
// set the field tableDependency.gen.
//
// A table that cannot be captured is left out. Its changes are found by regularly comparing the
// whole generation with the query.
func tableDependenciesOf(rules *route.Router, gen *Generation) (all []*tableDependency) {
	if gen.Trace == nil {
		return nil
	}

	all = dependenciesOn(rules, gen, gen.Trace.Tables)
	for _, e := range all {
		if gen.Trace.Groups != nil && gen.Tenants.Owns(e.table) { // it serves the tenants without a group
			e.lookup = nil
			e.filters = nil
		}
	}

	for i := range gen.Trace.Groups {
		group := &gen.Trace.Groups[i]
		for _, e := range dependenciesOn(rules, gen, group.Tables) {
			e.group = group
			all = append(all, e)
		}
	}
	return all
}

func dependenciesOn(rules *route.Router, gen *Generation, tables []source.Dependency) (all []*tableDependency) {
	root, _ := rules.Rule(gen.Table)

	for i := range tables {
		d := &tables[i]
		if rule, _ := rules.Rule(d.Table); d.Unlogged || rule.Skip {
			continue
		}

		add := func(reads source.Reads, l *source.Lookup) {
			all = append(all, &tableDependency{table: d.Table, filters: d.Filters, reads: d.WatchedColumns(reads), lookup: l})
		}
		if d.Untraced != "" {
			add(d.Reads, nil)
		}

		for j := range d.Lookups {
			switch l := &d.Lookups[j]; {
			case root.Tombstones:
				// The documents' topic uses tombstones, so a change to a joined table reconciles
				// the whole generation instead of republishing the affected rows. A republished row
				// could arrive after the tombstone for its deletion, and so reappear in a compacted
				// topic.
				add(l.Reads, nil)
			case !rules.TouchRuleCoversJoin(d.Table, gen.Table, gen.Trace.Key, l):
				add(l.Reads, l)
			}
		}
	}
	return all
}

// buildTrackedGenerations builds the state for mapping row changes to the documents of the given
// generations. It reuses the table definitions and the memory of before, the previous state, which
// is nil after a pipeline start.
func (t *Tracker) buildTrackedGenerations(ctx context.Context, generations []Generation, before *trackedGenerations) *trackedGenerations {
	made := &trackedGenerations{generations: generations, byGroup: map[string]*trackedGeneration{}, byTable: map[string]*trackedTable{}}
	made.memory = &memory{}
	made.tenants = &tenantTables{general: map[string]*trackedTable{}, resolved: map[string]*trackedTable{}}
	made.rootDefinitions = t.describeRootTables(ctx, generations, before)
	for i := range generations {
		f, edges := &trackedGeneration{Generation: generations[i]}, tableDependenciesOf(t.cfg.Router, &generations[i])
		f.reconciliationJobs, made.byGroup[f.Group] = jobGroup{gen: f}, f
		if anyHasLookup(edges) {
			if err := t.createMessageBuilders(ctx, f, made.rootDefinitions); err != nil && ctx.Err() == nil {
				t.cfg.Logger.WarnContext(ctx, "cannot map changes in a store's joined tables to the affected documents; "+
					"each change to those tables triggers a full reconciliation of the store instead", "store", f.Store, "err", err)
				made.describeFailed = true
			}
		}

		f.root, f.rootUsage = made.table(&f.Generation, f.Table), t.usageOf(f.Store, f.Table)
		f.root.rootOf = append(f.root.rootOf, f.rootUsage)
		if f.Tenants != nil {
			made.tenants.generations = append(made.tenants.generations, f)
		}

		for _, e := range edges {
			e.gen, e.usage, e.scans = f, t.usageOf(f.Store, e.table), pace.NewAccount(pace.ScanShare)
			e.root = f.Table
			e.streamBuilder = f.streamBuilder
			e.workerBuilder = f.workerBuilder
			e.prepare()

			table := made.table(&f.Generation, e.table)
			table.edges = append(table.edges, e)
		}
	}
	made.inheritMemory(before)
	made.builtAt = time.Now()
	return made
}

func anyHasLookup(edges []*tableDependency) bool {
	return slices.ContainsFunc(edges, func(e *tableDependency) bool { return e.lookup != nil })
}

// describeRootTables returns the definitions of the tables whose rows become the
// documents of the given generations. For an unchanged generation, it reuses the previous
// definition. It reads all other definitions from the database in one call, because each call costs
// a connection.
func (t *Tracker) describeRootTables(ctx context.Context, generations []Generation, before *trackedGenerations) map[string]source.Description {
	described := map[string]source.Description{}
	var changed []string
	for i := range generations {
		gen := &generations[i]
		if !anyHasLookup(tableDependenciesOf(t.cfg.Router, gen)) {
			continue
		}
		if before != nil {
			if same := before.byGroup[gen.Group]; same != nil && same.streamBuilder != nil && sameGeneration(same.Generation, *gen) {
				described[gen.Table] = before.rootDefinitions[gen.Table]
				continue
			}
		}
		if gen.Tenants == nil && !slices.Contains(changed, gen.Table) {
			changed = append(changed, gen.Table)
		}
	}
	if len(changed) == 0 {
		return described
	}
	found, err := t.cfg.Database.Describe(ctx, changed)
	for _, table := range changed {
		if described[table] = found[table]; err != nil {
			delete(described, table) // createMessageBuilders tries each table alone, and reports the error
		}
	}
	return described
}

func (t *Tracker) createMessageBuilders(ctx context.Context, gen *trackedGeneration, described map[string]source.Description) error {
	if _, known := described[gen.Table]; !known {
		found, err := t.cfg.Database.Describe(ctx, []string{gen.describableRoot()})
		if err != nil {
			return err
		}
		described[gen.Table] = found[gen.describableRoot()]
	}
	direct, errDirect := t.cfg.Router.NewUpdateMessageBuilder(gen.Table, described[gen.Table], gen.Group)
	found, errFound := t.cfg.Router.NewUpdateMessageBuilder(gen.Table, described[gen.Table], gen.Group)
	if errDirect != nil || errFound != nil {
		return errors.Join(errDirect, errFound)
	}
	gen.streamBuilder, gen.workerBuilder = direct, found
	return nil
}

// HandleDDL implements pipeline.Dependents. For each store that reads an altered table, it requests
// a reconciliation: a full comparison of the generation with the query.
//
// Each request names a commit, normally the DDL's, and the reconciliation waits until that commit
// is visible. A batch's DDL is handled before its row changes, so an older row change may put its
// own commit in the request instead. The reconciliation may then start early, but still cannot read
// the table's old state: the table stays locked until the DDL is visible.
func (t *Tracker) HandleDDL(tables []source.Alteration) {
	followed := t.tracked.Load()
	for _, gen := range t.cfg.Records.Generations() { // not followed.generations, whose Started may be stale
		to := followed.byGroup[gen.Group]
		if to == nil || !gen.Started {
			continue
		}
		for _, a := range tables {
			if dropped := gen.droppedTenant(&a); dropped != "" {
				t.addDrop(to, a.Commit, dropped)
			} else if gen.readsTable(a.Table) && !gen.ignores(&a) {
				t.addReconciliation(to, a.Commit, a.Table, "was altered or replaced")
			}
		}
	}
}

// ignores reports whether DDL has only added columns that the query cannot use.
//
// The trace may be older or newer than the DDL. But what changes the used columns starts a pass of
// its own: other DDL does so here, and a replaced view by the trace's fingerprint.
func (gen *Generation) ignores(a *source.Alteration) bool {
	if len(a.Added) == 0 || gen.Trace == nil {
		return false
	}

	mayUse := func(column string) bool { return gen.Trace.MayUse(gen.nameOf(a.Table), column) }
	return !slices.ContainsFunc(a.Added, mayUse)
}

// ReconcileStores implements pipeline.Dependents.
func (t *Tracker) ReconcileStores(ctx context.Context, why string) error {
	for _, gen := range t.cfg.Records.Generations() {
		if !gen.Started {
			continue
		}
		if err := t.cfg.Records.RequestReconciliation(ctx, &gen, why, source.Commit{}, source.TenantScope{}); err != nil {
			return err
		}
	}
	return nil
}

// readsTable reports whether the query of this generation is known to read a table.
func (gen *Generation) readsTable(table string) bool {
	table = gen.nameOf(table)
	named := func(d source.Dependency) bool { return d.Table == table }
	return table == gen.Table || gen.Trace != nil && slices.ContainsFunc(gen.Trace.Tables, named)
}

// AppendDocumentMessages implements pipeline.Dependents. If the changed row contains the keys of
// the affected documents, it appends a message for each. Otherwise it queues a query for those
// documents or, if they cannot be found that way, a reconciliation of the whole generation.
func (t *Tracker) AppendDocumentMessages(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message {
	tracked := t.tracked.Load()
	table := tracked.tableNamed(c.Table.Name)
	if table == nil {
		return dst
	}
	table.commit = commitOf(c)
	for _, u := range table.rootOf {
		u.updates.Add(1)
	}
	remembered := tracked.memory.exchange(table, c)
	for _, e := range table.edges {
		if e.layout.table != c.Table {
			e.layout = newColumnLayout(c.Table, e)
		}
		if e.isFilteredOut(c, remembered) {
			continue
		}
		changed := true
		if e.column = ""; c.Op == kafkasync.Updated {
			e.column, changed = e.layout.watchedColumnChanged(c, remembered)
		}
		switch {
		case !changed && remembered != nil && e.lookup != nil && !e.lookup.Direct:
			e.readJoinColumns(c, remembered)
			t.addSkippedRow(e, e.now, e.layout.checksum(c))
		case !changed:
		case c.Op == kafkasync.Truncated:
			t.addReconciliation(e.gen, commitOf(c), e.table, "was truncated")
		case e.lookup == nil || e.streamBuilder == nil:
			t.addReconciliation(e.gen, commitOf(c), e.table, "has changed")
		default:
			before := len(dst)
			dst = t.updateDocumentsForRow(dst, buf, e, c, remembered)
			e.usage.updates.Add(uint64(len(dst) - before))
		}
	}
	return dst
}

// updateDocumentsForRow updates the documents that depend on a changed row, using both the row's
// old and new values. It appends messages for those documents, or queues a lookup or a
// reconciliation.
func (t *Tracker) updateDocumentsForRow(dst []kafkasync.Message, buf *route.Buffer, e *tableDependency, c *source.Change, remembered []source.Value) []kafkasync.Message {
	e.readJoinColumns(c, remembered)
	if c.Op != kafkasync.Deleted {
		dst = t.appendOrQueueAffectedDocuments(dst, buf, e, c, e.now)
	}
	if c.Op == kafkasync.Deleted || c.Op == kafkasync.Updated && !slices.EqualFunc(e.now, e.old, areCertainlyEqual) {
		dst = t.appendOrQueueAffectedDocuments(dst, buf, e, c, e.old)
	}
	return dst
}

func (t *Tracker) appendOrQueueAffectedDocuments(dst []kafkasync.Message, buf *route.Buffer, e *tableDependency, c *source.Change, inputs []source.Value) []kafkasync.Message {
	switch {
	case e.layout.lossy, slices.ContainsFunc(inputs, func(v source.Value) bool { return v.Kind == source.Absent || v.Kind == source.Undecoded }):
		t.addReconciliation(e.gen, commitOf(c), e.table, "has changed, and the WAL or binlog lacks a value that is needed to find the "+
			"affected documents")
	case !e.lookup.Direct:
		var d doubt
		if c.Op == kafkasync.Updated && e.column == "" {
			d = doubt{e.layout.checksum(c), e.table != e.gen.Table && e.gen.root.commit == commitOf(c)}
		}
		t.addChangedRow(e, commitOf(c), inputs, d)
	case slices.ContainsFunc(inputs, func(v source.Value) bool { return v.Kind == source.Null }):
		// A NULL refers to no document, because keys are never NULL.
	default:
		var err error
		if dst, err = e.streamBuilder.AppendUpdateForKey(dst, buf, c, inputs); err != nil {
			t.addReconciliation(e.gen, commitOf(c), e.table, "has changed, and a changed row refers to a key that cannot be encoded as a message key")
		}
	}
	return dst
}

func commitOf(c *source.Change) source.Commit {
	return source.Commit{Pos: c.Place, Xid: c.Xid, At: c.LocalTime()}
}
