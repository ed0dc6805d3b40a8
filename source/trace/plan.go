package trace

import (
	"slices"
)

// placement is a FROM item's position in the order in which the planner assumes that the tables are
// read. The item's guards are the conditions that its rows must satisfy to affect a document.
//
// The examples in plan.go and plan_pushdown.go come from ruleCases in rules_test.go, which runs
// them on real servers; the names in quotes are those of the cases. The root table is r, with the
// key id. Guards are shown with the key written as r.id.
type placement struct {
	seq        int    // starts at 1; 0 until the item is placed
	guards     []expr // conditions that a row must satisfy to affect a document
	linked     bool   // a chain of guards connects the item to the key
	reduced    bool   // the item's outer join can be treated as an inner join
	visibility visibility
	walk       *recursiveWalk
}

// visibility says which FROM items the conditions at one position in the query may use, and whether
// outer-joined items can be null-extended there.
type visibility struct {
	// hidden items must not be used, because they are read later or because their columns have
	// different values at this position.
	hidden []*fromItem
	// matching lists the left-joined items whose own ON clause is being planned. Inside ON they
	// stand for real rows, not for the null-extended result of the outer join.
	matching []*fromItem
}

func (v visibility) withHiddenItems(items ...*fromItem) visibility {
	return visibility{slices.Concat(v.hidden, items), v.matching}
}

func (v visibility) isHidden(it *fromItem) bool { return slices.Contains(v.hidden, it) }

// term is one of the conditions that AND combines.
type term struct {
	expr

	settled bool // it has no subqueries, or they are already placed
}

// planner chooses the order in which a query's tables count as read, and assigns each table its
// guards: the conditions that a row must satisfy to affect a document.
type planner struct {
	placed []*fromItem
}

func isJoinedToDocumentKey(it *fromItem) bool { return it.linked }

// appendToReadOrder makes a FROM item the next one read. The item is linked to the document key if
// its conditions or its body reference an item that is. Otherwise changed rows cannot be mapped to
// documents, as for a here ("a table without a link is untraced"):
//
//	SELECT r.id, (SELECT max(x) FROM a) AS top FROM r
func (p *planner) appendToReadOrder(it *fromItem, guards []expr, v visibility) {
	p.placed = append(p.placed, it)
	it.seq, it.guards, it.visibility = len(p.placed), guards, v
	it.linked = it.linked || it.subqueryOrCall().referencesAny(isJoinedToDocumentKey) || slices.ContainsFunc(guards, func(g expr) bool { return g.referencesAny(isJoinedToDocumentKey) })
}

// addItemToReadOrder appends a FROM item to the read order, after the tables of its subqueries.
func (p *planner) addItemToReadOrder(it *fromItem, guards []expr, v visibility) {
	p.planSubqueries(it.call, false, v)
	if it.query != nil {
		p.planQuery(it.query, it, guards, v)
	}
	p.appendToReadOrder(it, guards, v)
}

// selectPlanner chooses the order in which the FROM items of one SELECT are read.
type selectPlanner struct {
	*planner

	visibility visibility
	pool       []*term // the terms of WHERE and of the ON clauses of inner joins
	on         map[*fromItem][]*term
	unplaced   []*fromItem
}

// planFromClause adds a SELECT's FROM items, and the subqueries in its conditions, to the read
// order. pushed holds the outer query's conditions that were pushed down into the SELECT.
//
// A FULL JOIN keeps the unmatched rows of both sides, so no condition filters either side. Here
// changes to a and b cannot be mapped to documents ("FULL JOIN guards neither side"):
//
//	SELECT r.id, j.y FROM r
//	JOIN (SELECT a.x, b.y FROM a FULL JOIN b ON a.z = b.z) j ON j.x = r.id
//
// A left join is reduced to an inner join if WHERE rejects its null-extended rows. Here b.x = r.id
// does, so b is read first, and b.y = a.id links a ("an equality in WHERE reduces an outer join"):
//
//	SELECT r.id, (SELECT sum(a.z) FROM a LEFT JOIN b ON b.y = a.id WHERE b.x = r.id) AS s
//	FROM r
func (p *planner) planFromClause(b *selectBlock, pushed []expr, v visibility) {
	if b.full {
		for _, it := range b.items {
			// Subqueries in ON see each side of the FULL JOIN as an ordinary, unfiltered table.
			it.reduced = true
			p.addItemToReadOrder(it, nil, v)
		}
		p.planSubqueries(joinExprs(b.items[1].on, "and"), false, v)
		return
	}
	bp := &selectPlanner{planner: p, visibility: v, pool: newConjuncts(b.where, false), on: map[*fromItem][]*term{}, unplaced: slices.Clone(b.items)}
	bp.pool = append(bp.pool, newConjuncts(pushed, true)...)
	for _, it := range slices.Backward(b.items) {
		// Go backward: once a left join becomes an inner join, its ON can do the same to an earlier
		// left join.
		switch {
		case !it.outer:
		case slices.ContainsFunc(bp.pool, func(t *term) bool { return t.rejectsNull(it) }):
			it.reduced, bp.pool = true, append(bp.pool, newConjuncts(it.on, false)...)
		default:
			bp.on[it] = newConjuncts(it.on, false)
		}
	}
	for len(bp.unplaced) > 0 {
		bp.planNextFromItem()
	}
	bp.planConditionSubqueries(bp.pool, v)
}

func newConjuncts(exprs []expr, settled bool) (terms []*term) {
	for _, e := range exprs {
		terms = append(terms, &term{e, settled || !e.hasSubquery()})
	}
	return terms
}

// rejectsNull reports whether a term cannot be true when an outer join fills an item's columns with
// NULLs. It recognizes only an equality on one of these columns.
func (e expr) rejectsNull(it *fromItem) (rejects bool) {
	e.forEqualitySides(func(side, _ expr) {
		r, ok := side.asColumnRef()
		rejects = rejects || ok && r.item == it
	})
	return rejects
}

func (it *fromItem) staysOuterJoined() bool { return it.outer && !it.reduced }

// planConditionSubqueries adds the tables of the conditions' subqueries to the read order.
func (p *selectPlanner) planConditionSubqueries(terms []*term, v visibility) {
	for _, t := range terms {
		if !t.settled {
			p.planSubqueries(t.expr, true, v)
			t.settled = true
		}
	}
}

// applicableConditions returns the guards that a FROM item would have if it were read next: the
// conditions that its rows must satisfy to affect a document.
//
// A guard references no later read. Here a is read before b, so b.y = a.z guards only b. If it also
// guarded a and both rows were deleted, neither lookup would find the other row ("a guard names no
// later item"):
//
//	SELECT r.id FROM r JOIN a ON a.y = r.x JOIN b ON b.x = r.id AND b.y = a.z
//
// The ON clause of a left join guards only the nullable side. Here a row of a is in the document
// even if a.z = r.z is false ("ON guards only the nullable side"):
//
//	SELECT r.id, a.y FROM r JOIN a ON a.id = r.x LEFT JOIN b ON b.id = a.y AND a.z = r.z
//
// WHERE never guards the nullable side, because a row that fails WHERE has still replaced the
// null-extended row. Here a new row of a fails a.id IS NULL, and thereby removes the document
// ("WHERE never guards the nullable side"):
//
//	SELECT r.id FROM r LEFT JOIN a ON a.x = r.y WHERE a.id IS NULL
func (p *selectPlanner) applicableConditions(it *fromItem) (terms []*term) {
	all := p.pool
	if it.staysOuterJoined() {
		all = p.on[it]
	}
	for _, t := range all {
		if t.referencesItem(it) && !p.referencesUnplannedItem(it, t.expr) && !t.referencesAny(p.visibility.isHidden) && t.isScalar() {
			terms = append(terms, t)
		}
	}
	return terms
}

// referencesUnplannedItem reports whether an expression references another FROM item of the SELECT
// that is not in the read order yet.
func (p *selectPlanner) referencesUnplannedItem(it *fromItem, e expr) bool {
	return e.referencesAny(func(other *fromItem) bool { return other != it && slices.Contains(p.unplaced, other) })
}

// Ranks for choosing the FROM item that is read next, best first.
const (
	rankEquality = iota
	rankOuterEquality
	rankCondition
	rankOuter
	rankSubquery
	rankUnlinked
	rankWaiting
)

// rankAsNextRead rates a FROM item as the next one to read. Items with an equality join that leads
// to the document key come first, whatever the order in FROM. Here the order is r, a, b, c, and the
// lookup for c joins back through b and a ("a lookup follows the guards of earlier items"):
//
//	SELECT r.id, c.z FROM c, b, a, r WHERE a.x = r.id AND b.id = a.y AND c.id = b.y
func (p *selectPlanner) rankAsNextRead(it *fromItem) int {
	if p.referencesUnplannedItem(it, it.subqueryOrCall()) || it.staysOuterJoined() && p.referencesUnplannedItem(it, joinExprs(it.on, "and")) {
		return rankWaiting
	}
	rank := rankUnlinked
	if it.subqueryOrCall().referencesAny(isJoinedToDocumentKey) {
		rank = rankEquality
	}
	for _, t := range p.applicableConditions(it) {
		_, _, equality := t.asEquality()
		switch sub, _ := t.asSemiJoin(); {
		case !t.referencesAny(isJoinedToDocumentKey):
		case t.settled && equality:
			rank = rankEquality
		case t.settled:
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

// planNextFromItem appends the best-ranked FROM item to the read order, and assigns its guards:
// the conditions (terms) that its rows must satisfy to affect a document.
//
// A term with a subquery is not a guard, because the subquery is read after the item. Here only a.x
// = r.y guards a, so the lookup still works if the row of b is deleted too ("a term with a subquery
// is no guard"):
//
//	SELECT r.id FROM r JOIN a ON a.x = r.y AND EXISTS (SELECT 1 FROM b WHERE b.x = a.y)
//
// If such a term is the item's only link, the subquery is read first, without the conditions that
// reference the item. Here b.x = r.y guards b, and then the EXISTS guards a ("a subquery that is
// the only link comes first"):
//
//	SELECT r.id, (SELECT sum(a.z) FROM a
//	  WHERE EXISTS (SELECT 1 FROM b WHERE b.y = a.id AND b.x = r.y)) AS s
//	FROM r
//
// That works only for a semi-join. With NOT EXISTS, no row of b leads from a to the key, so a is
// untraced ("a negated subquery is no link").
//
// A subquery in the ON clause of a left join sees the rows of the nullable side before ON filters
// them. Here a new row of b makes the row of a fail ON, and the lookup for b must still join
// through that row ("a subquery in ON sees the rows that it rejects"):
//
//	SELECT r.id, a.z FROM r LEFT JOIN a
//	  ON a.x = r.id AND NOT EXISTS (SELECT 1 FROM b WHERE b.x = coalesce(a.y, 0))
func (p *selectPlanner) planNextFromItem() {
	it := slices.MinFunc(p.unplaced, func(a, b *fromItem) int { return p.rankAsNextRead(a) - p.rankAsNextRead(b) })
	terms := p.applicableConditions(it)
	linked := it.subqueryOrCall().referencesAny(isJoinedToDocumentKey) || slices.ContainsFunc(terms, func(t *term) bool { return t.settled && t.referencesAny(isJoinedToDocumentKey) })
	var guards []expr
	for _, t := range terms {
		if sub, _ := t.asSemiJoin(); !linked && !t.settled && sub != nil && t.referencesAny(isJoinedToDocumentKey) {
			p.planConditionSubqueries([]*term{t}, p.visibility.withHiddenItems(it))
			linked = true
		}
		if t.settled {
			guards = append(guards, t.expr)
		}
	}
	p.unplaced = slices.DeleteFunc(p.unplaced, func(other *fromItem) bool { return other == it })
	p.addItemToReadOrder(it, guards, p.visibility)
	p.planConditionSubqueries(p.on[it], visibility{p.visibility.hidden, append(slices.Clone(p.visibility.matching), it)})
	if !it.linked && it.relation != nil && !it.staysOuterJoined() {
		p.joinThroughTableFunction(it)
	}
}

// joinThroughTableFunction links a table to the document key through a function that expands its
// rows, as JSON_TABLE or unnest do with a list of ids. The function reads nothing else, so both
// count as one read, and the function's join conditions apply to the table too. Here j.n = r.id
// links a ("a function that expands a row links its table"):
//
//	SELECT r.id, (SELECT count(*) FROM a, unnest(ARRAY[a.x, a.y]) j (n) WHERE j.n = r.id) AS s
//	FROM r
//
// A left-joined function does not filter the table's rows, so here a is untraced ("an outer-joined
// function links nothing"):
//
//	SELECT r.id, (SELECT count(*) FROM a LEFT JOIN unnest(ARRAY[a.x]) j (n) ON j.n = r.id) AS s
//	FROM r
func (p *selectPlanner) joinThroughTableFunction(table *fromItem) {
	for i, f := range p.unplaced {
		if !f.call.referencesItem(table) || f.call.hasSubquery() || f.staysOuterJoined() || p.referencesUnplannedItem(f, f.call) {
			continue
		}
		var guards []expr
		for _, t := range p.applicableConditions(f) {
			if t.settled {
				guards = append(guards, t.expr)
			}
		}
		if joinExprs(guards, "and").referencesAny(isJoinedToDocumentKey) {
			p.unplaced = slices.Delete(p.unplaced, i, i+1)
			p.addItemToReadOrder(f, guards, p.visibility)
			table.guards, table.linked = slices.Concat(table.guards, guards), true
			return
		}
	}
}

// planSubqueries adds the tables of an expression's subqueries to the read order. isTerm is set if
// the expression is a whole condition of WHERE or ON, where false and NULL have the same effect.
func (p *planner) planSubqueries(e expr, isTerm bool, v visibility) {
	for i := range e {
		sub := e[i].sub
		if sub == nil {
			p.planSubqueries(e[i].inner, false, v)
			continue
		}
		left, whole := e.leftOperandOfIn(i)
		var guards []expr
		if left != nil {
			for n, value := range left.rowFields() {
				guards = append(guards, conditionForInSubquery(columnExpr(columnRef{item: sub, column: n}), value, isTerm && whole))
			}
		}
		p.planQuery(sub.query, sub, guards, v)
	}
}

// conditionForInSubquery returns the condition under which a row of a subquery affects the result
// of IN.
//
// If it matters only whether IN is true, that is the equality. Here a.y = r.x guards a ("IN passes
// its equality"):
//
//	SELECT r.id FROM r WHERE r.x IN (SELECT y FROM a)
//
// Otherwise a NULL on either side matters too, because it turns false into NULL. Here the guard is
// a.y = r.x OR a.y IS NULL OR r.x IS NULL ("a NULL matters to NOT IN"):
//
//	SELECT r.id FROM r WHERE r.x NOT IN (SELECT y FROM a WHERE a.x = r.y)
func conditionForInSubquery(output, value expr, onlyTrue bool) expr {
	cases := []expr{equalsExpr(output, value)}
	for _, side := range []expr{output, value} {
		if !onlyTrue && !side.isNotNullColumn() {
			cases = append(cases, isNullExpr(side))
		}
	}
	return joinExprs(cases, "or")
}

// planSelectListSubqueries adds to the read order the subqueries of the select list and of the
// clauses after WHERE.
//
// If the SELECT can return a row that matches no input row, these subqueries cannot use its tables.
// Here ROLLUP adds a row in which a.y is NULL, so b.x = 7 matters although no row of a leads to it,
// and b is untraced ("a subquery above ROLLUP sees NULLs that no row has"):
//
//	SELECT r.id, g.n FROM r, LATERAL (
//	  SELECT (SELECT count(*) FROM b WHERE b.x = coalesce(a.y, 7)) AS n
//	  FROM a WHERE a.x = r.id GROUP BY ROLLUP (y)) g
func (p *planner) planSelectListSubqueries(b *selectBlock, e expr, v visibility) {
	if !b.synthetic {
		p.planSubqueries(e, false, v)
		return
	}
	// The arguments of an aggregate see real rows. Anywhere else, a column may be a NULL that is in
	// no input row.
	for i := range e {
		switch {
		case i > 0 && e[i-1].aggregate && !b.rollup && !e[i:].anyNode(func(n *node) bool { return n.Is("over") }):
			p.planSubqueries(e[i:i+1], false, v)
		case e[i].sub != nil:
			p.planSubqueries(e[i:i+1], false, v.withHiddenItems(b.items...))
		default:
			p.planSelectListSubqueries(b, e[i].inner, v)
		}
	}
}
