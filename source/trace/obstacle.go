package trace

import (
	"cmp"
	"maps"
	"slices"
)

// obstacle is the construct of a query that keeps a table from being traced. It affects only what
// the user is told. The zero obstacle means that no condition joins the table to the document key.
type obstacle struct {
	why string // see source.Dependency.Untraced
	fix string // "" if there is no general remedy
}

// blockedBy returns the scope for the tables behind an obstacle, which may be zero.
func (s conditionScope) blockedBy(o obstacle) conditionScope {
	s.obstacle = cmp.Or(o, s.obstacle)
	return s
}

func isLinkingCondition(e expr) bool { return e.referencesAny(isJoinedToDocumentKey) }

func limitObstacle(ofWholeQuery bool) obstacle {
	if ofWholeQuery {
		return obstacle{
			why: "the query ends with LIMIT, OFFSET or FETCH, so any changed row can change which rows have documents",
			fix: "remove LIMIT, OFFSET and FETCH from the end of the query, unless the store should hold only those rows",
		}
	}

	return obstacle{
		why: "a subquery or view applies LIMIT, OFFSET or FETCH before its rows are joined to a document",
		fix: "to limit the rows of each document, move the join condition into the subquery, as in a correlated subquery or a LATERAL join",
	}
}

func fullJoinObstacle() obstacle {
	return obstacle{
		why: "the table is part of a FULL JOIN, which keeps the unmatched rows of both sides",
		fix: "use a LEFT JOIN, unless the documents need the unmatched rows of both sides",
	}
}

// pushdownObstacle returns why a SELECT does not pass the conditions on its result to its tables.
func (p *planner) pushdownObstacle(b *selectBlock) obstacle {
	switch {
	case b.limited:
		return limitObstacle(b == p.top.block)
	case b.rollup:
		return obstacle{why: "ROLLUP, CUBE or GROUPING SETS computes totals over all rows of the table"}
	case b.synthetic:
		return obstacle{why: "an aggregate without GROUP BY combines all rows of the table"}
	case slices.ContainsFunc(b.partitions, func(list []expr) bool { return len(list) == 0 }):
		return obstacle{
			why: "a window function without PARTITION BY reads all rows of the table",
			fix: "add PARTITION BY to the window, or compute the value when the documents are read",
		}
	case len(b.partitions) > 0 || b.distinct:
		return obstacle{why: "the table's rows are grouped (GROUP BY, DISTINCT or PARTITION BY), and the result is not joined to a document " +
			"by a plain comparison of a grouping column"}
	}
	return obstacle{why: "the table's rows are joined to a document by a value that a subquery, a set-returning function or a " +
		"volatile expression computes"}
}

// joinObstacle returns why no condition of a SELECT joins a FROM item to the document key, although
// a condition references both.
func (p *selectPlanner) joinObstacle(it *fromItem) obstacle {
	terms := slices.Clone(p.conditions)
	for _, outer := range slices.SortedFunc(maps.Keys(p.on), func(a, b *fromItem) int { return a.id - b.id }) {
		terms = append(terms, p.on[outer]...)
	}

	readsItem := func(other *fromItem) bool { return other == it || other.call.referencesItem(it) }
	for _, t := range terms {
		switch {
		case !t.referencesAny(readsItem) || !isLinkingCondition(t.expr):
		case t.referencesAny(p.visibility.excludesItem):
		case !t.isScalar():
			return obstacle{why: "the table's join condition uses the current time, a whole row, or another value that a lookup cannot repeat"}
		case !t.subqueriesPlanned:
			return obstacle{why: "only a subquery other than EXISTS or IN, such as NOT EXISTS, relates the table's rows to a document"}
		case len(p.on) > 0:
			return obstacle{why: "the condition that relates the table's rows to a document does not filter them, because of an outer join"}
		default:
			return obstacle{why: "the table's join condition also needs a table that is not joined to a document"}
		}
	}

	return obstacle{}
}

// whyUntraced returns why there is no lookup for the table of a FROM item.
func (a *analysis) whyUntraced(it *fromItem) obstacle {
	switch {
	case it.seq == 0:
		return obstacle{why: "the table is read by a recursive query, which kafkasync can analyze only if each step joins one table on a " +
			"single equality condition, and the first SELECT is joined to the document or reads only that table"}
	case !it.linked:
		return cmp.Or(it.visibility.obstacle, obstacle{why: "no join condition links the table's rows to specific documents"})
	}

	// If the join reaches the key with all columns, then one of them is the obstacle.
	var unusable string
	paths := findJoinPathsToDocumentKey(it, a.key, func(term expr, column int) bool {
		if why := a.lookups.whyColumnIsUnusable(it, term, column); why != "" && isLinkingCondition(term) {
			unusable = cmp.Or(unusable, "the table is joined on the column "+it.relation.Columns[column].Name+", "+why)
		}
		return true
	})
	if paths != nil && unusable != "" {
		return obstacle{why: unusable}
	}

	return obstacle{why: "the joins from the table to a document lead through SQL that a lookup cannot repeat, " +
		"such as the current time, a recursive query or many UNION branches"}
}
