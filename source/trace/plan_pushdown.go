package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// addQueryToJoinOrder adds the tables of a derived table or subquery q to the join order.
// outerConditions are the enclosing query's conditions on the result of q. The argument `subquery`
// is the FROM item that represents q in those conditions. A condition is pushed down into q if
// filtering the input rows has the same effect as filtering the result.
//
// The store's whole query is also treated as a derived table. Its outer condition is that its id
// equals the document key, written r.id. So the following query gets the condition `a.x = r.id`:
//
//	SELECT a.x AS id, a.y FROM a
//
// A condition is pushed into each branch of a UNION or other set operation. In the following query,
// table `a` gets `a.x = r.id`, and table `b` gets `b.y = r.id`:
//
//	SELECT r.id, u.z FROM r JOIN (SELECT x, z FROM a UNION SELECT y, z FROM b) u ON u.x = r.id
func (p *planner) addQueryToJoinOrder(q *query, subquery *fromItem, outerConditions []expr, v conditionScope) {
	wasLinked := slices.ContainsFunc(outerConditions, isLinkingCondition)
	if q.limited {
		outerConditions = nil
	}
	if q.block != nil {
		p.addSelectToJoinOrder(q.block, subquery, outerConditions, v)
		return
	}

	if len(q.operands) > 1 {
		// A set operation can change values: it converts its branches to a common type, and of two
		// equal values, such as 1 and 1.0, it may keep either one. Do not push down a condition
		// that could have a different result before and after such a change.
		outerConditions = slicesx.WithoutFunc(outerConditions, func(g expr) bool {
			return !usesSameEqualityAsGroupBy(g, subquery) && g.referencesColumn(subquery, func(output int) bool {
				c := q.outputColumnInfo(output)
				return c == nil || q.removesDuplicates() && !c.Exact
			})
		})
	}

	switch {
	case !wasLinked || slices.ContainsFunc(outerConditions, isLinkingCondition):
	case q.limited:
		v = v.blockedBy(limitObstacle(q == p.top))
	default:
		v = v.blockedBy(obstacle{why: "a UNION, INTERSECT or EXCEPT may convert the value by which the table's rows are joined to a document"})
	}

	if q.recursion != nil {
		p.planRecursiveCTE(q, subquery, outerConditions, v)
		return
	}

	for _, operand := range q.operands {
		p.addQueryToJoinOrder(operand, subquery, outerConditions, v)
	}
	p.addSubqueriesToJoinOrder(q.tail, false, v)
}

// referencesColumn reports whether an expression references one of the FROM item's columns. Only
// columns for which `matches` returns true count.
func (e expr) referencesColumn(it *fromItem, matches func(column int) bool) bool {
	return slices.ContainsFunc(e.columnRefs(), func(r columnRef) bool { return r.item == it && matches(r.column) })
}

// usesSameEqualityAsGroupBy reports whether a condition is `subquery.column = other column`, and
// compares values in the same way as a GROUP BY on the subquery's column. Such a condition has the
// same result for all rows of a group. A cast, or a text column with another collation, could tell
// these rows apart. Below, v is a numeric. The values 1 and 1.0 are in one group but differ as
// text, so the condition is not pushed down:
//
//	SELECT r.id, g.n FROM r
//	JOIN (SELECT v, count(*) AS n FROM a GROUP BY v) g ON g.v::text = r.v::text
func usesSameEqualityAsGroupBy(e expr, subquery *fromItem) (alike bool) {
	e.forEachSideOfEquality(func(side, other expr) {
		if r, ok := side.asColumnRef(); ok && r.item == subquery && !other.referencesItem(subquery) {
			own := r.columnInfo()
			theirs := other.columnInfo()
			alike = theirs != nil && (!theirs.Textual || own != nil && own.Family == theirs.Family)
		}
	})
	return alike
}

// addSelectToJoinOrder adds the tables of one SELECT to the join order, and pushes the outer
// query's conditions down into the SELECT. Below, `g.x = r.x` becomes `a.x = r.x`. The condition
// `g.y = r.y` is not pushed down, because g.y is an aggregate:
//
//	SELECT r.id, g.x FROM r
//	JOIN (SELECT x, sum(y) AS y FROM a GROUP BY x) g ON g.x = r.x AND g.y = r.y
func (p *planner) addSelectToJoinOrder(b *selectBlock, subquery *fromItem, outerConditions []expr, v conditionScope) {
	passed := b.pushDown(outerConditions, subquery)

	if !slices.ContainsFunc(passed, isLinkingCondition) && !slices.ContainsFunc(b.where, isLinkingCondition) {
		if slices.ContainsFunc(outerConditions, isLinkingCondition) {
			v = v.blockedBy(p.pushdownObstacle(b))
		}
		passed = append(passed, p.addSelfJoinOnGroupingColumns(b, subquery, outerConditions, v)...)
	}

	p.planFromClause(b, passed, v)
	for _, e := range append([]expr{b.head, b.tail}, b.outputs...) {
		p.planSelectListSubqueries(b, e, v)
	}
}

// pushDown returns the conditions on the input rows of a SELECT that follow from those on its
// result.
func (b *selectBlock) pushDown(outerConditions []expr, subquery *fromItem) (pushed []expr) {
	for _, g := range outerConditions {
		inner, ok := g.inlineDerivedTableColumns(subquery, b.outputs)
		if ok && b.canPushDownCondition(g, subquery) {
			pushed = append(pushed, inner.splitConjuncts()...)
		}
	}
	return pushed
}

// canPushDownCondition reports whether a condition on the result of a SELECT can be applied to its
// input rows instead. It can if it has the same value for all input rows that affect each other,
// such as the rows of one group.
//
// Under LIMIT, all rows affect each other. Below, `l.y = r.id` is not pushed down, because a row
// with any other y can become the first row, and so displace the one that matched:
//
//	SELECT r.id FROM r
//	JOIN LATERAL (SELECT y FROM a WHERE a.x = r.x ORDER BY z LIMIT 1) l ON l.y = r.id
//
// The same holds for ROLLUP, whose total counts every row. Below, nothing is pushed down, so
// changes to table a cannot be mapped to documents:
//
//	SELECT r.id, g.n FROM r JOIN (SELECT x, count(*) AS n FROM a GROUP BY ROLLUP (x)) g
//	  ON g.x IS NOT DISTINCT FROM r.x
func (b *selectBlock) canPushDownCondition(g expr, subquery *fromItem) bool {
	alike := usesSameEqualityAsGroupBy(g, subquery)
	return !g.referencesColumn(subquery, func(at int) bool {
		output := b.outputs[at]
		faithful := alike || output.isExactColumn()
		if b.distinct && !faithful {
			return true
		}

		return slices.ContainsFunc(b.partitions, func(list []expr) bool {
			if faithful && slices.ContainsFunc(list, output.equals) {
				return false
			}
			return len(list) == 0 || slices.ContainsFunc(output.columnRefs(), func(r columnRef) bool {
				c := r.columnInfo()
				return b.hasItem(r.item) && (c == nil || !c.Exact || !slices.ContainsFunc(list, columnExpr(r).equals))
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
	return slicesx.Filter(b.partitions[0], func(e expr) bool {
		isInList := func(list []expr) bool { return slices.ContainsFunc(list, e.equals) }
		return e.canInlineIntoOuterQuery() && len(e.splitRowConstructor()) == 1 &&
			e.referencesAny(b.hasItem) && slicesx.All(b.partitions, isInList)
	})
}

// addSelfJoinOnGroupingColumns maps the rows of a SELECT to documents when the outer query's
// conditions cannot be pushed below its GROUP BY, DISTINCT ON or windows. For example:
//
//	SELECT r.id FROM r JOIN (SELECT DISTINCT ON (x) x, y FROM a ORDER BY x, id) l ON l.y = r.id
//
// `l.y = r.id` cannot be pushed down, because a row with any y can become the first row for its x.
// But a group matters to a document only if one of its rows satisfies that condition. So the
// function first adds a copy of the SELECT's tables to the join order, here a2 with `a2.y = r.id`.
// It returns the conditions that restrict the original tables to the groups of the copy's rows,
// here `a.x = a2.x`.
//
// NULLs form one group, so for a nullable column the returned condition also accepts
// `a.x IS NULL AND a2.x IS NULL`, as for this query:
//
//	SELECT r.id, l.n FROM r JOIN (
//	  SELECT y, rank() OVER w AS n FROM a WINDOW w AS (PARTITION BY x ORDER BY id)
//	) l ON l.y = r.id
func (p *planner) addSelfJoinOnGroupingColumns(b *selectBlock, subquery *fromItem, outerConditions []expr, v conditionScope) (terms []expr) {
	linksInputRows := func(g expr) bool {
		_, ok := g.inlineDerivedTableColumns(subquery, b.outputs)
		return ok && isLinkingCondition(g)
	}

	common := b.commonGroupingExprs()
	if len(common) == 0 || !slices.ContainsFunc(outerConditions, linksInputRows) {
		return nil
	}

	first := b.rebind()
	theirs := first.commonGroupingExprs()
	if len(theirs) != len(common) || len(first.outputs) != len(b.outputs) {
		// b.rebind failed, so the copy of the SELECT is incomplete and cannot be joined to the
		// original tables.
		return nil
	}

	first.partitions = nil
	pushed := first.pushDown(outerConditions, subquery)
	joinExprs(pushed, "and").markColumnsRead()
	p.planFromClause(first, pushed, v)

	for i, e := range common {
		same := equalsExpr(e, theirs[i])
		if !e.isNonNullableColumn() {
			bothNull := joinExprs([]expr{buildIsNullCondition(e), buildIsNullCondition(theirs[i])}, "and")
			same = joinExprs([]expr{same, bothNull}, "or")
		}
		terms = append(terms, same)
	}

	return terms
}
