package trace

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// Input is the argument of Analyze: a SQL query that the database server has accepted.
type Input struct {
	Dialect Dialect
	Table   string // the store's main table (one row per document), as the source names it
	Key     []string
	SQL     string
	Tenant  string   // see source.Query.Tenant
	Plan    []Access // the EXPLAIN plan of the statement that loads documents
}

// analysis holds the state of one call to Analyze.
type analysis struct {
	*binder
	planner

	key     *fromItem // the root table, which is first in the join order
	keys    []expr    // the key columns of the root table
	tables  map[string]*source.Dependency
	lookups lookupBuilder
}

// Analyze returns the tables that a query depends on. For each table, it describes how to find the
// documents that a changed row affects. It fails only if a call to the catalog fails.
func Analyze(ctx context.Context, catalog Catalog, in Input) (*source.Trace, error) {
	a := &analysis{tables: map[string]*source.Dependency{}, binder: &binder{
		Dialect: in.Dialect, relations: map[string]*Relation{}, functions: map[string]Function{},
		catalogRelation: func(path []string) (*Relation, error) { return catalog.Relation(ctx, path) },
		catalogFunction: func(name *sqltree.Token) (Function, error) { return catalog.Function(ctx, name) },
	}}

	a.bindAndPlan(in)
	if a.err != nil {
		return nil, a.err
	}
	a.lookups = lookupBuilder{a.binder, a.key, a.keys}

	t := &source.Trace{Key: in.Key}
	a.getOrCreateDependency(in.Table)
	if a.unsupported != nil {
		a.markQueryUnanalyzable()
	} else {
		for _, it := range a.tableReferences() {
			if err := a.addTableDependencies(ctx, catalog, it); err != nil {
				return nil, err
			}
		}
		t.Warnings = append(a.warnOfUnsafeIDsFilters(), a.warnOfKeysNotInMainTable(in.Key)...)
		a.recordColumnsNamedInQuery()
		a.recordUsedColumns(in.Key)
		a.recordFilters()
	}

	t.Warnings = append(t.Warnings, a.warnOfNamesakeOfMainTable(in)...)
	a.recordFullScansFromExplain(in.Plan)
	t.Children = a.addLookupsForInheritingTables(in.Key)
	a.checkForeignKeyCascades(in.Key)

	for _, name := range slices.Sorted(maps.Keys(a.tables)) {
		t.Tables = append(t.Tables, *a.tables[name])
	}

	t.Volatile = a.volatile
	t.Clocks = a.clocks
	t.Opaque = a.opaque
	t.Indirect = a.indirect
	t.ReadsSearchPath = a.readsSearchPath(in.SQL)
	t.Fingerprint, t.Revision = a.hashDefinitions(in.Tenant)
	t.TimeZoneUse = a.findTimeZoneUse(func(name string) (bool, error) { return catalog.MayReturnInstant(ctx, name) })
	return t, a.err
}

// TableIsViewFault returns the Fault for a store whose table is a view.
func TableIsViewFault(view *Relation) error {
	return faults.NewRetryableFault(view.Name+" is a view, and the WAL or binlog records changes only for tables",
		"set the store's table to the underlying table that has one row per document, "+
			"and set the store's query to SELECT * FROM "+view.SQL).WithKind(faultkind.View)
}

// bindAndPlan resolves the query's names, and chooses a join order for its tables. The store's main
// table comes first, as if the statement were
// `main_table JOIN (query) q ON q.key = main_table.key`.
func (a *analysis) bindAndPlan(in Input) {
	schema, name := source.SplitName(in.Table)
	a.key = a.newFromItem("")
	keyFields, _ := a.bindTableName(a.key, nil, []string{schema, name})
	top := a.newFromItem("")
	top.query = a.bindSQL(in.SQL)

	if a.failed() || a.key.relation == nil {
		a.markUnsupportedf("%s is not a table", in.Table)
		return
	}

	a.top = top.query
	a.key.linked = true
	a.key.only = len(a.key.relation.Children) > 0 && !slices.ContainsFunc(a.items, a.readsChildOfMainTable)
	top.query.markAllOutputsRead()

	var guards []expr
	for _, name := range in.Key {
		own := a.findField(keyFields, name)
		output := a.findField(outputFields(top, top.query.names), name)
		if own == nil || output == nil {
			a.markUnsupportedf("cannot resolve the output column %s", name)
			return
		}
		a.keys = append(a.keys, own)
		guards = append(guards, equalsExpr(output, own))
	}

	a.appendToJoinOrder(a.key, nil, conditionScope{})
	a.planItemAfterItsSubqueries(top, guards, conditionScope{})
}

// tableReferences returns the FROM items that are tables, including those that the planner could
// not place in the join order.
func (a *analysis) tableReferences() []*fromItem {
	left := slicesx.Filter(a.items, func(it *fromItem) bool { return it.seq == 0 && !it.inCopy })
	return slices.DeleteFunc(slices.Concat(a.placed, left), func(it *fromItem) bool { return it.relation == nil || it == a.key })
}

func (a *analysis) getOrCreateDependency(table string) *source.Dependency {
	if a.tables[table] == nil {
		a.tables[table] = &source.Dependency{Table: table}
	}
	return a.tables[table]
}

// markQueryUnanalyzable records for every table that its changes cannot be mapped to documents. It
// also records that documents can change without any captured change (source.Trace.Volatile),
// because the SQL that was not understood may read other tables or call any function.
func (a *analysis) markQueryUnanalyzable() {
	reason := "kafkasync cannot analyze the query's SQL (" + a.unsupported.Error() + ")"
	a.markQueryOpaque(reason)

	for _, it := range a.items {
		if it.relation != nil {
			a.getOrCreateDependency(it.relation.Name).Unlogged = it.relation.Unlogged != ""
		}
	}

	for _, d := range a.tables {
		d.Untraced = "kafkasync cannot analyze the query's SQL"
		d.Reads = source.Reads{All: true}
	}
}

func (a *analysis) addTableDependencies(ctx context.Context, catalog Catalog, it *fromItem) error {
	for _, table := range it.tables() {
		d := a.getOrCreateDependency(table.Name)
		d.Reads = mergeColumnSets(d.Reads, a.lookups.columnsRead(it))
		if table.Unlogged != "" {
			d.Unlogged = true
			d.Untraced = "the table is " + table.Unlogged
			a.markQueryVolatile("the query reads " + table.Name + ", " + table.Unlogged)
			continue
		}

		if a.lookups.rowAffectsOnlyItsOwnDocument(it, table) {
			continue
		}

		l := a.lookups.buildLookupForTable(it, table)
		if l == nil {
			if d.Untraced == "" {
				o := a.whyUntraced(it)
				d.Untraced = o.why
				d.UntracedFix = o.fix
			}
			continue
		}

		if err := a.addAffectedDocumentsQuery(ctx, catalog, table, l); errors.Is(err, source.ErrLookupFailed) {
			d.Untraced = cmp.Or(d.Untraced, err.Error())
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (a *analysis) addAffectedDocumentsQuery(ctx context.Context, catalog Catalog, table *Relation, l *lookup) error {
	d := a.getOrCreateDependency(table.Name)
	if !l.Direct {
		plan, err := catalog.Explain(ctx, &l.Lookup)
		if err != nil {
			return err
		}
		a.adviseLookupIndexes(d, l, plan)
	}

	if l.LacksOld {
		adviseLoggingOldValues(d, table, l)
	}

	for i := range d.Lookups {
		if known := &d.Lookups[i]; known.Direct && l.Direct && slices.Equal(known.Inputs, l.Inputs) || reflect.DeepEqual(known, &l.Lookup) {
			known.Reads = mergeColumnSets(known.Reads, l.Reads)
			return nil
		}
	}

	d.Lookups = append(d.Lookups, l.Lookup)
	return nil
}

// recordFullScansFromExplain records the full table scans in the server's plan for loading
// documents, and adds the tables that appear only in that plan.
func (a *analysis) recordFullScansFromExplain(plan []Access) {
	occurrences := a.tableReferences()
	for _, step := range plan {
		scanned := slicesx.Filter(occurrences, func(it *fromItem) bool {
			return it.relation.Name == step.Table || step.Alias != "" && a.sameAlias(it.alias, step.Alias)
		})

		// EXPLAIN may name a scanned table only by its alias, and different subqueries can use the
		// same alias. If several tables match, assume that the scanned one is the first that has no
		// usable index.
		if len(scanned) > 0 {
			at := slices.IndexFunc(scanned, func(it *fromItem) bool {
				_, indexed := a.missingIndexes(joinInDocumentQuery(it))
				return !indexed
			})
			step.Table = scanned[max(at, 0)].relation.Name
		}

		if step.Table == "" {
			continue
		}
		if a.tables[step.Table] == nil {
			a.addTableFoundOnlyInQueryPlan(step.Table)
		}

		d := a.tables[step.Table]
		d.Scanned = max(d.Scanned, step.Scanned)

		for _, it := range scanned {
			if step.rowsRead() > largeTable && it.relation.Name == d.Table {
				a.adviseIndexesForDocumentQuery(d, it, step)
			}
		}
	}
}

func (a *analysis) addTableFoundOnlyInQueryPlan(table string) {
	d := a.getOrCreateDependency(table)
	d.Untraced = "the table appears in the query plan, but not in the query's SQL"
	d.Reads = source.Reads{All: true}

	schema, name := source.SplitName(table)
	if r, err := a.catalogRelation([]string{schema, name}); err != nil {
		a.err = err
	} else if r != nil && r.Unlogged != "" {
		d.Unlogged = true
		a.markQueryVolatile("the query reads " + table + ", " + r.Unlogged)
	}
}

// checkForeignKeyCascades marks the query as volatile (source.Trace.Volatile) if a foreign
// key action, such as ON DELETE CASCADE, can change its rows. The binlog omits such changes. An
// action is ignored if it changes only rows that belong to the document of the changed parent row.
func (a *analysis) checkForeignKeyCascades(key []string) {
	for _, it := range a.tableReferences() {
		d := a.tables[it.relation.Name]
		d.IgnoresCascades = slices.ContainsFunc(it.relation.Cascades, func(c Cascade) bool { return c.Followed })

		for _, c := range it.relation.Cascades {
			read := d.Reads.All || slices.ContainsFunc(a.columnsAndTheirInputs(it.relation, d.Reads.Columns), func(input *Column) bool {
				return a.hasColumn(c.Columns, input.Name)
			})
			follows := a.unsupported == nil && c.Parent == a.key.relation.Name && d.Table != c.Parent && slices.Equal(c.ParentColumns, key) &&
				d.Untraced == "" && slicesx.All(d.Lookups, func(l source.Lookup) bool { return l.Direct && slices.Equal(l.Inputs, c.Columns) })
			if !c.Deletes && !read || follows {
				continue
			}

			why := "the query reads " + d.Table + ", whose foreign key to " + c.Parent + " makes cascading changes that the binlog omits"
			a.markQueryVolatile(why)
			d.IgnoresCascades = false
			if c.Followed {
				d.Cascades = slicesx.AppendNew(d.Cascades, why)
			}
		}
	}
}
