package catalog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// PaginationColumns returns the columns by which a backfill pages through the table. It prefers the
// primary key. Otherwise it uses a unique index that contains every row and is built on the given
// columns, which form the Kafka message key. It returns nil if there is no such index.
func (t *Table) PaginationColumns(key []string) []string {
	if primary := t.PrimaryKey(); primary != nil {
		return primary
	}
	if order := t.ColumnOrderOfUniqueIndex(key); order != nil || t.Kind != 'p' || len(key) == 0 {
		return order
	}
	return t.uniqueKeyOfAllPartitions(key)
}

// uniqueKeyOfAllPartitions returns the columns of a unique index that every partition has, or
// nil. The server can then read the whole table in that order by merging the scans of these
// indexes. The columns include the Kafka message key.
func (t *Table) uniqueKeyOfAllPartitions(key []string) []string {
	heaps := t.LeafPartitionsOrSelf()
	if len(heaps) == 0 {
		return key
	}

	for _, x := range heaps[0].Indexes {
		if slicesx.ContainsAll(x.Columns, key) && !slices.ContainsFunc(heaps, func(h Relation) bool { return h.ColumnOrderOfUniqueIndex(x.Columns) == nil }) {
			return x.Columns
		}
	}
	return nil
}

// ColumnOrderOfUniqueIndex finds a non-partial unique index on exactly these NOT NULL columns, and
// returns them in index order, or nil.
func (r *Relation) ColumnOrderOfUniqueIndex(columns []string) []string {
	for _, x := range r.Indexes {
		if (x.Usable || x.Deferrable) && x.NotNull && slicesx.SameElements(x.Columns, columns) {
			return x.Columns
		}
	}
	return nil
}

// NoUsableIndexFault returns the Fault for a table that has no unique index to paginate by.
func (t *Table) NoUsableIndexFault(key []string) *kafkasync.Fault {
	what := fmt.Sprintf("the rows of %s cannot be read page by page: the table's key (%s) "+
		"must be NOT NULL and have a unique index", t.Name, strings.Join(key, ", "))
	if len(key) == 0 {
		return faults.NewRetryableFault(what, "add a primary key")
	}

	fixes := slicesx.Map(t.NullableColumns(key), t.EnforceNotNullSQL)
	// Index each partition separately: Postgres rejects a unique index on the parent unless it
	// includes the partition key.
	unindexed := slices.DeleteFunc(t.LeafPartitionsOrSelf(), func(h Relation) bool {
		return slices.ContainsFunc(h.Indexes, func(x Index) bool { return (x.Usable || x.Deferrable) && slicesx.SameElements(x.Columns, key) })
	})

	for _, h := range unindexed[:min(len(unindexed), MaxTablesInFix)] {
		fixes = append(fixes, fmt.Sprintf("CREATE UNIQUE INDEX CONCURRENTLY ON %s (%s);", h.QuotedName(), server.QuoteNames(key)))
	}

	fix := server.JoinStatements(fixes)
	if t.Kind == 'p' && len(unindexed) > 0 {
		fix += " -- each partition needs this index, including partitions created later"
	}
	return faults.NewRetryableFault(what, step.SQL(fix))
}

// NullableColumns returns those of the named columns that may be NULL.
func (t *Table) NullableColumns(names []string) []Column {
	return slicesx.Filter(t.Columns, func(a Column) bool { return !a.NotNull && slices.Contains(names, a.Name) })
}

// EnforceNotNullSQL returns the statement that enforces NOT NULL on the column.
func (t *Table) EnforceNotNullSQL(a Column) string {
	if a.Unvalidated != "" {
		return fmt.Sprintf("ALTER TABLE %s VALIDATE CONSTRAINT %s; -- first replace all NULL values in the column", t.QuotedName(), server.QuoteName(a.Unvalidated))
	}
	return fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %s SET NOT NULL;", t.QuotedName(), server.QuoteName(a.Name))
}

// MaxTablesInFix limits the number of tables listed in the statements suggested to the operator.
const MaxTablesInFix = 20
