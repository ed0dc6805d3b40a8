package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// warnOfNamesakeOfMainTable returns a warning if the query never reads the store's main table, but
// a table of the same name in another schema. With a schema for each tenant, the store then serves
// the rows of another tenant.
func (a *analysis) warnOfNamesakeOfMainTable(in Input) []source.Advice {
	root := a.key.relation
	if root == nil || slices.ContainsFunc(in.Plan, func(step Access) bool { return step.Table == root.Name }) {
		return nil
	}

	_, name := source.SplitName(root.Name)
	var namesake *Relation
	for _, r := range a.tablesRead(in.SQL, name) {
		if r.Name == root.Name || root.hasChild(r) {
			return nil
		}

		// A materialized view or a foreign table may well hold the main table's rows.
		if _, other := source.SplitName(r.Name); other == name && r.View == "" && r.Unlogged == "" {
			namesake = r
		}
	}

	if namesake == nil {
		return nil
	}

	return []source.Advice{{
		Kind: source.AdviceNamesake,
		What: "the query never reads the store's table " + root.Name + ", but " + namesake.Name,
		Fix: "in the query, write " + root.SQL + ", and check the schemas of the other tables too; " +
			"or, if the query is right, set the store's table to " + quote.ConfigValue(namesake.Name),
	}}
}

// tablesRead returns the tables that the query reads. The binder stops at SQL that it does not
// support, so the function then adds the relations with the given name from the query's text.
func (a *analysis) tablesRead(sql, name string) (all []*Relation) {
	for _, it := range a.tableReferences() {
		all = append(all, it.tables()...)
	}

	if a.unsupported == nil {
		return all
	}

	tokens, _ := sqltree.Lex(sql, a.Syntax) // after an error, it returns the tokens so far
	for _, path := range sqltree.TableNames(tokens) {
		if a.err != nil || !a.sameAlias(lastPart(path), name) {
			continue
		}

		var r *Relation
		if r, a.err = a.catalogRelation(path); r != nil {
			all = append(all, r)
		}
	}

	return all
}

// readsChildOfMainTable reports whether a FROM item reads a table that inherits from the
// store's main table (Postgres table inheritance).
func (a *analysis) readsChildOfMainTable(it *fromItem) bool {
	return it != a.key && it.relation != nil && slices.ContainsFunc(it.tables(), a.key.relation.hasChild)
}

func (r *Relation) hasChild(table *Relation) bool {
	return slices.ContainsFunc(r.Children, func(child *Relation) bool { return child.Name == table.Name })
}

// addLookupsForInheritingTables handles the child tables that inherit from the store's main table,
// and reports whether the query reads any. A child row has its own document, but its changes are
// not published on the main table's topic. So each child table that the query reads gets a
// source.Lookup that takes the document key from the changed row itself, even a deleted one.
func (a *analysis) addLookupsForInheritingTables(key []string) bool {
	root := a.key.relation
	if root == nil || !slices.ContainsFunc(root.Children, func(child *Relation) bool { return a.tables[child.Name] != nil }) {
		return false
	}

	a.definitions = append(a.definitions, "documents for the rows of inheriting tables")
	takesKeyFromRow := func(l source.Lookup) bool { return l.Direct && slices.Equal(l.Inputs, key) }
	for _, child := range root.Children {
		d := a.tables[child.Name]
		if d == nil || d.Unlogged || slices.ContainsFunc(d.Lookups, takesKeyFromRow) {
			continue
		}
		l := source.Lookup{Reads: source.Reads{Columns: key}, Inputs: key, Direct: true, KeyColumns: len(key)}
		l.LacksOld = !child.WholeRow && !slicesx.ContainsAll(child.Identity, key)
		d.Reads = mergeColumnSets(d.Reads, l.Reads)
		d.Lookups = append(d.Lookups, l)
	}

	return true
}

// documentKeySource describes which tables supply the document keys in a query's result. They
// should all come from the store's main table.
type documentKeySource struct {
	foreign bool // some values may not exist in the main table's key column
	merged  bool // a UNION or a FULL JOIN combines them from several tables
}

// warnOfKeysNotInMainTable returns a warning if a UNION or FULL JOIN can produce document keys
// that are not in the store's main table. There is no warning if the query takes all keys from a
// single other table, as in `SELECT product_id AS id FROM prices`. Such a column is usually a
// foreign key to the main table.
func (a *analysis) warnOfKeysNotInMainTable(key []string) []source.Advice {
	root := a.key.relation.Name
	for _, name := range key {
		at := slices.IndexFunc(a.top.names, func(other string) bool { return a.sameColumn(other, name) })
		if o := a.sourceTablesOfResultColumn(a.top, at, name); o.foreign && o.merged {
			return []source.Advice{{
				Kind: source.AdviceRows,
				What: "a UNION or FULL JOIN in the query can return rows whose " + name + " does not come from " + root,
				Fix: "add one store for each table; for one search over these stores, give their settings files the same alias. " +
					"If these rows need no documents, join the query's result to " + root + ", and select " + name + " from that table",
			}}
		}
	}

	return nil
}

func (a *analysis) sourceTablesOfResultColumn(q *query, output int, key string) documentKeySource {
	if b := q.block; b != nil {
		return a.sourceTablesOfExpr(b, b.outputs[output], key)
	}

	var o documentKeySource
	for i, operand := range q.operands {
		if i == 0 || q.operators[i-1] == "union" || q.operators[i-1] == "union all" {
			next := a.sourceTablesOfResultColumn(operand, output, key)
			o.foreign = o.foreign || next.foreign
			o.merged = o.merged || next.merged || i > 0
		}
	}

	return o
}

// sourceTablesOfExpr finds the tables that supply the values of a document key expression. It also
// looks at the columns that WHERE requires to be equal to the expression.
func (a *analysis) sourceTablesOfExpr(b *selectBlock, e expr, key string) documentKeySource {
	start, bare := e.asColumnRef()
	if !bare { // as COALESCE(a.id, b.id) over a FULL JOIN
		return documentKeySource{foreign: true, merged: slices.ContainsFunc(e.columnRefs(), func(r columnRef) bool {
			return b.full || a.sourceTablesOfColumn(r, key).merged
		})}
	}

	o := documentKeySource{foreign: true, merged: b.full}
	class := []columnRef{start}
	for i := 0; i < len(class); i++ {
		next := a.sourceTablesOfColumn(class[i], key)
		o.merged = o.merged || next.merged
		if !next.foreign {
			return documentKeySource{merged: o.merged}
		}

		for _, term := range b.where {
			term.forEachSideOfEquality(func(side, other expr) {
				r, _ := side.asColumnRef()
				if next, ok := other.asColumnRef(); ok && r == class[i] && !slices.Contains(class, next) {
					class = append(class, next)
				}
			})
		}
	}

	return o
}

func (a *analysis) sourceTablesOfColumn(r columnRef, key string) documentKeySource {
	switch it := r.item; {
	case it.relation != nil:
		own := it.relation.Name == a.key.relation.Name || a.readsChildOfMainTable(it)
		return documentKeySource{foreign: !own || !a.sameColumn(it.relation.Columns[r.column].Name, key)}
	case it.query != nil:
		return a.sourceTablesOfResultColumn(it.query, r.column, key)
	}
	// The column r comes from a table function or from a recursive CTE's reference to itself. A
	// function can return values that are not keys of the main table. The self-reference only
	// repeats values from the CTE's branches, and the origin of those values is checked separately.
	return documentKeySource{foreign: r.item.call != nil}
}
