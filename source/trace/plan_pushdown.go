package trace

import "slices"

// planQuery adds the tables of a derived table or a subquery to the read order. guards are the
// outer query's conditions on its result, which they reference as the item self. A guard is pushed
// down into the query if filtering the input rows has the same effect as filtering the result.
//
// The store's query is itself such a derived table, guarded by the key. Here the guard becomes a.x
// = r.id ("the key enters the query"):
//
//	SELECT a.x AS id, a.y FROM a
//
// A guard is pushed into each operand of a set operation. Here a.x = r.id guards a, and b.y = r.id
// guards b ("guards enter each operand"):
//
//	SELECT r.id, u.z FROM r JOIN (SELECT x, z FROM a UNION SELECT y, z FROM b) u ON u.x = r.id
func (p *planner) planQuery(q *query, self *fromItem, guards []expr, v visibility) {
	if q.limited {
		guards = nil
	}
	if q.block != nil {
		p.planSelect(q.block, self, guards, v)
		return
	}
	if len(q.operands) > 1 {
		// The server converts the operands to a common type, and may keep any one of several equal
		// rows. Do not push down conditions whose result could depend on either.
		guards = slices.DeleteFunc(slices.Clone(guards), func(g expr) bool {
			return !g.usesColumnsOwnEquality(self) && g.referencesColumn(self, func(output int) bool {
				c := q.outputColumnInfo(output)
				return c == nil || q.removesDuplicates() && !c.Exact
			})
		})
	}
	if q.recursion != nil {
		p.planRecursiveCTE(q, self, guards, v)
		return
	}
	for _, operand := range q.operands {
		p.planQuery(operand, self, guards, v)
	}
	p.planSubqueries(q.tail, false, v)
}

// referencesColumn reports whether an expression references a column of an item that satisfies a
// predicate.
func (e expr) referencesColumn(it *fromItem, is func(column int) bool) bool {
	return slices.ContainsFunc(e.columnRefs(), func(r columnRef) bool { return r.item == it && is(r.column) })
}

// usesColumnsOwnEquality reports whether a condition is `self.column = other column`, and therefore
// has the same result for all values that self's column treats as equal. A text column with another
// collation could distinguish them, and so can a cast. Here v is a numeric, and 1 and 1.0 are in
// one group but differ as text, so the condition is not pushed down ("a cast tells apart what GROUP
// BY takes for equal"):
//
//	SELECT r.id, g.n FROM r
//	JOIN (SELECT v, count(*) AS n FROM a GROUP BY v) g ON g.v::text = r.v::text
func (e expr) usesColumnsOwnEquality(self *fromItem) (alike bool) {
	e.forEqualitySides(func(side, other expr) {
		if r, ok := side.asColumnRef(); ok && r.item == self && !other.referencesItem(self) {
			own, theirs := r.columnInfo(), other.columnInfo()
			alike = theirs != nil && (!theirs.Textual || own != nil && own.Family == theirs.Family)
		}
	})
	return alike
}

// planSelect adds the tables of one SELECT to the read order. It pushes down the outer query's
// conditions (guards) by replacing each output with its expression, which is impossible for an
// aggregate. Here a.x = r.x is pushed down to a, but g.y = r.y is not ("an aggregate is not
// substituted"):
//
//	SELECT r.id, g.x FROM r
//	JOIN (SELECT x, sum(y) AS y FROM a GROUP BY x) g ON g.x = r.x AND g.y = r.y
func (p *planner) planSelect(b *selectBlock, self *fromItem, guards []expr, v visibility) {
	var passed []expr
	for _, g := range guards {
		if inner, ok := g.substituteOutputs(self, b.outputs); ok && b.canPushDown(g, self) {
			passed = append(passed, inner.splitConjuncts()...)
		}
	}
	linked := func(e expr) bool { return e.referencesAny(isJoinedToDocumentKey) }
	if !slices.ContainsFunc(passed, linked) && !slices.ContainsFunc(b.where, linked) {
		passed = append(passed, p.joinOnGroupingColumns(b, self, guards, v)...)
	}
	p.planFromClause(b, passed, v)
	for _, e := range append([]expr{b.head, b.tail}, b.outputs...) {
		p.planSelectListSubqueries(b, e, v)
	}
}

// canPushDown reports whether a condition on the result of a SELECT can be applied to its input
// rows instead. It can if it has the same value for all input rows that affect each other, such as
// the rows of one group.
//
// Under LIMIT, all rows affect each other. Here a row of a with any y can displace the first row,
// so only a.x = r.x guards a ("nothing passes LIMIT"):
//
//	SELECT r.id FROM r
//	JOIN LATERAL (SELECT y FROM a WHERE a.x = r.x ORDER BY z LIMIT 1) l ON l.y = r.id
//
// The same holds for ROLLUP, whose total counts every row. Here a is untraced ("nothing passes
// ROLLUP"):
//
//	SELECT r.id, g.n FROM r JOIN (SELECT x, count(*) AS n FROM a GROUP BY ROLLUP (x)) g
//	  ON g.x IS NOT DISTINCT FROM r.x
func (b *selectBlock) canPushDown(g expr, self *fromItem) bool {
	alike := g.usesColumnsOwnEquality(self)
	return !g.referencesColumn(self, func(at int) bool {
		output := b.outputs[at]
		c := output.columnInfo()
		faithful := alike || c != nil && c.Exact
		if b.distinct && !faithful {
			return true
		}
		return slices.ContainsFunc(b.partitions, func(list []expr) bool {
			if faithful && slices.ContainsFunc(list, output.equals) {
				return false
			}
			return len(list) == 0 || slices.ContainsFunc(output.columnRefs(), func(r columnRef) bool {
				c := r.columnInfo()
				return slices.Contains(b.items, r.item) && (c == nil || !c.Exact || !slices.ContainsFunc(list, columnExpr(r).equals))
			})
		})
	})
}

// commonGroupingExprs returns the expressions that a SELECT's GROUP BY, DISTINCT ON and PARTITION
// BY lists all have in common.
func (b *selectBlock) commonGroupingExprs() []expr {
	if len(b.partitions) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(b.partitions[0]), func(e expr) bool {
		return !e.isSubstitutable() || len(e.rowFields()) > 1 || !e.referencesAny(func(it *fromItem) bool { return slices.Contains(b.items, it) }) ||
			slices.ContainsFunc(b.partitions, func(list []expr) bool { return !slices.ContainsFunc(list, e.equals) })
	})
}

// joinOnGroupingColumns connects a SELECT to the document key if the outer conditions (guards)
// cannot be pushed below its GROUP BY, DISTINCT ON or windows. A result row that satisfies the
// guards comes from an input row that does. So a copy of the SELECT reads those input rows first,
// and the returned conditions restrict the SELECT itself to the groups of those rows.
//
// Here a row of a with any y can displace the first row for its x. The copy a2 is guarded by a2.y =
// r.id, and a by a.x = a2.x ("DISTINCT ON passes only its columns"):
//
//	SELECT r.id FROM r JOIN (SELECT DISTINCT ON (x) x, y FROM a ORDER BY x, id) l ON l.y = r.id
//
// NULLs form one partition, so for a nullable column the term also accepts a.x IS NULL AND a2.x IS
// NULL ("partitions match NULL with NULL"):
//
//	SELECT r.id, l.n FROM r JOIN (
//	  SELECT y, rank() OVER w AS n FROM a WINDOW w AS (PARTITION BY x ORDER BY id)
//	) l ON l.y = r.id
func (p *planner) joinOnGroupingColumns(b *selectBlock, self *fromItem, guards []expr, v visibility) (terms []expr) {
	common := b.commonGroupingExprs()
	if len(common) == 0 || !slices.ContainsFunc(guards, func(g expr) bool {
		_, ok := g.substituteOutputs(self, b.outputs)
		return ok && g.referencesAny(isJoinedToDocumentKey)
	}) {
		return nil
	}
	first := b.rebind()
	theirs := first.commonGroupingExprs()
	if len(theirs) != len(common) || len(first.outputs) != len(b.outputs) {
		// The copy differs from the original only if name resolution has failed.
		return nil
	}
	first.partitions = nil
	var pushed []expr
	for _, g := range guards {
		if inner, ok := g.substituteOutputs(self, first.outputs); ok && first.canPushDown(g, self) {
			inner.markColumnsRead()
			pushed = append(pushed, inner.splitConjuncts()...)
		}
	}
	p.planFromClause(first, pushed, v)
	for i, e := range common {
		same := equalsExpr(e, theirs[i])
		if !e.isNotNullColumn() {
			same = joinExprs([]expr{same, joinExprs([]expr{isNullExpr(e), isNullExpr(theirs[i])}, "and")}, "or")
		}
		terms = append(terms, same)
	}
	return terms
}
