package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// query is a sqltree.Query with its names resolved, and its views and CTEs expanded. Each use of a view has a query of its own.
type query struct {
	block     *block // nil for a set operation
	operands  []*query
	operators []string
	tail      expr // ORDER BY and LIMIT of a set operation
	limited   bool
	names     []string // of the outputs; "" where only the server knows
	recursion *item    // stands for the rows of the previous iteration, if the query is a recursive CTE that refers to itself

	free     []ref // see freeRefs
	freeDone bool
}

// block is one SELECT. Its items are a flat list of inner and left joins: see binder.join.
type block struct {
	items   []*item
	where   []expr // the AND-parts of WHERE and of the ON of inner joins
	outputs []expr
	head    expr // DISTINCT
	tail    expr // the clauses after WHERE

	// partitions has the list of GROUP BY, of DISTINCT ON and of each window: rows affect each other only if they agree in such a list. An
	// empty list means that all rows affect each other, as under LIMIT.
	partitions [][]expr
	distinct   bool
	synthetic  bool // it returns rows that stand for no single input row, as ROLLUP or an aggregate over no rows does
	rollup     bool
	full       bool // its two items are the sides of a FULL JOIN

	ids   []expr        // what /*ids*/ restricts
	again func() *block // binds the same text anew
}

// item is an entry of a FROM clause: an occurrence of a table, a derived table or a table function. A subquery in an expression is an item
// too, so that conditions can name its outputs.
type item struct {
	id       int
	alias    string
	relation *Relation
	only     bool
	query    *query
	call     expr
	columns  expr // the list after the alias of a function

	outer    bool   // the nullable side of a left join
	on       []expr // the AND-parts of that join's condition
	nullable bool   // outer, or a side of a FULL JOIN

	reads    map[int]bool // of a table: the indexes of the columns that the query reads
	readsAll bool
	inCopy   bool // made by block.again

	placement
}

// tables returns the tables whose rows an occurrence reads.
func (it *item) tables() []*Relation {
	if it.only {
		return []*Relation{it.relation}
	}
	return append([]*Relation{it.relation}, it.relation.Children...)
}

// ref names a column of an item.
type ref struct {
	item   *item
	column int    // an index into the columns of the relation or the outputs of the query
	name   string // the column of a function; "" for its whole result
}

// blocks returns the SELECTs of a query, without those of its subqueries.
func (q *query) blocks() []*block {
	if q.block != nil {
		return []*block{q.block}
	}
	var all []*block
	for _, operand := range q.operands {
		all = append(all, operand.blocks()...)
	}
	return all
}

// dedups reports whether a set operation compares its rows with each other.
func (q *query) dedups() bool {
	return slices.ContainsFunc(q.operators, func(operator string) bool { return operator != "union all" })
}

// exprs returns all expressions of a query, with each derived table as a subquery.
func (q *query) exprs() []expr {
	all := []expr{q.tail}
	for _, operand := range q.operands {
		all = append(all, operand.exprs()...)
	}
	if b := q.block; b != nil {
		all = slices.Concat(all, b.where, b.outputs, []expr{b.head, b.tail})
		for _, it := range b.items {
			all = append(append(all, it.on...), it.body())
		}
	}
	return all
}

// body returns what a derived table or a function evaluates; nothing for a table.
func (it *item) body() expr {
	if it.query != nil {
		return expr{{Token: sqltree.Token{Kind: sqltree.Group}, sub: it}}
	}
	return it.call
}

// freeRefs returns the references of a query to items outside of it.
func (q *query) freeRefs() []ref {
	if !q.freeDone {
		own := map[*item]bool{}
		for _, b := range q.blocks() {
			for _, it := range b.items {
				own[it] = true
			}
		}
		for _, e := range q.exprs() {
			for _, r := range e.refs() {
				if !own[r.item] && !slices.Contains(q.free, r) {
					q.free = append(q.free, r)
				}
			}
		}
		q.freeDone = true
	}
	return q.free
}

// describe returns what is known about the values of an output; nil unless all operands return columns of one family.
func (q *query) describe(output int) *Column {
	var merged *Column
	for _, b := range q.blocks() {
		c := b.outputs[output].describe()
		switch {
		case c == nil, merged != nil && merged.Family != c.Family:
			return nil
		case merged == nil:
			merged = c
		}
		merged.Exact, merged.NotNull = merged.Exact && c.Exact, merged.NotNull && c.NotNull && !b.synthetic
	}
	return merged
}

// describe returns a copy of the description of a column; nil if it is computed.
func (r ref) describe() *Column {
	var c *Column
	switch it := r.item; {
	case it.relation != nil:
		c = new(it.relation.Columns[r.column])
	case it.query != nil:
		c = it.query.describe(r.column)
	}
	if c != nil && r.item.nullable {
		c.NotNull = false
	}
	return c
}

// markRead notes that the query reads a column. An output that only passes a column on reads it only if the output itself is read.
func (r ref) markRead() {
	switch it := r.item; {
	case it.reads[r.column]:
	case it.relation != nil:
		it.reads[r.column] = true
	case it.query != nil:
		it.reads[r.column] = true
		for _, b := range it.query.blocks() {
			b.outputs[r.column].markRead()
		}
	}
}

func (q *query) markAllRead() {
	for _, b := range q.blocks() {
		for _, output := range b.outputs {
			output.markRead()
		}
	}
}
