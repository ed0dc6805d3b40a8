package trace

import (
	"slices"
)

// placement is the place of an item in the order of reads. The planner sets it.
type placement struct {
	seq     int    // from 1; 0 until the item is placed
	guards  []expr // conditions that each row has to meet to matter; they name no later read
	linked  bool   // the guards lead to the key
	reduced bool   // an outer join that can be treated as an inner one
	view    view
	walk    *walk
}

// view is how a place in the query sees the items around it.
type view struct {
	hidden []*item // must not be used: they are read later, or their columns have other values here
	// matching are nullable items in whose ON the place is. There they stand for real rows, not for the result of the outer join.
	matching []*item
}

func (v view) hide(items ...*item) view { return view{slices.Concat(v.hidden, items), v.matching} }

func (v view) hides(it *item) bool { return slices.Contains(v.hidden, it) }

// term is an AND-part of a condition.
type term struct {
	expr

	settled bool // its subqueries are placed already
}

// planner puts all reads of a query into one order, and gives each item its guards.
type planner struct {
	placed []*item
}

func isLinked(it *item) bool { return it.linked }

func (p *planner) mark(it *item, guards []expr, v view) {
	p.placed = append(p.placed, it)
	it.seq, it.guards, it.view = len(p.placed), guards, v
	it.linked = it.linked || it.body().namesAny(isLinked) || slices.ContainsFunc(guards, func(g expr) bool { return g.namesAny(isLinked) })
}

// place makes an item the next read.
func (p *planner) place(it *item, guards []expr, v view) {
	p.subqueries(it.call, false, v)
	if it.query != nil {
		p.query(it.query, it, guards, v)
	}
	p.mark(it, guards, v)
}

// blockPlan orders the items of one block.
type blockPlan struct {
	*planner

	view     view
	pool     []*term // of WHERE and of inner joins
	on       map[*item][]*term
	unplaced []*item
}

// from places the items of a block, and the subqueries of its conditions. pushed are the guards that have entered the block.
func (p *planner) from(b *block, pushed []expr, v view) {
	if b.full {
		for _, it := range b.items {
			it.reduced = true // for the subqueries of ON, each side is a plain read without guards
			p.place(it, nil, v)
		}
		p.subqueries(joined(b.items[1].on, "and"), false, v)
		return
	}
	bp := &blockPlan{planner: p, view: v, pool: newTerms(b.where, false), on: map[*item][]*term{}, unplaced: slices.Clone(b.items)}
	bp.pool = append(bp.pool, newTerms(pushed, true)...)
	for _, it := range slices.Backward(b.items) { // the ON of a reduced join can reduce an earlier one
		switch {
		case !it.outer:
		case slices.ContainsFunc(bp.pool, func(t *term) bool { return t.rejectsNull(it) }):
			it.reduced, bp.pool = true, append(bp.pool, newTerms(it.on, false)...)
		default:
			bp.on[it] = newTerms(it.on, false)
		}
	}
	for len(bp.unplaced) > 0 {
		bp.placeNext()
	}
	bp.settle(bp.pool, v)
}

func newTerms(exprs []expr, settled bool) (terms []*term) {
	for _, e := range exprs {
		terms = append(terms, &term{e, settled || !e.hasSubquery()})
	}
	return terms
}

// rejectsNull reports whether a term is false for the row of NULLs that an outer join makes of an item.
func (e expr) rejectsNull(it *item) (rejects bool) {
	e.sides(func(side, _ expr) {
		r, ok := side.bare()
		rejects = rejects || ok && r.item == it
	})
	return rejects
}

func (it *item) staysOuter() bool { return it.outer && !it.reduced }

func (p *blockPlan) settle(terms []*term, v view) {
	for _, t := range terms {
		if !t.settled {
			p.subqueries(t.expr, true, v)
			t.settled = true
		}
	}
}

// termsOf returns the terms that can guard an item if it is read next. WHERE never guards the nullable side of an outer join, because a
// row that fails there has still suppressed the row of NULLs.
func (p *blockPlan) termsOf(it *item) (terms []*term) {
	all := p.pool
	if it.staysOuter() {
		all = p.on[it]
	}
	for _, t := range all {
		if t.names(it) && !p.waits(it, t.expr) && !t.namesAny(p.view.hides) && t.scalar() {
			terms = append(terms, t)
		}
	}
	return terms
}

// waits reports whether an expression names another item of the block that is not placed yet.
func (p *blockPlan) waits(it *item, e expr) bool {
	return e.namesAny(func(other *item) bool { return other != it && slices.Contains(p.unplaced, other) })
}

// The ranks of an item as the next read, best first.
const (
	rankEquality = iota
	rankOuterEquality
	rankCondition
	rankOuter
	rankSubquery
	rankUnlinked
	rankWaiting
)

func (p *blockPlan) rank(it *item) int {
	if p.waits(it, it.body()) || it.staysOuter() && p.waits(it, joined(it.on, "and")) {
		return rankWaiting
	}
	rank := rankUnlinked
	if it.body().namesAny(isLinked) {
		rank = rankEquality
	}
	for _, t := range p.termsOf(it) {
		_, _, equality := t.equality()
		switch sub, _ := t.semiJoin(); {
		case !t.namesAny(isLinked):
		case t.settled && equality:
			rank = rankEquality
		case t.settled:
			rank = min(rank, rankCondition)
		case sub != nil:
			rank = min(rank, rankSubquery)
		}
	}
	switch {
	case !it.staysOuter():
		return rank
	case rank == rankEquality:
		return rankOuterEquality
	}
	return rankOuter
}

func (p *blockPlan) placeNext() {
	it := slices.MinFunc(p.unplaced, func(a, b *item) int { return p.rank(a) - p.rank(b) })
	terms := p.termsOf(it)
	linked := it.body().namesAny(isLinked) || slices.ContainsFunc(terms, func(t *term) bool { return t.settled && t.namesAny(isLinked) })
	var guards []expr
	for _, t := range terms {
		// A term with a subquery is no guard, since the subquery is read later. If it is the only link, the subquery is read first instead,
		// for all rows that the item may have.
		if sub, _ := t.semiJoin(); !linked && !t.settled && sub != nil && t.namesAny(isLinked) {
			p.settle([]*term{t}, p.view.hide(it))
			linked = true
		}
		if t.settled {
			guards = append(guards, t.expr)
		}
	}
	p.unplaced = slices.DeleteFunc(p.unplaced, func(other *item) bool { return other == it })
	p.place(it, guards, p.view)
	p.settle(p.on[it], view{p.view.hidden, append(slices.Clone(p.view.matching), it)})
	if !it.linked && it.relation != nil && !it.staysOuter() {
		p.linkByFunction(it)
	}
}

// linkByFunction links a table through a function that expands its rows, as JSON_TABLE or unnest
// do with a list of ids. The function reads nothing else, so both count as one read, and the
// function's guards hold for the table too.
func (p *blockPlan) linkByFunction(table *item) {
	for i, f := range p.unplaced {
		if !f.call.names(table) || f.call.hasSubquery() || f.staysOuter() || p.waits(f, f.call) {
			continue
		}
		var guards []expr
		for _, t := range p.termsOf(f) {
			if t.settled {
				guards = append(guards, t.expr)
			}
		}
		if joined(guards, "and").namesAny(isLinked) {
			p.unplaced = slices.Delete(p.unplaced, i, i+1)
			p.place(f, guards, p.view)
			table.guards, table.linked = slices.Concat(table.guards, guards), true
			return
		}
	}
}

// subqueries places the subqueries of an expression. isTerm is set if only a true value matters, so that false and NULL are the same.
func (p *planner) subqueries(e expr, isTerm bool, v view) {
	for i := range e {
		sub := e[i].sub
		if sub == nil {
			p.subqueries(e[i].inner, false, v)
			continue
		}
		left, whole := e.tested(i)
		var guards []expr
		if left != nil {
			for n, value := range left.row() {
				guards = append(guards, inGuard(column(ref{item: sub, column: n}), value, isTerm && whole))
			}
		}
		p.query(sub.query, sub, guards, v)
	}
}

// inGuard returns the condition under which an output of a subquery matters to IN. A NULL on either side turns false into NULL.
func inGuard(output, value expr, onlyTrue bool) expr {
	cases := []expr{equal(output, value)}
	for _, side := range []expr{output, value} {
		if !onlyTrue && !side.notNull() {
			cases = append(cases, isNull(side))
		}
	}
	return joined(cases, "or")
}

// computed places the subqueries of the select list and of the clauses after WHERE.
func (p *planner) computed(b *block, e expr, v view) {
	if !b.synthetic {
		p.subqueries(e, false, v)
		return
	}
	// The arguments of an aggregate see real rows. Outside of them a column may be a NULL that no row has.
	for i := range e {
		switch {
		case i > 0 && e[i-1].aggregate && !b.rollup && !e[i:].has(func(n *node) bool { return n.Is("over") }):
			p.subqueries(e[i:i+1], false, v)
		case e[i].sub != nil:
			p.subqueries(e[i:i+1], false, v.hide(b.items...))
		default:
			p.computed(b, e[i].inner, v)
		}
	}
}
