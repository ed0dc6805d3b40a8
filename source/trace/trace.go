// Package trace derives from the text of a query which documents a changed row affects, for Postgres, MySQL and MariaDB alike.
//
// Think of a document as computed by nested loops in one fixed order. If the document changes, some read is the first to differ. The rows
// that led to this read are unchanged, so the database still holds them. A lookup that joins the changed row only to earlier reads
// therefore finds the document, however late it runs. The comments in plan.go and push.go give the rules that follow.
//
// The binder (bind*.go, names.go) resolves names and expands views. The planner (plan.go, push.go, tree.go) chooses the order. path.go
// builds a join in that order for each occurrence of a table, and render.go prints the SQL.
// mentions.go finds read columns without the binder, and scope.go ties result rows to the table.
// A doubtful dependency is reported as untraced, which costs time but never loses a document.
package trace

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// Input is a query that the server has accepted.
type Input struct {
	Dialect Dialect
	Table   string // the root table, as the source names it
	Key     []string
	SQL     string
	Plan    []Access // of the statement that loads documents
}

// analysis is one call of Analyze.
type analysis struct {
	*binder
	planner

	key    *item  // the root table as the first read
	keys   []expr // its key columns
	top    *query // the whole query
	tables map[string]*source.Dependency
}

// Analyze returns the dependencies of a query. It fails only if the catalog does.
func Analyze(ctx context.Context, catalog Catalog, in Input) (*source.Trace, error) {
	a := &analysis{tables: map[string]*source.Dependency{}, binder: &binder{
		Dialect: in.Dialect, relations: map[string]*Relation{}, functions: map[string]Function{},
		askRelation: func(path []string) (*Relation, error) { return catalog.Relation(ctx, path) },
		askFunction: func(name *sqltree.Token) (Function, error) { return catalog.Function(ctx, name) },
	}}
	a.plan(in)
	if a.err != nil {
		return nil, a.err
	}
	t := &source.Trace{Key: in.Key}
	a.dependency(in.Table)
	if a.unknown != nil {
		a.giveUp()
	} else {
		for _, it := range a.occurrences() {
			if err := a.addOccurrence(ctx, catalog, it); err != nil {
				return nil, err
			}
		}
		t.Warnings = append(a.misplacedIDs(), a.foreignRows(in.Key)...)
		a.addMentions()
	}
	a.addPlan(in.Plan)
	t.Children = a.addChildren(in.Key)
	a.addCascades(in.Key)
	for _, name := range slices.Sorted(maps.Keys(a.tables)) {
		t.Tables = append(t.Tables, *a.tables[name])
	}
	t.Volatile, t.Fingerprint = a.volatile, a.fingerprint()
	return t, a.err
}

// ViewFault returns the Fault for a store whose table is a view.
func ViewFault(view *Relation) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: view.Name + " is a view, and the WAL or binlog records changes only for tables",
		Fix: "set the store's table to the underlying table that has one row per document, " +
			"and set the store's query to SELECT * FROM " + view.SQL,
	}
}

// plan binds the query and orders its reads. The first read is the key, and the query is a derived table that is joined to it.
func (a *analysis) plan(in Input) {
	schema, name := source.SplitName(in.Table)
	a.key = a.newItem("")
	keyFields, _ := a.named(a.key, nil, []string{schema, name})
	top := a.newItem("")
	top.query = a.text(in.SQL)
	if a.failed() || a.key.relation == nil {
		a.unsupported(fmt.Errorf("%s is not a table", in.Table))
		return
	}
	a.top, a.key.linked = top.query, true
	a.key.only = len(a.key.relation.Children) > 0 && !slices.ContainsFunc(a.items, a.readsChild)
	top.query.markAllRead()
	var guards []expr
	for _, name := range in.Key {
		own, output := a.field(keyFields, name), a.field(outputFields(top, top.query.names), name)
		if own == nil || output == nil {
			a.unsupported(fmt.Errorf("cannot resolve the output column %s", name))
			return
		}
		a.keys, guards = append(a.keys, own), append(guards, equal(output, own))
	}
	a.mark(a.key, nil, view{})
	a.place(top, guards, view{})
}

// occurrences returns the items that read a table: those that the planner has placed, and those that it has left out.
func (a *analysis) occurrences() []*item {
	left := slices.DeleteFunc(slices.Clone(a.items), func(it *item) bool { return it.seq > 0 || it.inCopy })
	return slices.DeleteFunc(slices.Concat(a.placed, left), func(it *item) bool { return it.relation == nil || it == a.key })
}

func (a *analysis) dependency(table string) *source.Dependency {
	if a.tables[table] == nil {
		a.tables[table] = &source.Dependency{Table: table}
	}
	return a.tables[table]
}

// giveUp makes all tables untraced. The part that was not understood may read others, or call any function.
func (a *analysis) giveUp() {
	reason := "kafkasync cannot analyze the query's SQL (" + a.unknown.Error() + ")"
	a.noteVolatile(reason)
	for _, it := range a.items {
		if it.relation != nil {
			a.dependency(it.relation.Name).Unlogged = it.relation.Unlogged != ""
		}
	}
	for _, d := range a.tables {
		d.Untraced, d.Reads = "kafkasync cannot analyze the query's SQL", source.Reads{All: true}
	}
}

func (a *analysis) addOccurrence(ctx context.Context, catalog Catalog, it *item) error {
	for _, table := range it.tables() {
		d := a.dependency(table.Name)
		d.Reads = union(d.Reads, a.reads(it))
		if table.Unlogged != "" {
			d.Unlogged, d.Untraced = true, "the table is "+table.Unlogged
			a.noteVolatile("the query reads " + table.Name + ", " + table.Unlogged)
			continue
		}
		if a.ownsDocument(it, table) {
			continue
		}
		l := a.lookupOf(it, table)
		if l == nil {
			d.Untraced = cmp.Or(d.Untraced, whyUntraced(it))
			continue
		}
		if err := a.addLookup(ctx, catalog, table, l); errors.Is(err, source.ErrLookupFailed) {
			d.Untraced = cmp.Or(d.Untraced, err.Error())
		} else if err != nil {
			return err
		}
	}
	return nil
}

func whyUntraced(it *item) string {
	switch {
	case it.seq == 0:
		return "the table is read by a recursive query, " +
			"which kafkasync can analyze only if each step joins one table on a single equality condition"
	case it.linked:
		return "kafkasync cannot follow the query's joins from a changed row of the table to the affected documents"
	}
	return "no join condition links the table's rows to specific documents"
}

func (a *analysis) addLookup(ctx context.Context, catalog Catalog, table *Relation, l *lookup) error {
	d := a.dependency(table.Name)
	if !l.Direct {
		plan, err := catalog.Explain(ctx, &l.Lookup)
		if err != nil {
			return err
		}
		a.adviseLookup(d, l, plan)
	}
	if l.LacksOld {
		advise(d, source.Advice{
			Kind: source.AdviceIdentity, Fix: table.IdentityFix,
			What: "the WAL or binlog lacks the old row values of " + table.Name + ", so kafkasync cannot determine which documents an " +
				"update or delete affects",
		})
	}
	for i := range d.Lookups {
		if known := &d.Lookups[i]; known.Direct && l.Direct && slices.Equal(known.Inputs, l.Inputs) || reflect.DeepEqual(known, &l.Lookup) {
			known.Reads = union(known.Reads, l.Reads)
			return nil
		}
	}
	d.Lookups = append(d.Lookups, l.Lookup)
	return nil
}

// addPlan adds the tables that only the plan names, and the scans of a load.
func (a *analysis) addPlan(plan []Access) {
	occurrences := a.occurrences()
	for _, step := range plan {
		scanned := slices.DeleteFunc(slices.Clone(occurrences), func(it *item) bool {
			return it.relation.Name != step.Table && (step.Alias == "" || !a.sameAlias(it.alias, step.Alias))
		})
		// Of two tables with one alias, the plan means one that no index serves.
		if at := slices.IndexFunc(scanned, func(it *item) bool {
			_, indexed := a.missingIndexes(it, it.guards, expr.bare, isLinked)
			return !indexed
		}); len(scanned) > 0 {
			step.Table = scanned[max(at, 0)].relation.Name
		}
		if step.Table == "" {
			continue
		}
		if a.tables[step.Table] == nil {
			a.addPlanned(step.Table)
		}
		d := a.tables[step.Table]
		d.Scanned = max(d.Scanned, step.Scanned)
		for _, it := range scanned {
			if step.Scanned > largeTable && it.relation.Name == d.Table {
				a.adviseLoad(d, it)
			}
		}
	}
}

func (a *analysis) addPlanned(table string) {
	d := a.dependency(table)
	d.Untraced, d.Reads = "the table appears in the query plan, but not in the query's SQL", source.Reads{All: true}
	schema, name := source.SplitName(table)
	if r, err := a.askRelation([]string{schema, name}); err != nil {
		a.err = err
	} else if r != nil && r.Unlogged != "" {
		d.Unlogged = true
		a.noteVolatile("the query reads " + table + ", " + r.Unlogged)
	}
}

// addCascades notes the foreign keys that change rows without an entry in the log. One is harmless if it changes only rows that belong to
// the document of the changed parent.
func (a *analysis) addCascades(key []string) {
	for _, it := range a.occurrences() {
		d := a.tables[it.relation.Name]
		for _, c := range it.relation.Cascades {
			read := d.Reads.All || slices.ContainsFunc(c.Columns, func(name string) bool { return slices.Contains(d.Reads.Columns, name) })
			follows := a.unknown == nil && c.Parent == a.key.relation.Name && d.Table != c.Parent && slices.Equal(c.ParentColumns, key) &&
				d.Untraced == "" && !slices.ContainsFunc(d.Lookups, func(l source.Lookup) bool { return !l.Direct || !slices.Equal(l.Inputs, c.Columns) })
			if (c.Deletes || read) && !follows {
				a.noteVolatile("the query reads " + d.Table + ", whose foreign key to " + c.Parent + " makes cascading changes that the binlog omits")
			}
		}
	}
}

func (a *analysis) fingerprint() string {
	parts := slices.Clone(a.definitions)
	for _, it := range a.occurrences() {
		for i, c := range it.relation.Columns {
			if it.reads[i] || it.readsAll || a.unknown != nil {
				parts = append(parts, fmt.Sprintf("%s %q %q %q %q %t", it.relation.SQL, c.Name, c.Type, c.Generated, c.Definition, c.NotNull))
			}
		}
		parts = append(parts, it.relation.SQL)
		for _, child := range it.relation.Children {
			parts = append(parts, child.SQL)
		}
	}
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendf(nil, "%q", slices.Compact(slices.Sorted(slices.Values(parts))))))
}
