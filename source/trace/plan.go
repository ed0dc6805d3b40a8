package trace

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// placement is a FROM item's position in the join order, with the conditions chosen for it. The
// analysis models the query as nested loops that read the tables in this order.
//
// The examples in plan.go and plan_pushdown.go come from ruleCases in rules_test.go, which runs
// them on real servers. In each, r is the store's main table, and r.id is the document key.
type placement struct {
	seq             int    // starts at 1; 0 until the item is placed
	guards          []expr // conditions that a row must satisfy to affect a document
	linked          bool   // a chain of guards connects the item to the key
	actsAsInnerJoin bool   // the item's outer join can be treated as an inner join
	visibility      conditionScope
	walk            *recursiveWalk
}

// conditionScope holds the restrictions on the conditions in one clause of the query: the tables
// and subqueries that they must not reference, and the left-joined tables that have no rows of
// NULLs in that clause.
type conditionScope struct {
	// excludedItems lists the tables and subqueries that the clause's conditions must not use.
	// Either they come later in the join order, or the clause does not see their real values, as
	// after ROLLUP.
	excludedItems []*fromItem
	// neverNullExtended lists the left-joined tables whose ON clause is being planned. ON is
	// evaluated before the join adds its rows of NULLs, so subqueries in ON see only real rows of
	// these tables.
	neverNullExtended []*fromItem
	// obstacle is what has kept a join to the document key from reaching the clause, if anything.
	obstacle obstacle
}

func (s conditionScope) excludingItems(items ...*fromItem) conditionScope {
	s.excludedItems = slices.Concat(s.excludedItems, items)
	return s
}

func (s conditionScope) excludesItem(it *fromItem) bool { return slices.Contains(s.excludedItems, it) }

// term is one of the conditions that AND combines.
type term struct {
	expr

	subqueriesPlanned bool // it has no subqueries, or they are already placed
}

// planner chooses a join order for a query's tables, for the analysis only. It assigns each table
// the conditions that a row must satisfy to affect a document.
type planner struct {
	top    *query // the whole query
	placed []*fromItem
}

func isJoinedToDocumentKey(it *fromItem) bool { return it.linked }

// appendToJoinOrder appends a FROM item to the join order. It marks the item as joined to the
// document key if its conditions or its subquery reference another item with that mark. Without the
// mark, the item's changed rows cannot be mapped to documents, as for table `a` here:
//
//	SELECT r.id, (SELECT max(x) FROM a) AS top FROM r
func (p *planner) appendToJoinOrder(it *fromItem, conditions []expr, v conditionScope) {
	p.placed = append(p.placed, it)
	it.seq = len(p.placed)
	it.guards = conditions
	it.visibility = v
	it.linked = it.linked || it.subqueryOrFunctionExpr().referencesAny(isJoinedToDocumentKey) ||
		slices.ContainsFunc(conditions, isLinkingCondition)
}

// planItemAfterItsSubqueries appends the tables in a FROM item's subqueries to the join order,
// followed by the item itself.
func (p *planner) planItemAfterItsSubqueries(it *fromItem, conditions []expr, v conditionScope) {
	p.addSubqueriesToJoinOrder(it.call, false, v)
	if it.query != nil {
		p.addQueryToJoinOrder(it.query, it, conditions, v)
	}
	p.appendToJoinOrder(it, conditions, v)
}

// selectPlanner chooses the order in which the FROM items of one SELECT are read.
type selectPlanner struct {
	*planner

	visibility conditionScope
	conditions []*term // the terms of WHERE and of the ON clauses of inner joins
	on         map[*fromItem][]*term
	unplaced   []*fromItem
}

// planFromClause adds a SELECT's FROM items, and the subqueries in its conditions, to the join
// order. pushed holds the outer query's conditions that were pushed down into the SELECT.
//
// A FULL JOIN keeps the unmatched rows of both sides, so no condition filters either side. In this
// query, changes to tables a and b cannot be mapped to documents:
//
//	SELECT r.id, j.y FROM r
//	JOIN (SELECT a.x, b.y FROM a FULL JOIN b ON a.z = b.z) j ON j.x = r.id
//
// A left join is treated as an inner join if WHERE rejects its null-extended rows, as `b.x = r.id`
// does below. So table b can come first, and table a is joined to it by `b.y = a.id`:
//
//	SELECT r.id, (SELECT sum(a.z) FROM a LEFT JOIN b ON b.y = a.id WHERE b.x = r.id) AS s
//	FROM r
func (p *planner) planFromClause(b *selectBlock, pushed []expr, v conditionScope) {
	if b.full {
		v.obstacle = cmp.Or(v.obstacle, fullJoinObstacle())
		for _, it := range b.items {
			// Treat both tables of the FULL JOIN as inner-joined. That is right for subqueries in
			// its ON clause, which is evaluated before the join adds its rows of NULLs.
			it.actsAsInnerJoin = true
			p.planItemAfterItsSubqueries(it, nil, v)
		}
		p.addSubqueriesToJoinOrder(joinExprs(b.items[1].on, "and"), false, v)
		return
	}

	bp := &selectPlanner{
		planner:    p,
		visibility: v,
		conditions: slices.Concat(newTerms(b.where, false), newTerms(pushed, true)),
		on:         map[*fromItem][]*term{},
		unplaced:   slices.Clone(b.items),
	}

	for _, it := range slices.Backward(b.items) {
		// A left join acts as an inner join if a condition rejects its rows of NULLs. Its ON clause
		// can then reject an earlier left join's rows of NULLs, so visit the joins last to first.
		switch {
		case !it.outer:
		case slices.ContainsFunc(bp.conditions, func(t *term) bool { return rejectsNull(t.expr, it) }):
			it.actsAsInnerJoin = true
			bp.conditions = append(bp.conditions, newTerms(it.on, false)...)
		default:
			bp.on[it] = newTerms(it.on, false)
		}
	}

	for len(bp.unplaced) > 0 {
		bp.planNextFromItem()
	}
	bp.planConditionSubqueries(bp.conditions, v)
}

func newTerms(exprs []expr, subqueriesPlanned bool) []*term {
	return slicesx.Map(exprs, func(e expr) *term { return &term{e, subqueriesPlanned || !e.hasSubquery()} })
}

// rejectsNull reports whether a condition filters out the rows of NULLs that an outer join produces
// for the FROM item. It recognizes only an equality on one of the item's columns.
func rejectsNull(e expr, it *fromItem) (rejects bool) {
	e.forEachSideOfEquality(func(side, _ expr) {
		r, ok := side.asColumnRef()
		rejects = rejects || ok && r.item == it
	})
	return rejects
}

func (it *fromItem) staysOuterJoined() bool { return it.outer && !it.actsAsInnerJoin }

// planConditionSubqueries adds the tables of the conditions' subqueries to the join order.
func (p *selectPlanner) planConditionSubqueries(terms []*term, v conditionScope) {
	for _, t := range terms {
		if !t.subqueriesPlanned {
			p.addSubqueriesToJoinOrder(t.expr, true, v)
			t.subqueriesPlanned = true
		}
	}
}

// applicableConditions returns the conditions that a row of a FROM item must satisfy to affect a
// document, if the item comes next in the join order.
//
// A condition applies only to the last of its tables in the join order. Below, `b.y = a.z` applies
// to table `b`, but not to table `a`. Otherwise, if matching rows were deleted from both tables,
// the lookup for each row would join to the other deleted row, and find no documents:
//
//	SELECT r.id FROM r JOIN a ON a.y = r.x JOIN b ON b.x = r.id AND b.y = a.z
//
// The ON clause of a left join applies only to the nullable side. Below, a row of table a is in the
// document even if `a.z = r.z` is false:
//
//	SELECT r.id, a.y FROM r JOIN a ON a.id = r.x LEFT JOIN b ON b.id = a.y AND a.z = r.z
//
// WHERE never applies to the nullable side of a left join, because even a row that fails WHERE
// keeps the join from producing its row of NULLs. Below, inserting a row into table `a` removes the
// document, although that row fails `a.id IS NULL`:
//
//	SELECT r.id FROM r LEFT JOIN a ON a.x = r.y WHERE a.id IS NULL
func (p *selectPlanner) applicableConditions(it *fromItem) []*term {
	all := p.conditions
	if it.staysOuterJoined() {
		all = p.on[it]
	}
	return slicesx.Filter(all, func(t *term) bool {
		return t.referencesItem(it) && !p.referencesUnplannedItem(it, t.expr) && !t.referencesAny(p.visibility.excludesItem) && t.isScalar()
	})
}

// referencesUnplannedItem reports whether an expression references another FROM item of the SELECT
// that is not in the join order yet.
func (p *selectPlanner) referencesUnplannedItem(it *fromItem, e expr) bool {
	return e.referencesAny(func(other *fromItem) bool { return other != it && slices.Contains(p.unplaced, other) })
}

// Ranks for choosing the next FROM item in the join order, best first.
const (
	rankEquality = iota
	rankOuterEquality
	rankCondition
	rankOuter
	rankSubquery
	rankUnlinked
	rankWaiting
)

// joinOrderRank rates a FROM item as the next one in the join order; lower is better. The
// order starts at the main table r, and prefers items that an equality joins to r, directly or
// through earlier items. The order in FROM does not matter. This query gets the order r, a, b, c:
//
//	SELECT r.id, c.z FROM c, b, a, r WHERE a.x = r.id AND b.id = a.y AND c.id = b.y
func (p *selectPlanner) joinOrderRank(it *fromItem) int {
	if p.referencesUnplannedItem(it, it.subqueryOrFunctionExpr()) || it.staysOuterJoined() && p.referencesUnplannedItem(it, joinExprs(it.on, "and")) {
		return rankWaiting
	}

	rank := rankUnlinked
	if it.subqueryOrFunctionExpr().referencesAny(isJoinedToDocumentKey) {
		rank = rankEquality
	}

	for _, t := range p.applicableConditions(it) {
		_, _, equality := t.asEquality()
		switch sub, _ := t.asSemiJoin(); {
		case !t.referencesAny(isJoinedToDocumentKey):
		case t.subqueriesPlanned && equality:
			rank = rankEquality
		case t.subqueriesPlanned:
			rank = min(rank, rankCondition)
		case sub != nil:
			rank = min(rank, rankSubquery)
		}
	}

	switch {
	case !it.staysOuterJoined():
		return rank
	case rank == rankEquality:
		return rankOuterEquality
	}

	return rankOuter
}

// planNextFromItem appends the best-ranked FROM item to the join order, and chooses its guards.
// Guards are the conditions that a row must satisfy to affect a document. They are later used to
// find the documents of a changed row.
//
// A condition with a subquery is normally not a guard, because the subquery's tables come after the
// item. In this query, the only guard of table `a` is `a.x = r.y`. So the documents of a row
// deleted from `a` are found even if the matching row of `b` was deleted too:
//
//	SELECT r.id FROM r JOIN a ON a.x = r.y AND EXISTS (SELECT 1 FROM b WHERE b.x = a.y)
//
// EXISTS or IN does become a guard if nothing else links the item to the document key. The
// subquery's tables then come first, without the conditions that reference the item. This query
// gets the order r, b, a. The guard of `b` is `b.x = r.y`, and the guard of `a` is the EXISTS:
//
//	SELECT r.id, (SELECT sum(a.z) FROM a
//	  WHERE EXISTS (SELECT 1 FROM b WHERE b.y = a.id AND b.x = r.y)) AS s
//	FROM r
//
// NOT EXISTS cannot be such a link. In this query, a row of `a` is counted only if no row of `b`
// joins it to `r`. So changes to `a` cannot be mapped to documents:
//
//	SELECT r.id, (SELECT count(*) FROM a
//	  WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.y = a.id AND b.x = r.id)) AS n
//	FROM r
//
// A subquery in the ON clause of a left join comes right after the item, and is joined to the
// item's rows even if they fail the subquery's condition. In this query, inserting into `b` can
// make a row of `a` fail ON. The affected document is found by joining from `b` through that row to
// `r`:
//
//	SELECT r.id, a.z FROM r LEFT JOIN a
//	  ON a.x = r.id AND NOT EXISTS (SELECT 1 FROM b WHERE b.x = coalesce(a.y, 0))
func (p *selectPlanner) planNextFromItem() {
	it := slices.MinFunc(p.unplaced, func(a, b *fromItem) int { return p.joinOrderRank(a) - p.joinOrderRank(b) })
	terms := p.applicableConditions(it)

	linked := it.subqueryOrFunctionExpr().referencesAny(isJoinedToDocumentKey) ||
		slices.ContainsFunc(terms, func(t *term) bool { return t.subqueriesPlanned && t.referencesAny(isJoinedToDocumentKey) })
	var guards []expr
	for _, t := range terms {
		if sub, _ := t.asSemiJoin(); !linked && !t.subqueriesPlanned && sub != nil && t.referencesAny(isJoinedToDocumentKey) {
			p.planConditionSubqueries([]*term{t}, p.visibility.excludingItems(it))
			linked = true
		}
		if t.subqueriesPlanned {
			guards = append(guards, t.expr)
		}
	}

	v := p.visibility
	if !linked {
		v = v.blockedBy(p.joinObstacle(it))
	}

	p.unplaced = slicesx.Without(p.unplaced, it)
	p.planItemAfterItsSubqueries(it, guards, v)

	v.neverNullExtended = append(slices.Clone(v.neverNullExtended), it)
	p.planConditionSubqueries(p.on[it], v)
	if !it.linked && it.relation != nil && !it.staysOuterJoined() {
		p.joinViaUnnestOrJSONTable(it)
	}
}

// joinViaUnnestOrJSONTable joins a table to the document key through a function that expands a list
// of ids in each row, such as JSON_TABLE or unnest. The function reads nothing but that row, so its
// join conditions apply to the table too. Below, `j.n = r.id` maps rows of table a to documents:
//
//	SELECT r.id, (SELECT count(*) FROM a, unnest(ARRAY[a.x, a.y]) j (n) WHERE j.n = r.id) AS s
//	FROM r
//
// A left-joined function does not filter the table's rows. So below, changes to table a cannot be
// mapped to documents:
//
//	SELECT r.id, (SELECT count(*) FROM a LEFT JOIN unnest(ARRAY[a.x]) j (n) ON j.n = r.id) AS s
//	FROM r
func (p *selectPlanner) joinViaUnnestOrJSONTable(table *fromItem) {
	for i, f := range p.unplaced {
		if !f.call.referencesItem(table) || f.call.hasSubquery() || f.staysOuterJoined() || p.referencesUnplannedItem(f, f.call) {
			continue
		}

		var guards []expr
		for _, t := range p.applicableConditions(f) {
			if t.subqueriesPlanned {
				guards = append(guards, t.expr)
			}
		}

		if joinExprs(guards, "and").referencesAny(isJoinedToDocumentKey) {
			p.unplaced = slices.Delete(p.unplaced, i, i+1)
			p.planItemAfterItsSubqueries(f, guards, p.visibility)
			table.guards = slices.Concat(table.guards, guards)
			table.linked = true
			return
		}
	}
}

// addSubqueriesToJoinOrder adds the tables of an expression's subqueries to the join order.
// isConjunct is set if the expression is a whole condition of WHERE or ON, where false and NULL
// have the same effect.
func (p *planner) addSubqueriesToJoinOrder(e expr, isConjunct bool, v conditionScope) {
	for i := range e {
		sub := e[i].sub
		if sub == nil {
			p.addSubqueriesToJoinOrder(e[i].inner, false, v)
			continue
		}

		left, whole := e.leftOperandOfIn(i)
		var guards []expr
		if left != nil {
			for n, value := range left.splitRowConstructor() {
				guards = append(guards, conditionForInSubquery(sub.columnAt(n), value, isConjunct && whole))
			}
		}
		p.addQueryToJoinOrder(sub.query, sub, guards, v)
	}
}

// conditionForInSubquery returns the condition under which a row of a subquery affects the result
// of IN.
//
// If false and NULL have the same effect, the condition is an equality. Here it is `a.y = r.x`:
//
//	SELECT r.id FROM r WHERE r.x IN (SELECT y FROM a)
//
// Otherwise a NULL on either side matters too, because it turns false into NULL. Here the condition
// is `a.y = r.x OR a.y IS NULL OR r.x IS NULL`:
//
//	SELECT r.id FROM r WHERE r.x NOT IN (SELECT y FROM a WHERE a.x = r.y)
func conditionForInSubquery(output, value expr, nullCountsAsFalse bool) expr {
	cases := []expr{equalsExpr(output, value)}
	for _, side := range []expr{output, value} {
		if !nullCountsAsFalse && !side.isNonNullableColumn() {
			cases = append(cases, buildIsNullCondition(side))
		}
	}
	return joinExprs(cases, "or")
}

// planSelectListSubqueries adds to the join order the tables of the subqueries in the select list
// and in the clauses after WHERE.
//
// A change to a subquery's table is normally mapped to documents by joining it to the tables in the
// SELECT's FROM clause. That fails if the SELECT can return a row that comes from no input row. In
// this query, ROLLUP adds a total row in which a.y is NULL, so the subquery tests `b.x = 7`. No row
// of `a` needs to have y = 7, so changes to `b` cannot be mapped to documents:
//
//	SELECT r.id, g.n FROM r, LATERAL (
//	  SELECT (SELECT count(*) FROM b WHERE b.x = coalesce(a.y, 7)) AS n
//	  FROM a WHERE a.x = r.id GROUP BY ROLLUP (y)) g
func (p *planner) planSelectListSubqueries(b *selectBlock, e expr, v conditionScope) {
	if !b.synthetic {
		p.addSubqueriesToJoinOrder(e, false, v)
		return
	}
	// A subquery in an aggregate's arguments sees only real input rows, so it can be joined to the
	// tables in FROM. Any other subquery cannot: it may see the NULLs that ROLLUP, or an aggregate
	// over no rows, puts in place of those tables' columns.
	for i := range e {
		switch {
		case i > 0 && e[i-1].aggregate && !b.rollup && !e[i:].anyNode(func(n *node) bool { return n.Is("over") }):
			p.addSubqueriesToJoinOrder(e[i:i+1], false, v)
		case e[i].sub != nil:
			scope := v.excludingItems(b.items...)
			if e[i : i+1].referencesAny(b.hasItem) {
				scope = scope.blockedBy(obstacle{why: "a subquery reads the table for a row of totals, which ROLLUP or an aggregate adds"})
			}
			p.addSubqueriesToJoinOrder(e[i:i+1], false, scope)
		default:
			p.planSelectListSubqueries(b, e[i].inner, v)
		}
	}
}
