package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// recursiveWalk describes how to follow a recursive CTE from a changed row to the affected
// documents. It starts with the changed row's value in column `from`, finds the rows that have this
// value in column `to`, and repeats with their `from`. For example, from = parent_id and to = id
// visits all ancestors in a tree. Each visited value is then mapped to documents as if the changed
// row had that value in column `from`.
type recursiveWalk struct {
	queryItem *fromItem // the FROM item in the user's query that reads the table
	from, to  int
}

// recursiveStep describes the recursive SELECT of a CTE, which joins one table to the rows of the
// previous iteration. The comments on the fields refer to this example, in which t is the CTE:
//
//	SELECT a.id FROM a JOIN t ON a.parent_id = t.id
type recursiveStep struct {
	table      *fromItem
	cteColumn  int // the CTE's column in the join condition: t.id
	joinColumn int // the table's column in the join condition: a.parent_id
	nextColumn int // the table's column that becomes t.id in the next iteration: a.id
}

// planRecursiveCTE adds the tables of a recursive CTE to the join order. The SELECT after the CTE's
// UNION must join one table to the previous iteration by an equality. Otherwise nothing is added,
// and changes to the CTE's tables cannot be mapped to documents.
func (p *planner) planRecursiveCTE(q *query, subquery *fromItem, outerConditions []expr, v conditionScope) {
	s, ok := findRecursiveStep(q)
	if !ok {
		return
	}

	anchor := q.operands[0].block
	recursive := q.operands[1].block

	// Push an outer condition down into the CTE's non-recursive SELECT (the anchor) only if each
	// iteration copies the condition's columns unchanged.
	carried := slicesx.WithoutFunc(outerConditions, func(g expr) bool {
		return g.referencesColumn(subquery, func(at int) bool {
			return !recursive.outputs[at].equals(q.recursion.columnAt(at))
		})
	})

	start := anchor.outputs[s.cteColumn]
	if slices.ContainsFunc(carried, isLinkingCondition) || slices.ContainsFunc(anchor.where, isLinkingCondition) {
		// The recursion starts at rows that are joined to the document key. To find the documents
		// of a changed row, run the recursion backward, from that row to a starting row.
		if start.canInlineIntoOuterQuery() && !anchor.synthetic {
			p.addSelectToJoinOrder(anchor, subquery, carried, v)
			s.table.walk = &recursiveWalk{queryItem: s.table, from: s.joinColumn, to: s.nextColumn}
			p.appendToJoinOrder(s.table, []expr{equalsExpr(s.table.columnAt(s.joinColumn), start)}, v)
		}
		return
	}

	// In the remaining case, the recursion starts at the same rows for all documents, and the outer
	// query picks each document's rows from the CTE's result. A changed row can affect all rows
	// that the recursion derives from it, such as its descendants in a tree. So run the recursion
	// forward from the changed row, and find the documents of those rows.
	r, bare := start.asColumnRef()
	if !bare || !isPlainInnerJoinSelect(anchor, 1) || r.item != anchor.items[0] || !sameTable(r.item, s.table) || r.column != s.nextColumn {
		return
	}

	p.addSelectToJoinOrder(anchor, subquery, outerConditions, v)
	p.addSelectToJoinOrder(recursive, subquery, outerConditions, v.excludingItems(q.recursion))

	for _, of := range []*fromItem{r.item, s.table} {
		earlier := &fromItem{id: -1 - of.id, relation: of.relation, only: of.only}
		earlier.walk = &recursiveWalk{queryItem: of, from: s.nextColumn, to: s.joinColumn}
		p.appendToJoinOrder(earlier, []expr{equalsExpr(earlier.columnAt(s.nextColumn), s.table.columnAt(s.joinColumn))}, v)
	}
}

func sameTable(a, b *fromItem) bool {
	return a.relation != nil && a.relation.SQL == b.relation.SQL && a.only == b.only
}

// isPlainInnerJoinSelect reports whether a SELECT has the given number of FROM items, and only
// joins and filters them.
func isPlainInnerJoinSelect(b *selectBlock, fromItemCount int) bool {
	return len(b.items) == fromItemCount && len(b.partitions) == 0 && !b.tail.hasSubquery() &&
		!slices.ContainsFunc(b.items, func(it *fromItem) bool { return it.outer }) &&
		!slices.ContainsFunc(slices.Concat(b.where, b.outputs), expr.hasSubquery)
}

func findRecursiveStep(q *query) (s recursiveStep, found bool) {
	if len(q.operands) != 2 || q.operands[0].block == nil || q.operands[1].block == nil || len(q.tail) > 0 {
		return s, false
	}

	b := q.operands[1].block
	at := slices.Index(b.items, q.recursion)
	if at < 0 || !isPlainInnerJoinSelect(b, 2) || b.items[1-at].relation == nil {
		return s, false
	}

	table := b.items[1-at]
	for _, t := range b.where {
		t.forEachSideOfEquality(func(side, other expr) {
			joined, _ := side.asColumnRef()
			previous, _ := other.asColumnRef()
			if found || joined.item != table || previous.item != q.recursion {
				return
			}
			passed, _ := b.outputs[previous.column].asColumnRef()
			if c := q.outputColumnInfo(previous.column); passed.item == table && c != nil && c.Family == joined.columnInfo().Family {
				s = recursiveStep{table, previous.column, joined.column, passed.column}
				found = true
			}
		})
	}

	return s, found
}
