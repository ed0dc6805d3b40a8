package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// maxPaths limits the number of SELECTs in one query that finds the documents affected by a
	// change.
	maxPaths = 16
	// maxInlined is the maximum number of branches in a UNION or other set operation that is
	// flattened into joins. Each branch needs a separate SELECT.
	maxInlined = 4
)

// joinPath is a join from the changed rows of one table to the document key. It may return more
// keys than are affected, but never fewer.
type joinPath struct {
	*pathFinder

	items   []*fromItem // in the order in which they were reached
	pending []*fromItem
	outer   map[*fromItem]bool // items that are left-joined, with their whole ON clause
	where   []expr

	// inlinedOutputs maps each subquery that was replaced by its tables to the subquery's select
	// list.
	inlinedOutputs map[*fromItem][]expr
	inlinedItems   map[*fromItem]bool // the FROM items of inlined subqueries
	// deferredConditions holds the WHERE conditions of the inlined subqueries. Such a condition is
	// added to this joinPath only after one of the tables that it references has been added.
	deferredConditions []expr
	used               map[columnRef]bool

	// If an inlined subquery is a UNION, each of its branches gets a separate joinPath. For the nth
	// inlined subquery, branchCounts[n] is the number of branches, and chosenBranches[n] is the
	// branch that this joinPath uses.
	chosenBranches, branchCounts []int
	retry                        bool // start over: a FROM item must be left out, or must not be inlined
}

// pathFinder builds the joins from the changed rows of one table to the document key.
type pathFinder struct {
	changed *fromItem
	// available reports whether a condition can use a column of the changed rows.
	available func(term expr, column int) bool
	// banned holds the FROM items that cannot be copied into the generated SQL. Conditions that
	// reference them are dropped.
	banned   map[*fromItem]bool
	noInline map[*fromItem]bool // must not be inlined
}

// anyColumn is a pathFinder.available that accepts all columns.
func anyColumn(expr, int) bool { return true }

// findJoinPathsToDocumentKey returns the joins that lead from a table's changed rows to the keys of
// the affected documents. There can be several, because each branch of a UNION needs its own join.
// If any of them does not reach the document key, documents could be missed, and the result is nil.
func findJoinPathsToDocumentKey(changed, key *fromItem, available func(expr, int) bool) []*joinPath {
	f := &pathFinder{changed: changed, available: available, banned: map[*fromItem]bool{}, noInline: map[*fromItem]bool{}}
	for _, it := range changed.visibility.excludedItems {
		f.banned[it] = true
	}

	var all []*joinPath
	for choices := []int{}; choices != nil; {
		p := f.buildJoinToDocumentKey(choices)
		if p.retry { // terminates, because each retry adds an item to banned or noInline
			all = nil
			choices = []int{}
			continue
		}
		all = append(all, p)
		if !slices.Contains(p.items, key) || len(all) > maxPaths {
			return nil
		}
		choices = p.nextChoiceOfUnionBranches()
	}

	return all
}

// nextChoiceOfUnionBranches enumerates the ways to choose one branch from each inlined UNION or
// other set operation. It returns the combination after p.chosenBranches, or nil after the last
// one.
func (p *joinPath) nextChoiceOfUnionBranches() []int {
	for i, options := range slices.Backward(p.branchCounts) {
		if p.chosenBranches[i]+1 < options {
			return append(slices.Clone(p.chosenBranches[:i]), p.chosenBranches[i]+1)
		}
	}
	return nil
}

func (f *pathFinder) newPath() *joinPath {
	return &joinPath{
		pathFinder: f, items: []*fromItem{f.changed},
		outer: map[*fromItem]bool{}, inlinedOutputs: map[*fromItem][]expr{}, inlinedItems: map[*fromItem]bool{}, used: map[columnRef]bool{},
	}
}

func (f *pathFinder) buildJoinToDocumentKey(unionBranches []int) *joinPath {
	p := f.newPath()
	p.chosenBranches = unionBranches
	p.addWhereConditions(f.changed.guards)

	for !p.retry {
		if i := slices.IndexFunc(p.deferredConditions, func(e expr) bool { return e.referencesAny(p.hasItem) }); i >= 0 {
			term := p.deferredConditions[i]
			p.deferredConditions = slices.Delete(p.deferredConditions, i, i+1)
			p.addWhereCondition(term)
			continue
		}

		if len(p.pending) == 0 {
			break
		}

		// Join the items in the reverse of the planner's order, so that all conditions that
		// reference an item are known by the time it is joined.
		it := slices.MaxFunc(p.pending, func(a, b *fromItem) int { return a.seq - b.seq })
		p.pending = slicesx.Without(p.pending, it)
		p.addItemToJoin(it)
	}

	return p
}

func (p *joinPath) hasItem(it *fromItem) bool { return slices.Contains(p.items, it) }

func (p *joinPath) addWhereConditions(terms []expr) {
	for _, term := range terms {
		p.addWhereCondition(term)
	}
}

// addWhereCondition adds a condition to the join's WHERE clause, unless the generated SQL cannot
// evaluate it.
func (p *joinPath) addWhereCondition(term expr) {
	sub, equals := term.asSemiJoin()
	if sub != nil && p.inlineSubquery(sub, equals) {
		return
	}
	if term.isScalar() && (sub != nil || !term.hasSubquery()) && p.canEvaluate(term) && !slices.ContainsFunc(p.where, term.equals) {
		p.where = append(p.where, term)
		p.addTablesReferencedBy(term)
	}
}

// canEvaluate reports whether the query that finds the affected documents can evaluate an
// expression. It cannot if the expression references a table that must be left out of that query,
// or a column whose value is not available for the changed rows.
func (p *joinPath) canEvaluate(e expr) bool {
	return !slices.ContainsFunc(e.columnRefs(), func(r columnRef) bool { return p.banned[r.item] || r.item == p.changed && !p.available(e, r.column) })
}

// addTablesReferencedBy adds to the join the FROM items that an expression references.
func (p *joinPath) addTablesReferencedBy(e expr) {
	for _, r := range e.columnRefs() {
		p.used[r] = true
		outputs, inlined := p.inlinedOutputs[r.item]
		switch {
		case inlined && (outputs[r.column] == nil || !p.canEvaluate(outputs[r.column])):
			p.noInline[r.item] = true
			p.retry = true
		case inlined:
			p.addTablesReferencedBy(outputs[r.column])
		case !p.hasItem(r.item):
			p.items = append(p.items, r.item)
			p.pending = append(p.pending, r.item)
		}
	}
}

// resolveColumn returns the column if an expression is just a column reference. For a column of a
// subquery that was flattened into the join, it returns the underlying column.
func (p *joinPath) resolveColumn(e expr) (columnRef, bool) {
	r, ok := e.asColumnRef()
	if outputs, inlined := p.inlinedOutputs[r.item]; inlined {
		return p.resolveColumn(outputs[r.column])
	}
	return r, ok
}

// addItemToJoin adds a table or subquery to the query that finds the affected documents. If the
// user's query left-joins the item, it is left-joined here too, with its whole ON clause. But if
// WHERE rejects the null-extended rows, an inner join is used instead.
func (p *joinPath) addItemToJoin(it *fromItem) {
	outer := it.staysOuterJoined() && !slices.Contains(p.changed.visibility.neverNullExtended, it)
	conditions := it.guards
	if p.inlinedItems[it] {
		outer = it.outer
		conditions = it.on
	}

	for _, term := range p.where {
		term.forEachSideOfEquality(func(side, _ expr) {
			r, _ := p.resolveColumn(side)
			outer = outer && r.item != it
		})
	}

	copied := it.subqueryOrFunctionExpr()
	if outer {
		p.outer[it] = true
		copied = slices.Concat(copied, joinExprs(it.on, "and"))
	} else {
		p.addWhereConditions(conditions)
		if p.inlineDerivedTable(it) {
			return
		}
	}

	recursion := it.relation == nil && it.subqueryOrFunctionExpr() == nil
	if recursion || copied.isUnsafeInGeneratedSQL() || !p.canEvaluate(copied) {
		p.banned[it] = true
		p.retry = true
		return
	}
	p.addTablesReferencedBy(copied)
}

// inlineDerivedTable replaces a derived table with the tables in its FROM clause, so that the
// server can use their indexes. The derived table's grouping, windows and LIMIT are dropped. That
// is safe, because the join may then find more documents than are affected, but never fewer.
func (p *joinPath) inlineDerivedTable(it *fromItem) bool {
	if it.query == nil || p.noInline[it] {
		return false
	}

	var used []int
	for i := range it.query.names {
		if p.used[columnRef{item: it, column: i}] {
			used = append(used, i)
		}
	}

	outputs := p.flattenSubqueryIntoJoin(it.query, used, false)
	if outputs == nil {
		return false
	}

	p.inlinedOutputs[it] = outputs
	for _, i := range used {
		p.addTablesReferencedBy(it.columnAt(i))
	}

	return true
}

// inlineSubquery rewrites EXISTS, IN or `= (subquery)` as a join.
func (p *joinPath) inlineSubquery(sub *fromItem, equals []expr) bool {
	if _, done := p.inlinedOutputs[sub]; done {
		return false
	}

	used := make([]int, len(equals))
	for i := range used {
		used[i] = i
	}

	outputs := p.flattenSubqueryIntoJoin(sub.query, used, len(equals) > 0)
	if outputs == nil {
		return false
	}

	p.inlinedOutputs[sub] = outputs
	for i, value := range equals {
		p.deferredConditions = append(p.deferredConditions, equalsExpr(value, outputs[i]))
	}

	return true
}

// flattenSubqueryIntoJoin merges a subquery's tables and WHERE conditions into the join, and
// returns the subquery's select list. For a UNION or other set operation, it merges only the branch
// that p.chosenBranches selects. It returns nil if the subquery cannot be flattened.
func (p *joinPath) flattenSubqueryIntoJoin(q *query, usedColumns []int, outerRejectsNull bool) []expr {
	blocks := q.blocks()
	isComputed := func(column int) bool { return q.outputColumnInfo(column) == nil }
	needsGrouping := func(b *selectBlock) bool {
		return b.rewriteOutputsWithoutGrouping(usedColumns, outerRejectsNull) == nil
	}

	if q.recursion != nil || len(blocks) > maxInlined ||
		len(blocks) > 1 && slices.ContainsFunc(usedColumns, isComputed) ||
		slices.ContainsFunc(blocks, needsGrouping) {
		return nil
	}

	if len(p.chosenBranches) == len(p.branchCounts) {
		p.chosenBranches = append(p.chosenBranches, 0)
	}

	b := blocks[p.chosenBranches[len(p.branchCounts)]]
	p.branchCounts = append(p.branchCounts, len(blocks))

	for _, it := range b.items {
		p.inlinedItems[it] = true
	}

	p.deferredConditions = append(p.deferredConditions, b.where...)
	return b.rewriteOutputsWithoutGrouping(usedColumns, outerRejectsNull)
}

// rewriteOutputsWithoutGrouping rewrites the given columns of a select list so that the SELECT
// needs no GROUP BY or aggregate. For example, min(y) becomes y, because some input row holds the
// minimum. The rewritten SELECT may return extra rows, but must return every row that the original
// returns. The result is nil if no such rewrite exists, as for sum(y).
func (b *selectBlock) rewriteOutputsWithoutGrouping(usedColumns []int, outerRejectsNull bool) []expr {
	if b.full || b.rollup {
		return nil
	}

	outputs := make([]expr, len(b.outputs))
	extremes := 0
	for _, i := range usedColumns {
		switch e := b.outputs[i].stripParens(); {
		case e.canInlineIntoOuterQuery():
			outputs[i] = e
		case len(e) == 2 && e[0].Is("min", "max") && e[1].inner.columnInfo() != nil:
			outputs[i] = e[1].inner
			extremes++
		default:
			return nil
		}
	}

	switch {
	case b.synthetic && (!outerRejectsNull || extremes != 1 || len(usedColumns) != 1), extremes > 1:
		return nil
	case extremes == 1:
		// Rewriting `SELECT x, min(y)` as `SELECT x, y` is valid only if the row with the minimum
		// has exactly the x that the group returns. So x must be a grouping column. Its type must
		// also have no equal values that differ, such as 1.0 and 1.00.
		for _, i := range usedColumns {
			output := b.outputs[i]
			isGroupingColumn := len(b.partitions) == 1 && slices.ContainsFunc(b.partitions[0], output.equals)
			if output.canInlineIntoOuterQuery() && (!isGroupingColumn || !output.isExactColumn()) {
				return nil
			}
		}
	}

	return outputs
}
