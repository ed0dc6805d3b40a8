package backfill

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// maxSortedBytes is how much of a table may lack an index in the order of its pages. The server
// scans and sorts that part again for each page, so without a limit the cost would be quadratic.
const maxSortedBytes = 1 << 20

// rowSet is the relation that a page reads, or the part of it that meets a filter. The filter must
// leave out whole partitions, or nothing.
type rowSet struct {
	from, filter string
	// mayTie is set unless one index keeps the key unique. A primary key does not reach into the
	// tables that inherit from its table.
	mayTie bool
}

// Rows says where the rows of a table are, and what keeps them from being read in pages.
type Rows struct {
	rowSet

	// Unreadable is set if the role lacks a privilege that it needs beyond those on the table.
	Unreadable *kafkasync.Fault

	table     *catalog.Table
	order     []string       // the columns by which the pages are sorted
	unindexed []catalog.Heap // those without an index in that order
}

// FindRows locates the rows that a table's consumers get: its own, and those of the tables that
// inherit from it and are followed.
func FindRows(ctx context.Context, conn *pgx.Conn, sel source.Selector, t *catalog.Table) (*Rows, error) {
	return findRows(ctx, conn, sel, t, false)
}

// findRows includes every inheriting table if allChildren is set, as a query of the table does.
func findRows(ctx context.Context, conn *pgx.Conn, sel source.Selector, t *catalog.Table, allChildren bool) (*Rows, error) {
	rows := &Rows{rowSet: rowSet{from: t.FromClause()}, table: t, order: t.PaginationColumns(t.MessageKey(sel))}

	family := sel.FamilyOf(t.Name)
	readsChildren := t.Kind != 'p' && (allChildren || family != nil)
	if !readsChildren && t.HasValidPrimaryKey() {
		return rows, nil // Postgres allows such an index no other order
	}

	all, err := catalog.Heaps(ctx, conn, t.OID)
	if err != nil {
		return nil, err
	}

	wanted := all
	switch {
	case t.Kind == 'p':
	case !readsChildren:
		wanted = slicesx.Filter(all, func(h catalog.Heap) bool { return h.OID == t.OID })
	case allChildren:
		rows.from = t.QuotedName()
	default:
		excluded := slicesx.Set(excludedChildren(family))
		wanted = slicesx.WithoutFunc(all, func(h catalog.Heap) bool { return excluded[h.OID] || h.Kind == 'f' })

		rows.from = t.QuotedName()
		if len(wanted) < len(all) {
			rows.nameEach(wanted, conn.Config().User)
		}
	}

	rows.mayTie = len(wanted) != 1 || !wanted[0].HasUniqueIndexInOrderOf(rows.order)
	rows.unindexed = slicesx.WithoutFunc(wanted, func(h catalog.Heap) bool { return h.HasIndexInOrderOf(rows.order) })
	return rows, nil
}

func excludedChildren(family *source.Family) (oids []uint32) {
	for _, child := range family.Children {
		if child.Excluded {
			oids = append(oids, child.OID)
		}
	}
	return oids
}

// nameEach makes the pages name each wanted table, instead of their parent. A condition on tableoid
// would not do: the server would still scan the other tables, in search of a row that meets it.
func (r *Rows) nameEach(wanted []catalog.Heap, role string) {
	var (
		branches []string
		tables   []catalog.Table
		missing  []missingPrivilege
	)
	columns := server.QuoteNames(r.table.ColumnNames()) // all of them, for Page.Where

	for _, h := range wanted {
		branches = append(branches, "SELECT tableoid, "+columns+" FROM ONLY "+h.QuotedName())
		tables = append(tables, catalog.Table{Relation: h.Relation})

		if !h.CanUseSchema {
			missing = append(missing, missingPrivilege{Table: h.OID, Schema: h.Schema})
		}
		if !h.CanSelect {
			missing = append(missing, missingPrivilege{Table: h.OID, Select: true})
		}
		if h.HasRowSecurity {
			missing = append(missing, missingPrivilege{Table: h.OID, Bypass: true})
		}
	}

	r.from = "(" + strings.Join(branches, " UNION ALL ") + ") " + server.QuoteName(r.table.Rel)
	if len(missing) > 0 {
		r.Unreadable = missingPrivilegesFault(role, tables, missing)
	}
}

// MissingIndexFault returns a Fault if each page would sort more than maxSortedBytes, or nil. Its
// error is the server's, which does not measure a locked table.
func (r *Rows) MissingIndexFault(ctx context.Context, conn *pgx.Conn) (*kafkasync.Fault, error) {
	if len(r.unindexed) == 0 {
		return nil, nil
	}

	const sizesSQL = "SELECT coalesce(pg_relation_size(oid), 0) FROM unnest($1::oid[]) WITH ORDINALITY given (oid, n) ORDER BY n"
	oids := slicesx.Map(r.unindexed, func(h catalog.Heap) uint32 { return h.OID })
	sizes, err := server.Collect(ctx, conn, pgx.RowTo[int64], sizesSQL, oids)
	if err != nil {
		return nil, err
	}

	var total int64
	sizeOf := map[uint32]int64{}
	for i, size := range sizes {
		sizeOf[oids[i]] = size
		total += size
	}
	if total <= maxSortedBytes {
		return nil, nil
	}

	filled := slicesx.Filter(r.unindexed, func(h catalog.Heap) bool { return sizeOf[h.OID] > 0 })
	slices.SortStableFunc(filled, func(a, b catalog.Heap) int { return cmp.Compare(sizeOf[b.OID], sizeOf[a.OID]) })

	names := slicesx.Map(filled, func(h catalog.Heap) string { return h.Name })
	what := fmt.Sprintf("the rows of %s cannot be read page by page: no index of %s is in the default order of (%s), "+
		"so each page would scan all rows", r.table.Name, findings.JoinNames(names), strings.Join(r.order, ", "))

	statements := slicesx.Map(filled[:min(len(filled), catalog.MaxTablesInFix)], func(h catalog.Heap) string {
		return fmt.Sprintf("CREATE INDEX CONCURRENTLY ON %s (%s);", h.QuotedName(), server.QuoteNames(r.order))
	})
	return faults.NewRetryableFault(what, step.SQL(server.JoinStatements(statements))), nil
}

// rowsToPage returns what a page reads. It returns a Fault if that cannot be read, or not cheaply.
func (r *Reader) rowsToPage(ctx context.Context, plan *pagePlan, page source.Page) (rowSet, error) {
	cached := &plan.ownRows
	if page.Children {
		cached = &plan.allRows
	}

	if *cached == nil {
		found, err := findRows(ctx, r.conn, r.selector, plan.definition, page.Children)
		if err != nil {
			return rowSet{}, err
		}
		*cached = found
	}
	rows := *cached

	if rows.Unreadable != nil {
		return rowSet{}, rows.Unreadable
	}
	if page.Indexed { // such a page sorts only the rows that its condition finds
		return rows.rowSet, nil
	}

	switch fault, err := rows.MissingIndexFault(ctx, r.conn); {
	case err != nil:
		return rowSet{}, plan.classifyReadError(err, source.Page{Table: page.Table}, r.conn.Config().User)
	case fault != nil:
		delete(r.plans, page.Table) // so that the next attempt sees a new index
		return rowSet{}, fault
	}
	return rows.rowSet, nil
}
