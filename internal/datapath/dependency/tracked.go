package dependency

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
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
	return slicesx.SortedSet(columns)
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

	root      *trackedTable
	rootUsage *usage
	passJobs  jobGroup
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
func (d *tableDependency) prepare() {
	d.lookupJobs = jobGroup{gen: d.gen, edge: d}
	d.repeatJobs = jobGroup{gen: d.gen, edge: d, repeats: true}
	d.now = make([]source.Value, len(d.joinColumns()))
	d.old = make([]source.Value, len(d.joinColumns()))

	if d.lookup != nil && d.workerBuilder != nil {
		d.id = newLookupID(d)
	}
}

func (d *tableDependency) joinColumns() []string {
	if d.lookup == nil {
		return nil
	}
	return d.lookup.Inputs
}

func (d *tableDependency) readJoinColumns(c *source.Change, remembered []source.Value) {
	for i, column := range d.layout.joinColumns {
		d.now[i], d.old[i] = d.layout.newAndOldValue(c, remembered, column)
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
	made := &trackedGenerations{
		generations:     generations,
		byGroup:         map[string]*trackedGeneration{},
		byTable:         map[string]*trackedTable{},
		tenants:         &tenantTables{general: map[string]*trackedTable{}, resolved: map[string]*trackedTable{}},
		memory:          &memory{},
		rootDefinitions: t.describeRootTables(ctx, generations, before),
	}

	for i := range generations {
		f := &trackedGeneration{Generation: generations[i]}
		f.passJobs = jobGroup{gen: f}
		made.byGroup[f.Group] = f

		edges := tableDependenciesOf(t.cfg.Router, &generations[i])
		if anyHasLookup(edges) {
			if err := t.createMessageBuilders(ctx, f, made.rootDefinitions); err != nil && ctx.Err() == nil {
				t.cfg.Logger.WarnContext(ctx, "cannot map changes in a store's joined tables to the affected documents; "+
					"each change to those tables triggers a full reconciliation of the store instead", "store", f.Store, "err", err)
				made.describeFailed = true
			}
		}

		f.root = made.table(&f.Generation, f.Table)
		f.rootUsage = t.usageOf(f.Store, f.Table)
		f.root.rootOf = append(f.root.rootOf, f.rootUsage)
		if f.Tenants != nil {
			made.tenants.generations = append(made.tenants.generations, f)
		}

		for _, e := range edges {
			e.gen = f
			e.usage = t.usageOf(f.Store, e.table)
			e.scans = pace.NewAccount(pace.ScanShare)
			e.root = f.Table
			e.streamBuilder = f.streamBuilder
			e.workerBuilder = f.workerBuilder
			e.prepare()

			table := made.table(&f.Generation, e.table)
			table.edges = append(table.edges, e)
		}
	}

	t.forgetUsageExcept(generations)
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
func (t *Tracker) describeRootTables(
	ctx context.Context, generations []Generation, before *trackedGenerations,
) map[string]source.Description {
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
		described[table] = found[table]
		if err != nil {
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

	gen.streamBuilder = direct
	gen.workerBuilder = found
	return nil
}
