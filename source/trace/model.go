package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// query is a sqltree.Query with its names resolved and its views and CTEs expanded. Each use of a
// view gets its own query.
type query struct {
	block     *selectBlock // nil for a set operation
	operands  []*query
	operators []string
	tail      expr // ORDER BY and LIMIT of a set operation
	limited   bool
	names     []string // of the outputs; "" for a name that the server generates
	// recursion is the self-reference of a recursive CTE, which stands for the rows of the previous
	// iteration. It is nil for any other query.
	recursion *fromItem

	outerRefs       []columnRef // cached result of outerColumnRefs
	outerRefsCached bool
}

// selectBlock is one SELECT. Its FROM clause is flattened into a list of inner and left joins: see
// binder.bindJoin.
type selectBlock struct {
	items   []*fromItem
	where   []expr // the terms of WHERE and of the ON clauses of inner joins
	outputs []expr
	head    expr // DISTINCT
	tail    expr // the clauses after WHERE

	// partitions holds the expression lists of GROUP BY, DISTINCT ON and each window's PARTITION
	// BY. Each list divides the input rows into groups, and a row can affect only the results of
	// rows in the same group. An empty list puts all rows in one group, as LIMIT does.
	partitions [][]expr
	distinct   bool
	// synthetic is set if the block can return a row that corresponds to no input row, as ROLLUP or
	// an aggregate over no rows does.
	synthetic bool
	rollup    bool
	limited   bool // it has LIMIT, OFFSET or FETCH
	full      bool // its two items are the sides of a FULL JOIN

	ids    []expr              // the expressions that /*ids*/ filters on
	rebind func() *selectBlock // binds the same SQL again, and returns an independent copy
}

// fromItem is an entry of a FROM clause: a table, a derived table or a table function. A subquery
// in an expression is also an item, so that join conditions can reference its outputs.
type fromItem struct {
	id       int
	alias    string
	relation *Relation
	only     bool
	query    *query
	call     expr
	columns  expr // the column list after a function's alias

	outer    bool   // the nullable side of a left join
	on       []expr // the terms of that join's ON clause
	nullable bool   // outer, or a side of a FULL JOIN

	reads    map[int]bool // the indexes of the columns that the query reads
	readsAll bool
	inCopy   bool // created by selectBlock.rebind

	placement
}

func (b *selectBlock) hasItem(it *fromItem) bool { return slices.Contains(b.items, it) }

// tables returns the FROM item's table, and its inheritance children unless the query says ONLY.
func (it *fromItem) tables() []*Relation {
	if it.only {
		return []*Relation{it.relation}
	}
	return append([]*Relation{it.relation}, it.relation.Children...)
}

// columnRef is a reference to a column of a FROM item.
type columnRef struct {
	item   *fromItem
	column int    // an index into the columns of the relation or the outputs of the query
	name   string // the column of a function; "" for its whole result
}

// blocks returns the SELECTs of a query, without those of its subqueries.
func (q *query) blocks() []*selectBlock {
	if q.block != nil {
		return []*selectBlock{q.block}
	}
	var all []*selectBlock
	for _, operand := range q.operands {
		all = append(all, operand.blocks()...)
	}
	return all
}

// removesDuplicates reports whether a set operation compares rows with each other, as all but UNION
// ALL do.
func (q *query) removesDuplicates() bool {
	return slices.ContainsFunc(q.operators, func(operator string) bool { return operator != "union all" })
}

// exprs returns all expressions of a query. Each derived table is represented as a subquery.
func (q *query) exprs() []expr {
	all := []expr{q.tail}
	for _, operand := range q.operands {
		all = append(all, operand.exprs()...)
	}

	if b := q.block; b != nil {
		all = slices.Concat(all, b.where, b.outputs, []expr{b.head, b.tail})
		for _, it := range b.items {
			all = append(all, it.on...)
			all = append(all, it.subqueryOrFunctionExpr())
		}
	}

	return all
}

// subqueryOrFunctionExpr returns the expression that a derived table or a function evaluates, or
// nil for a table.
func (it *fromItem) subqueryOrFunctionExpr() expr {
	if it.query != nil {
		return expr{{Token: sqltree.Token{Kind: sqltree.Group}, sub: it}}
	}
	return it.call
}

// outerColumnRefs returns a subquery's references to columns of the enclosing queries.
func (q *query) outerColumnRefs() []columnRef {
	if !q.outerRefsCached {
		own := map[*fromItem]bool{}
		for _, b := range q.blocks() {
			for _, it := range b.items {
				own[it] = true
			}
		}

		for _, e := range q.exprs() {
			for _, r := range e.columnRefs() {
				if !own[r.item] && !slices.Contains(q.outerRefs, r) {
					q.outerRefs = append(q.outerRefs, r)
				}
			}
		}
		q.outerRefsCached = true
	}
	return q.outerRefs
}

// outputColumnInfo describes the query's result column with the given index. It returns nil if that
// column is computed. For a UNION or other set operation, it also returns nil if the branches'
// columns compare values in different ways (Column.Family).
func (q *query) outputColumnInfo(output int) *Column {
	var merged *Column
	for _, b := range q.blocks() {
		c := b.outputs[output].columnInfo()
		switch {
		case c == nil, merged != nil && merged.Family != c.Family:
			return nil
		case merged == nil:
			merged = c
		}
		merged.Exact = merged.Exact && c.Exact
		merged.NotNull = merged.NotNull && c.NotNull && !b.synthetic
	}

	return merged
}

// columnInfo returns a copy of the description of a column, or nil if the column is computed.
func (r columnRef) columnInfo() *Column {
	var c *Column
	switch it := r.item; {
	case it.relation != nil:
		c = new(it.relation.Columns[r.column])
	case it.query != nil:
		c = it.query.outputColumnInfo(r.column)
	}

	if c != nil && r.item.nullable {
		c.NotNull = false
	}
	return c
}

// markRead records that the query reads a column. A column that a subquery merely passes through
// counts as read only if the outer query reads that output.
func (r columnRef) markRead() {
	switch it := r.item; {
	case it.reads[r.column]:
	case it.relation != nil:
		it.reads[r.column] = true
	case it.query != nil:
		it.reads[r.column] = true
		for _, b := range it.query.blocks() {
			b.outputs[r.column].markColumnsRead()
		}
	}
}

func (q *query) markAllOutputsRead() {
	for _, b := range q.blocks() {
		for _, output := range b.outputs {
			output.markColumnsRead()
		}
	}
}
