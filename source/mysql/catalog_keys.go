package mysql

import (
	"context"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// primaryIndex is the name of the primary key. If a table has none, the server substitutes the
// first unique index on whole, NOT NULL, non-virtual columns, and reports that index as the primary
// key in the binlog.
const primaryIndex = "PRIMARY"

// indexFacts is a unique index of a table.
type indexFacts struct {
	name    string
	parts   sortKey
	usable  bool // visible to the optimizer, and on whole NOT NULL columns
	virtual bool // includes a VIRTUAL generated column
}

// canServeAsPrimaryKey reports whether the index qualifies as the table's primary key. The server
// uses the first index that qualifies.
func (i *indexFacts) canServeAsPrimaryKey() bool {
	return i.name == primaryIndex || i.usable && !i.virtual
}

// keyColumns returns the columns by which the server identifies rows. The second result is true if
// the table has no primary key, and the columns are those of a unique index.
func (f *tableFacts) keyColumns() (columns []string, substitute bool) {
	if len(f.indexes) == 0 || !f.indexes[0].canServeAsPrimaryKey() {
		return nil, false
	}
	for _, k := range f.indexes[0].parts {
		columns = append(columns, k.column)
	}
	return columns, f.indexes[0].name != primaryIndex
}

// loadUniqueIndexes reads a table's unique indexes into f.indexes. The primary key, or the unique
// index that substitutes for it, comes first. f.columns must already be loaded.
func (f *tableFacts) loadUniqueIndexes(ctx context.Context, c *session, operation, sql string) error {
	rows, err := c.queryStrings(ctx, operation, sql)
	if err != nil {
		return err
	}
	for _, row := range rows {
		f.addIndexColumn(row[0], row[1], row[2] == "1", row[3] == "1", row[4] == "1")
	}
	var whole []string
	for _, index := range f.indexes {
		if index.name == primaryIndex {
			return nil
		}
		if index.canServeAsPrimaryKey() {
			whole = append(whole, index.name)
		}
	}
	first, err := firstIndexInServerOrder(ctx, c, quoteName(f.schema)+"."+quoteName(f.name), whole)
	if err != nil || first == "" {
		return err
	}
	at := slices.IndexFunc(f.indexes, func(i indexFacts) bool { return i.name == first })
	f.indexes[0], f.indexes[at] = f.indexes[at], f.indexes[0]
	return nil
}

// addIndexColumn adds a column to an index. It skips the ROW END column that MariaDB adds to every
// index of a system-versioned table. That column is not needed, because history rows are not read.
// If the ROW END column is implicit, f.columns does not contain it.
func (f *tableFacts) addIndexColumn(index, column string, descends, unusable, virtual bool) {
	if len(f.indexes) == 0 || f.indexes[len(f.indexes)-1].name != index {
		f.indexes = append(f.indexes, indexFacts{name: index, usable: true})
	}
	i := &f.indexes[len(f.indexes)-1]
	c := f.column(column)
	if c == nil && column == "row_end" || c != nil && c.rowEnd {
		return
	}
	i.usable, i.virtual = i.usable && c != nil && !unusable, i.virtual || virtual
	i.parts = append(i.parts, keyPart{column: column, descends: descends})
}

// firstIndexInServerOrder returns which of the named indexes comes first in the server's order, or
// "" if names is empty. information_schema does not show that order.
func firstIndexInServerOrder(ctx context.Context, c *session, table string, names []string) (string, error) {
	switch len(names) {
	case 0:
		return "", nil
	case 1:
		return names[0], nil
	}
	rows, err := c.queryStrings(ctx, "listing the indexes of "+table, "SHOW INDEX FROM "+table)
	if err != nil && !hasErrorCode(err, mysql.ER_NO_SUCH_TABLE) {
		return "", err
	}
	const name = 2
	for _, row := range rows {
		if slices.Contains(names, row[name]) {
			return row[name], nil
		}
	}
	return names[0], nil // the table was just dropped
}

// uniqueIndexesSQL returns the query for loadUniqueIndexes.
//
// invisibleSQL is an SQL condition that matches the indexes that are invisible to the optimizer. A
// primary key cannot be invisible, so callers that need only the primary key pass FALSE.
func uniqueIndexesSQL(schema, table, invisibleSQL string) string {
	where := catalogWhereClause(schema, table)
	// MariaDB indexes a hash of values that are too long for a B-tree.
	hashed := "INDEX_TYPE = 'HASH' AND 'MEMORY' <> (SELECT ENGINE FROM information_schema.TABLES" + where + ")"
	return "SELECT INDEX_NAME, COLUMN_NAME, COLLATION = 'D', SUB_PART IS NOT NULL OR NULLABLE = 'YES' OR " + hashed + " OR " + invisibleSQL +
		", COLUMN_NAME IN (SELECT COLUMN_NAME FROM information_schema.COLUMNS" + where + " AND EXTRA LIKE '%VIRTUAL GENERATED%')" +
		" FROM information_schema.STATISTICS" + where + " AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX"
}
