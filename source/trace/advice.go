package trace

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// largeTable is the row count above which a full table scan deserves an index.
const largeTable = 1000

// costlyScan is the row count above which a lookup's scan is throttled even if it has its indexes.
const costlyScan = 10_000

// tableJoin is how a table is joined to the tables that are read before it.
type tableJoin struct {
	table      *fromItem
	conditions []expr
	resolve    func(expr) (columnRef, bool)
	isEarlier  func(*fromItem) bool
}

// joinInDocumentQuery returns how the query that loads documents reaches a table.
func joinInDocumentQuery(it *fromItem) tableJoin {
	return tableJoin{it, it.guards, expr.asColumnRef, isJoinedToDocumentKey}
}

func appendAdviceUnlessDuplicate(d *source.Dependency, advice source.Advice) {
	if !slices.ContainsFunc(d.Advice, func(known source.Advice) bool { return known == advice || known.Fix != "" && known.Fix == advice.Fix }) {
		d.Advice = append(d.Advice, advice)
	}
}

// adviseLoggingOldValues recommends logging the old values that the lookup l lacks. A table has one
// replica identity, so the advice serves its earlier lookups too, and replaces theirs.
func adviseLoggingOldValues(d *source.Dependency, table *Relation, l *lookup) {
	advice := source.Advice{
		Kind: source.AdviceIdentity, Fix: table.IdentityFix, SQL: table.IdentitySQL,
		What: "the WAL or binlog lacks the old row values of " + table.Name + ", so kafkasync cannot determine which documents an " +
			"update or delete affects",
	}

	if table.IdentityAlternative != nil {
		columns := slicesx.SortedSet(l.Inputs)
		for _, earlier := range d.Lookups {
			columns = slicesx.SortedSet(columns, earlier.Inputs)
		}
		advice.Fix += table.IdentityAlternative(columns)
	}

	d.Advice = slices.DeleteFunc(d.Advice, func(known source.Advice) bool { return known.Kind == source.AdviceIdentity })
	d.Advice = append(d.Advice, advice)
}

// adviseIndexesForDocumentQuery recommends the indexes that let the document query read the table
// of a FROM item without a full scan.
func (a *analysis) adviseIndexesForDocumentQuery(d *source.Dependency, it *fromItem, step Access) {
	join := joinInDocumentQuery(it)
	if advice, ok := a.conversionAdvice(join); ok {
		appendAdviceUnlessDuplicate(d, advice)
		return
	}

	fixes, indexed := a.missingIndexes(join)
	what := "to load a document, the query scans all of " + d.Table
	if step.Matched > step.Scanned {
		what = "to load a document, the query scans a large part of " + d.Table
		if it.linked && !indexed && len(fixes) == 0 {
			fixes = []string{""}
		}
	}

	for _, fix := range fixes {
		appendAdviceUnlessDuplicate(d, source.Advice{Kind: source.AdviceIndex, What: what, Fix: fix, SQL: fix})
	}
}

// adviseLookupIndexes recommends indexes if a lookup (the query from a changed row to the affected
// documents) scans a large table. The missing index may belong to a different table than the
// scanned one, because the server may choose the opposite join order.
func (a *analysis) adviseLookupIndexes(d *source.Dependency, l *lookup, plan []Access) {
	plan = slicesx.Filter(plan, func(step Access) bool { return step.rowsRead() > largeTable })
	// Only MySQL explains the plan that will run. Postgres plans again for the number of changed
	// rows.
	l.Scans = a.MySQL && slices.ContainsFunc(plan, func(step Access) bool { return step.rowsRead() > costlyScan })
	scans := func(it *fromItem) bool {
		return slices.ContainsFunc(plan, func(step Access) bool {
			return step.Alias == itemAlias(it) || step.Alias == itemAlias(a.key) && it.relation.Name == a.key.relation.Name
		})
	}

	for _, p := range l.paths {
		for at, it := range p.items {
			if len(plan) == 0 || at == 0 || it.relation == nil || it == a.key {
				continue
			}

			nearer := func(other *fromItem) bool { return slices.Contains(p.items[:at], other) }
			join := tableJoin{it, slices.Concat(p.where, it.on), p.resolveColumn, nearer}
			fixes, indexed := a.missingIndexes(join)
			if advice, ok := a.conversionAdvice(join); ok && !indexed {
				l.Scans = true
				appendAdviceUnlessDuplicate(d, advice)
				continue
			}

			if fix := a.ginIndexSQL(it, p); !indexed && len(fixes) == 0 && (fix != "" || scans(it)) {
				fixes = []string{fix}
			}

			for _, fix := range fixes {
				l.Scans = true
				appendAdviceUnlessDuplicate(d, source.Advice{
					Kind: source.AdviceIndex, Fix: fix, SQL: fix,
					What: it.relation.Name + " lacks an index for finding the documents that are affected by a change to " + d.Table,
				})
			}
		}
	}
}

// missingIndexes returns the CREATE INDEX statements that a table needs for its equality joins.
// Each branch of an OR needs its own index. indexed is set if all indexes exist.
func (d Dialect) missingIndexes(j tableJoin) (fixes []string, indexed bool) {
	it := j.table
	if constants, links := j.equalityColumns(); len(links) > 0 {
		if hasIndexForJoin(it.relation, constants, links) {
			return nil, true
		}
		return []string{d.btreeIndexSQL(it.relation, links)}, false
	}

	for _, term := range j.conditions {
		alternatives := term.stripParens().split("or")
		if len(alternatives) < 2 || !term.referencesItem(it) {
			continue
		}

		indexed = true
		for _, e := range alternatives {
			if len(e) > 0 && !e[len(e)-1].Is("null") {
				branch := j
				branch.conditions = e.splitConjuncts()
				more, has := d.missingIndexes(branch)
				fixes = append(fixes, more...)
				indexed = indexed && has
			}
		}

		if indexed || len(fixes) > 0 {
			break
		}
	}

	return fixes, indexed
}

// equalityColumns returns the columns of a table that the conditions compare with `=`.
// constantColumns are compared with a constant, and joinColumns with a column of an earlier table.
func (j tableJoin) equalityColumns() (constantColumns, joinColumns []string) {
	it := j.table
	for _, term := range j.conditions {
		term.withoutCollate().forEachSideOfEquality(func(side, other expr) {
			r, _ := j.resolve(side)
			if r.item != it || other.referencesItem(it) {
				return
			}
			switch name := it.relation.Columns[r.column].Name; {
			case slices.Contains(constantColumns, name) || slices.Contains(joinColumns, name):
			case len(other.columnRefs()) == 0:
				constantColumns = append(constantColumns, name)
			case other.referencesAny(j.isEarlier) && !r.columnInfo().isConvertedFor(other.columnInfo()):
				joinColumns = append(joinColumns, name)
			}
		})
	}

	return constantColumns, joinColumns
}

// hasIndexForJoin reports whether the table has an index that can serve a join. Such an index
// begins with zero or more of constantColumns, followed by one of joinColumns.
func hasIndexForJoin(r *Relation, constantColumns, joinColumns []string) bool {
	return slices.ContainsFunc(r.Indexes, func(index []string) bool {
		at := slices.IndexFunc(index, func(name string) bool { return !slices.Contains(constantColumns, name) })
		return at >= 0 && slices.Contains(joinColumns, index[at])
	})
}

func (d Dialect) btreeIndexSQL(r *Relation, columns []string) string {
	parts := make([]string, len(columns))
	for i, name := range columns {
		parts[i] = d.Quote(name)
		if slices.ContainsFunc(r.Columns, func(c Column) bool { return c.Name == name && c.Prefix }) {
			parts[i] += "(100)"
		}
	}
	return d.createIndexSQL(r, "("+strings.Join(parts, ", ")+")")
}

func (d Dialect) ginIndexSQL(it *fromItem, p *joinPath) string {
	for _, term := range p.where {
		if array, _, ok := p.asArrayMembership(term); ok && array.item == it {
			if name := it.relation.Columns[array.column].Name; !hasIndexForJoin(it.relation, nil, []string{name}) {
				return d.createIndexSQL(it.relation, "USING gin ("+d.Quote(name)+")")
			}
		}
	}
	return ""
}

func (d Dialect) createIndexSQL(r *Relation, columns string) string {
	switch {
	case d.MySQL:
		return "ALTER TABLE " + r.SQL + " ADD INDEX " + columns + ";"
	case r.Partitioned: // Postgres does not support CONCURRENTLY on a partitioned table
		return "CREATE INDEX ON " + r.SQL + " " + columns + ";"
	}
	return "CREATE INDEX CONCURRENTLY ON " + r.SQL + " " + columns + ";"
}

// warnOfUnsafeIDsFilters returns a warning for each /*ids*/ filter that changes the query's
// result. Such a filter, `x IN (42 /*ids*/)`, restricts a table to the keys of the documents being
// loaded. It is wrong if a document also depends on rows with other values of x, as when it
// contains a rank among all rows.
func (a *analysis) warnOfUnsafeIDsFilters() (warnings []source.Advice) {
	for _, holder := range a.items {
		if holder.query == nil || holder.inCopy {
			continue
		}
		for _, b := range holder.query.blocks() {
			for _, restricted := range b.ids {
				if it := a.tableWithUnsafeIDsFilter(restricted.splitRowConstructor()); it != nil {
					warning := source.Advice{
						Kind: source.AdviceIDs, Fix: "remove the condition that contains /*ids*/ from the query",
						What: "the /*ids*/ filter on " + it.alias + " can change the query's result: a document also depends on rows of " +
							it.relation.Name + " that the filter excludes",
					}
					warnings = slicesx.AppendNew(warnings, warning)
				}
			}
		}
	}
	return warnings
}

// tableWithUnsafeIDsFilter checks the filter `columns IN (42 /*ids*/)`, in which the keys of the
// documents being loaded replace the 42. If the filter could remove rows that one of these
// documents needs, it returns the table of those rows. It returns nil if the filter is safe, that
// is, if each row affects only the document whose key is in the filtered columns.
func (a *analysis) tableWithUnsafeIDsFilter(columns []expr) *fromItem {
	for i, e := range columns {
		r, ok := e.asColumnRef()
		if !ok || r.item.relation == nil || len(columns) != len(a.keys) {
			continue
		}
		key, _ := a.keys[i].asColumnRef()
		paths := findJoinPathsToDocumentKey(r.item, a.key, anyColumn)
		if paths == nil || !allPathsEquate(paths, key, r) {
			return r.item
		}
	}
	return nil
}
