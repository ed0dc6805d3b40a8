package trace

import "slices"

// query places the reads of a derived table or a subquery. guards are conditions on its result, which they name as self. Those that
// separate the input rows in the same way enter the query.
func (p *planner) query(q *query, self *item, guards []expr, v view) {
	if q.limited {
		guards = nil
	}
	if q.block != nil {
		p.block(q.block, self, guards, v)
		return
	}
	if len(q.operands) > 1 {
		// The server converts the operands to a common type, and may keep any one of equal rows.
		guards = slices.DeleteFunc(slices.Clone(guards), func(g expr) bool {
			return !g.comparesAlike(self) && g.namesColumn(self, func(output int) bool {
				c := q.describe(output)
				return c == nil || q.dedups() && !c.Exact
			})
		})
	}
	if q.recursion != nil {
		p.tree(q, self, guards, v)
		return
	}
	for _, operand := range q.operands {
		p.query(operand, self, guards, v)
	}
	p.subqueries(q.tail, false, v)
}

// namesColumn reports whether an expression names a column of an item that meets a condition.
func (e expr) namesColumn(it *item, is func(column int) bool) bool {
	return slices.ContainsFunc(e.refs(), func(r ref) bool { return r.item == it && is(r.column) })
}

// comparesAlike reports whether a guard is `self.column = other column`, and so has the same result for all values that self's column
// treats as equal. A text column of another collation could tell them apart.
func (e expr) comparesAlike(self *item) (alike bool) {
	e.sides(func(side, other expr) {
		if r, ok := side.bare(); ok && r.item == self && !other.names(self) {
			own, theirs := r.describe(), other.describe()
			alike = theirs != nil && (!theirs.Textual || own != nil && own.Family == theirs.Family)
		}
	})
	return alike
}

func (p *planner) block(b *block, self *item, guards []expr, v view) {
	var passed []expr
	for _, g := range guards {
		if inner, ok := g.substitute(self, b.outputs); ok && b.passes(g, self) {
			passed = append(passed, inner.terms()...)
		}
	}
	linked := func(e expr) bool { return e.namesAny(isLinked) }
	if !slices.ContainsFunc(passed, linked) && !slices.ContainsFunc(b.where, linked) {
		passed = append(passed, p.partitionsOf(b, self, guards, v)...)
	}
	p.from(b, passed, v)
	for _, e := range append([]expr{b.head, b.tail}, b.outputs...) {
		p.computed(b, e, v)
	}
}

// passes reports whether a guard on the result of a block has one value for all input rows that affect each other.
func (b *block) passes(g expr, self *item) bool {
	alike := g.comparesAlike(self)
	return !g.namesColumn(self, func(at int) bool {
		output := b.outputs[at]
		c := output.describe()
		faithful := alike || c != nil && c.Exact
		if b.distinct && !faithful {
			return true
		}
		return slices.ContainsFunc(b.partitions, func(list []expr) bool {
			if faithful && slices.ContainsFunc(list, output.same) {
				return false
			}
			return len(list) == 0 || slices.ContainsFunc(output.refs(), func(r ref) bool {
				c := r.describe()
				return slices.Contains(b.items, r.item) && (c == nil || !c.Exact || !slices.ContainsFunc(list, column(r).same))
			})
		})
	})
}

// commonPartition returns the expressions that are in all partition lists of a block.
func (b *block) commonPartition() []expr {
	if len(b.partitions) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(b.partitions[0]), func(e expr) bool {
		return !e.plain() || len(e.row()) > 1 || !e.namesAny(func(it *item) bool { return slices.Contains(b.items, it) }) ||
			slices.ContainsFunc(b.partitions, func(list []expr) bool { return !slices.ContainsFunc(list, e.same) })
	})
}

// partitionsOf links a block whose guards do not pass its partitions. A result row that meets them comes from an input row that does. So a
// copy of the block reads these input rows first, and the returned terms restrict the block itself to their partitions.
func (p *planner) partitionsOf(b *block, self *item, guards []expr, v view) (terms []expr) {
	common := b.commonPartition()
	if len(common) == 0 || !slices.ContainsFunc(guards, func(g expr) bool {
		_, ok := g.substitute(self, b.outputs)
		return ok && g.namesAny(isLinked)
	}) {
		return nil
	}
	first := b.again()
	theirs := first.commonPartition()
	if len(theirs) != len(common) || len(first.outputs) != len(b.outputs) { // the binder has given up
		return nil
	}
	first.partitions = nil
	var pushed []expr
	for _, g := range guards {
		if inner, ok := g.substitute(self, first.outputs); ok && first.passes(g, self) {
			inner.markRead()
			pushed = append(pushed, inner.terms()...)
		}
	}
	p.from(first, pushed, v)
	for i, e := range common {
		same := equal(e, theirs[i])
		if !e.notNull() {
			same = joined([]expr{same, joined([]expr{isNull(e), isNull(theirs[i])}, "and")}, "or")
		}
		terms = append(terms, same)
	}
	return terms
}
