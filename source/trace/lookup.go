package trace

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// lookup is a query that finds the documents affected by changed rows, together with the joins from
// which its SQL was generated.
type lookup struct {
	source.Lookup

	paths []*joinPath
}

// lookupBuilder builds the lookups of a query that is bound and planned.
type lookupBuilder struct {
	binder *binder
	key    *fromItem // see analysis
	keys   []expr
}

// generatedColumnExpr returns the expression of a generated column that is missing from the WAL or
// binlog, or nil for any other column.
func (lb lookupBuilder) generatedColumnExpr(it *fromItem, column int) expr {
	text := it.relation.Columns[column].Generated
	if text == "" {
		return nil
	}
	tokens, err := sqltree.Lex(text, lb.binder.Syntax)
	if err != nil || it.relation.Columns[column].Overridden {
		it.readsAll = true
		return wrapAsOpaque(nil)
	}
	return lb.binder.resolveNamesInTokens(&scope{namespace: namespace{fields: relationFields(it, it.relation)}}, tokens, nil)
}

// underlyingLoggedColumns returns the columns in the WAL or binlog from which a column's value can
// be derived. Normally that is the column itself. For a generated column that is not logged, it is
// the columns in its expression.
func (lb lookupBuilder) underlyingLoggedColumns(it *fromItem, column int) []int {
	e := lb.generatedColumnExpr(it, column)
	if e == nil {
		return []int{column}
	}
	return slicesx.Map(e.columnRefs(), func(r columnRef) int { return r.column })
}

// columnsRead returns the columns that the query reads from the table of a FROM item.
func (lb lookupBuilder) columnsRead(it *fromItem) source.Reads {
	if it.walk != nil {
		it = it.walk.queryItem
	}
	var names []string
	for _, read := range slices.Collect(maps.Keys(it.reads)) {
		for _, column := range lb.underlyingLoggedColumns(it, read) {
			names = append(names, it.relation.Columns[column].Name)
		}
	}
	return mergeColumnSets(source.Reads{All: it.readsAll}, source.Reads{Columns: names})
}

func mergeColumnSets(a, b source.Reads) source.Reads {
	if a.All || b.All {
		return source.Reads{All: true}
	}
	return source.Reads{Columns: slicesx.SortedSet(a.Columns, b.Columns)}
}

// findJoinPathsUsingColumns returns the joins that lead from a table's changed rows to the document
// key. They use only those columns of the changed rows for which canUseColumn returns true.
func (lb lookupBuilder) findJoinPathsUsingColumns(it *fromItem, canUseColumn func(name string) bool) []*joinPath {
	return findJoinPathsToDocumentKey(it, lb.key, func(term expr, column int) bool {
		return lb.whyColumnIsUnusable(it, term, column) == "" &&
			slicesx.All(lb.underlyingLoggedColumns(it, column), func(i int) bool { return canUseColumn(it.relation.Columns[i].Name) })
	})
}

// whyColumnIsUnusable returns why a lookup cannot evaluate a term with a column's value from the
// WAL or binlog, or "" if it can. The text follows the column's name in a sentence.
func (lb lookupBuilder) whyColumnIsUnusable(it *fromItem, term expr, column int) string {
	columns := it.relation.Columns
	hasUnsupportedType := func(i int) bool { return columns[i].Type == "" }

	switch c := &columns[column]; {
	case hasUnsupportedType(column):
		return "whose type a lookup cannot take from the WAL or binlog"
	case lb.generatedColumnExpr(it, column).isUnsafeInGeneratedSQL(), slices.ContainsFunc(lb.underlyingLoggedColumns(it, column), hasUnsupportedType):
		return "a generated column whose value a lookup cannot compute"
	case c.Enum && !comparesText(term):
		return "an ENUM or SET that the join does not test for equality with text"
	case c.LosesPadding && !onlyCompares(term, columnRef{item: it, column: column}):
		return "whose ZEROFILL padding is not in the binlog"
	}

	return ""
}

// comparesText reports whether a term is an equality of text columns or string literals.
func comparesText(term expr) bool {
	left, right, ok := term.asEquality()
	text := func(e expr) bool {
		c := e.columnInfo()
		return c != nil && c.Textual || len(e) == 1 && e[0].Kind == sqltree.String
	}
	return ok && text(left) && text(right)
}

// buildLookupForTable builds the query that finds the documents affected by changes to table, or
// returns nil if that is impossible. table is the FROM item's table or one of its inheritance
// children.
func (lb lookupBuilder) buildLookupForTable(it *fromItem, table *Relation) *lookup {
	whole := lb.buildAffectedDocumentsQuery(it, func(string) bool { return true })
	hasOld := func(name string) bool { return table.WholeRow || slices.Contains(table.Identity, name) }
	if whole == nil || slicesx.All(whole.Inputs, hasOld) {
		return whole
	}

	// The query needs some columns whose old values are not in the WAL or binlog. Try a query
	// without the conditions on these columns. It never misses a document, but it may find far too
	// many, for example if only a condition on a tenant id remains. So use it only if:
	//   - the changed row itself holds the document key, or
	//   - the query uses the row's whole primary key or replica identity, or
	//   - no join condition was dropped.
	if reduced := lb.buildAffectedDocumentsQuery(it, hasOld); reduced != nil {
		identifies := slicesx.ContainsAll(reduced.Inputs, table.Identity)
		if reduced.Direct || identifies || reduced.countJoinConditions() == whole.countJoinConditions() {
			return reduced
		}
	}

	whole.LacksOld = true
	return whole
}

// countJoinConditions counts the conditions that join the changed rows with another FROM item.
func (l *lookup) countJoinConditions() (n int) {
	for _, p := range l.paths {
		for _, term := range p.where {
			if term.referencesItem(p.changed) && term.referencesAny(func(it *fromItem) bool { return it != p.changed }) {
				n++
			}
		}
	}
	return n
}

func (lb lookupBuilder) buildAffectedDocumentsQuery(it *fromItem, canUseColumn func(name string) bool) *lookup {
	l := &lookup{paths: lb.findJoinPathsUsingColumns(it, canUseColumn)}
	if l.paths == nil {
		return nil
	}

	if inputs := lb.columnsEqualToDocumentKey(l.paths, hasSameTextFormatAsKey); inputs != nil && it.walk == nil {
		direct := l.paths[0].newPath()
		for i, input := range inputs {
			direct.addWhereCondition(equalsExpr(it.columnAt(input), lb.keys[i]))
		}
		l.paths = []*joinPath{direct}
		l.Direct = len(slicesx.Distinct(inputs)) == len(inputs)
	}

	p := &sqlPrinter{Dialect: lb.binder.Dialect, generated: lb.generatedColumnExpr}
	var selects, short []string
	for _, p.path = range l.paths {
		p.substitutes = nil
		selects = append(selects, p.printOneSelectPerOrBranch(lb.keys, maxPaths/len(l.paths))...)

		if twin := lb.twinOfKey(p.path); twin != nil {
			p.substitutes = map[*fromItem]*fromItem{lb.key: twin}
		}
		short = append(short, p.printOneSelectPerOrBranch(lb.keys, maxPaths/len(l.paths))...)
	}

	if len(p.inputs) == 0 {
		return nil
	}

	l.SQL = strings.Join(selects, " UNION ALL ")
	if !l.Direct && !slices.Equal(short, selects) {
		l.ShortSQL = strings.Join(short, " UNION ALL ")
	}
	l.Reads = lb.columnsRead(it)
	l.KeyColumns = len(lb.keys)

	if it.walk != nil {
		if len(p.inputs) != 1 || p.inputs[0] != it.walk.from { // a generated column
			return nil
		}
		l.Step = p.printRecursiveStep(it)
	} else if len(l.paths) == 1 {
		l.Equals = lb.joinedColumnsOfMainTable(l.paths[0], p.inputs)
	}

	for _, input := range p.inputs {
		c := &it.relation.Columns[input]
		l.Inputs = append(l.Inputs, c.Name)
		l.Types = append(l.Types, c.Type)
	}

	return l
}

// twinOfKey returns an item of a join that reads the same row as lb.key, and can take its place; or
// nil. The user's query usually reads the main table too, so the join would read each row twice.
func (lb lookupBuilder) twinOfKey(p *joinPath) *fromItem {
	// Inside a subquery, the twin's alias may name another copy of its table.
	inSubquery := func(term expr) bool { return term.hasSubquery() && term.referencesItem(lb.key) }
	inFrom := func(it *fromItem) bool {
		return it.subqueryOrFunctionExpr().referencesItem(lb.key) || joinExprs(it.on, "and").referencesItem(lb.key)
	}
	if slices.ContainsFunc(p.where, inSubquery) || slices.ContainsFunc(p.items, inFrom) {
		return nil
	}

	for _, it := range p.items[1:] {
		hasKey := func(e expr) bool {
			key, _ := e.asColumnRef()
			return slices.Contains(p.columnsEqualTo(key), columnRef{item: it, column: key.column})
		}
		if it != lb.key && it.relation != nil && it.relation.SQL == lb.key.relation.SQL && !p.outer[it] && slicesx.All(lb.keys, hasKey) {
			return it
		}
	}
	return nil
}

// joinedColumnsOfMainTable recognizes a plain equality join between the changed rows and the
// store's main table, such as `products.brand_id = brands.id`. For each of changedColumns (here
// id), it returns the main table's column that must equal it (here brand_id). It returns nil if the
// join has any other condition.
func (lb lookupBuilder) joinedColumnsOfMainTable(p *joinPath, changedColumns []int) (names []string) {
	root := lb.key
	others := 0
	if len(p.items) == 3 && sameTable(p.items[1], lb.key) {
		// The join contains the store's main table twice: as items[1], which the user's query
		// reads, and as lb.key, which the analysis adds to supply the document key. One equality
		// per key column links the two. Do not count those equalities as extra conditions.
		root = p.items[1]
		others = len(lb.keys)
	}

	comesFromRoot := func(e expr) bool {
		key, _ := e.asColumnRef()
		return slices.Contains(p.columnsEqualTo(key), columnRef{item: root, column: key.column})
	}
	if len(p.where) != len(changedColumns)+others || !slicesx.All(lb.keys, comesFromRoot) {
		return nil
	}

	for _, input := range changedColumns {
		class := p.columnsEqualTo(columnRef{item: p.changed, column: input})
		at := slices.IndexFunc(class, func(r columnRef) bool { return r.item == root })
		if at < 0 {
			return nil
		}
		names = append(names, root.relation.Columns[class[at].column].Name)
	}

	return names
}

// hasSameTextFormatAsKey reports whether each value of column c is a valid key value, formatted
// exactly as in the key column.
func hasSameTextFormatAsKey(c, key *Column) bool {
	return c.Exact && key.Exact && c.Generated == "" && c.Bits <= key.Bits
}

// columnsEqualToDocumentKey finds the columns of the changed rows that hold the document key, as
// reviews.product_id does in `reviews.product_id = products.id`. For each key column, it returns a
// column that all joins in paths equate with the key column, and that isCompatible accepts. The
// result is nil if a key column has no such match.
func (lb lookupBuilder) columnsEqualToDocumentKey(paths []*joinPath, isCompatible func(c, key *Column) bool) []int {
	var columns []int
	for _, key := range lb.keys {
		own, _ := key.asColumnRef()
		candidates := paths[0].columnsEqualTo(own)
		at := slices.IndexFunc(candidates, func(r columnRef) bool {
			return r.item == paths[0].changed && isCompatible(r.columnInfo(), own.columnInfo()) &&
				allPathsEquate(paths[1:], own, r)
		})
		if at < 0 {
			return nil
		}
		columns = append(columns, candidates[at].column)
	}

	return columns
}

func allPathsEquate(paths []*joinPath, a, b columnRef) bool {
	return slicesx.All(paths, func(p *joinPath) bool { return slices.Contains(p.columnsEqualTo(a), b) })
}

// columnsEqualTo returns the given column and all columns that the WHERE conditions make equal to
// it. Equality is transitive only among columns that compare values in the same way
// (Column.Family).
func (p *joinPath) columnsEqualTo(start columnRef) []columnRef {
	class := []columnRef{start}
	family := start.columnInfo().Family
	for i := 0; i < len(class); i++ {
		for _, term := range p.where {
			term.forEachSideOfEquality(func(side, other expr) {
				r, _ := p.resolveColumn(side)
				if next, ok := p.resolveColumn(other); ok && r == class[i] && !slices.Contains(class, next) {
					if c := next.columnInfo(); c != nil && c.Family == family {
						class = append(class, next)
					}
				}
			})
		}
	}

	return class
}

// rowAffectsOnlyItsOwnDocument reports whether a FROM item reads the store's main table, and each
// of its rows affects only the document with the same key.
func (lb lookupBuilder) rowAffectsOnlyItsOwnDocument(it *fromItem, table *Relation) bool {
	if table.Name != lb.key.relation.Name || it.walk != nil {
		return false
	}
	paths := findJoinPathsToDocumentKey(it, lb.key, anyColumn)
	return paths != nil && lb.columnsEqualToDocumentKey(paths, func(c, key *Column) bool { return c.Name == key.Name }) != nil
}
