package route

import (
	"maps"
	"slices"
	"strings"
)

// Each changed row can add a WHERE condition that selects rows to republish in another table. If
// the conditions for one table exceed these limits, all rows of that table are republished instead.
const (
	maxConditions     = 500
	maxConditionBytes = 24 << 10
)

// TouchQuery selects the rows to republish after a change to another table, when the changed row
// does not contain their keys. An example is all products of a renamed category. These queries come
// from the config file (see TouchRule); stores derive their own, as source.Lookup.
type TouchQuery struct {
	Table string
	Where string // a condition in the database's SQL; "": all rows
	// Through is set for the middle table of a chained touch, such as image -> variant ->
	// product. The selected rows (variants) were already published. They are read only to find and
	// publish the rows of the next table (products).
	Through bool
}

// TouchQuerySet is a bounded set of TouchQuery values. The zero value is an empty set.
type TouchQuerySet struct{ conditions map[touchTarget]*conditions }

type touchTarget struct {
	table   string
	through bool
}

// conditions holds the WHERE conditions that select rows of one table. texts is nil if all of its
// rows are selected.
type conditions struct {
	texts map[string]struct{}
	bytes int
}

// Add adds a query to the set. If the conditions for the query's table become too many or too long,
// they are replaced by a query for all rows.
func (s *TouchQuerySet) Add(query TouchQuery) {
	at := touchTarget{query.Table, query.Through}
	c := s.conditions[at]
	if c == nil {
		if s.conditions == nil {
			s.conditions = map[touchTarget]*conditions{}
		}
		c = &conditions{texts: map[string]struct{}{}}
		s.conditions[at] = c
	}

	if _, known := c.texts[query.Where]; known || c.texts == nil {
		return
	}

	c.texts[query.Where] = struct{}{}
	c.bytes += len(query.Where)
	if query.Where == "" || len(c.texts) > maxConditions || c.bytes > maxConditionBytes {
		c.texts = nil
	}
}

// Merge adds all elements of another set.
func (s *TouchQuerySet) Merge(other *TouchQuerySet) {
	for at, c := range other.conditions {
		if c.texts == nil {
			s.Add(TouchQuery{Table: at.table, Through: at.through})
		}
		for where := range c.texts {
			s.Add(TouchQuery{at.table, where, at.through})
		}
	}
}

// Empty reports whether the set is empty.
func (s *TouchQuerySet) Empty() bool { return len(s.conditions) == 0 }

// CombineTouchQueries merges the collected queries by joining the WHERE conditions for each
// table with OR, and returns them sorted. If a query selects all rows of a table, the result also
// selects all rows of every table that it touches. That is cheaper than following the
// references row by row.
func (r *Router) CombineTouchQueries(set *TouchQuerySet) []TouchQuery {
	whole := map[string]bool{}
	for at, c := range set.conditions {
		if c.texts != nil {
			continue
		}
		whole[at.table] = whole[at.table] || !at.through
		for _, table := range r.TablesRepublishedByChangeTo(at.table) {
			whole[table] = true
		}
	}

	var all []TouchQuery
	for table, is := range whole {
		if is {
			all = append(all, TouchQuery{Table: table})
		}
	}
	for at, c := range set.conditions {
		if c.texts != nil && (at.through || !whole[at.table]) {
			where := strings.Join(slices.Sorted(maps.Keys(c.texts)), " OR ")
			all = append(all, TouchQuery{at.table, where, at.through})
		}
	}

	slices.SortFunc(all, func(a, b TouchQuery) int { return strings.Compare(a.Table+a.Where, b.Table+b.Where) })
	return all
}
