package mysql

import (
	"context"
	"slices"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
)

// A table without a primary key is known by its first unique index that holds whole columns, none of which may be NULL or is
// virtual. The servers take that for the primary key, and name it so in their log.

const primaryIndex = "PRIMARY"

// indexFacts is a unique index of a table.
type indexFacts struct {
	name    string
	parts   order
	usable  bool // the optimizer does not ignore it, and it identifies every row: its columns are NOT NULL and indexed in full
	virtual bool // has a column that is not stored, but computed when it is read
}

// mayBeKey reports whether the server takes the index for the key, if it is the first such one.
func (i *indexFacts) mayBeKey() bool { return i.name == primaryIndex || i.usable && !i.virtual }

// key returns the columns by which the server tells the rows of a table apart. substitute means that they are not its
// primary key, because it has none.
func (f *tableFacts) key() (columns []string, substitute bool) {
	if len(f.indexes) == 0 || !f.indexes[0].mayBeKey() {
		return nil, false
	}
	for _, k := range f.indexes[0].parts {
		columns = append(columns, k.column)
	}
	return columns, f.indexes[0].name != primaryIndex
}

// readIndexes reads the unique indexes of a table whose columns are known, first the one that is its key. ignored is an SQL
// condition that is true for indexes that the optimizer ignores. The servers allow that for no key, so it is FALSE where only the
// key counts.
func (f *tableFacts) readIndexes(ctx context.Context, c *session, doing, ignored string) error {
	where := inCatalog(f.schema, f.name)
	// MariaDB holds a hash in place of texts that are too long for an index.
	hashed := "INDEX_TYPE = 'HASH' AND 'MEMORY' <> (SELECT ENGINE FROM information_schema.TABLES" + where + ")"
	rows, err := c.askTexts(ctx, doing, "SELECT INDEX_NAME, COLUMN_NAME, COLLATION = 'D', SUB_PART IS NOT NULL OR NULLABLE = 'YES' OR "+hashed+" OR "+ignored+
		", COLUMN_NAME IN (SELECT COLUMN_NAME FROM information_schema.COLUMNS"+where+" AND EXTRA LIKE '%VIRTUAL GENERATED%')"+
		" FROM information_schema.STATISTICS"+where+" AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX")
	if err != nil {
		return err
	}
	for _, row := range rows {
		f.addIndexed(row[0], row[1], row[2] == "1", row[3] == "1", row[4] == "1")
	}
	var whole []string
	for _, index := range f.indexes {
		if index.name == primaryIndex {
			return nil
		}
		if index.mayBeKey() {
			whole = append(whole, index.name)
		}
	}
	first, err := firstIndex(ctx, c.conn, quoteName(f.schema)+"."+quoteName(f.name), whole)
	if err != nil || first == "" {
		return err
	}
	at := slices.IndexFunc(f.indexes, func(i indexFacts) bool { return i.name == first })
	f.indexes[0], f.indexes[at] = f.indexes[at], f.indexes[0]
	return nil
}

// addIndexed adds a column of an index, except for the ROW END column. MariaDB adds that to the indexes of a
// system-versioned table, whose rows of the past are not read. It may be hidden, and then is not among the columns.
func (f *tableFacts) addIndexed(index, column string, descends, unusable, virtual bool) {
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

// firstIndex returns which of some indexes of a table is the first for the server; "" if there are none. information_schema does
// not tell their order.
func firstIndex(ctx context.Context, conn *client.Conn, table string, names []string) (string, error) {
	switch len(names) {
	case 0:
		return "", nil
	case 1:
		return names[0], nil
	}
	rows, err := askTexts(ctx, conn, "listing the indexes of "+table, "SHOW INDEX FROM "+table)
	if err != nil && !hasCode(err, mysql.ER_NO_SUCH_TABLE) {
		return "", err
	}
	const name = 2
	for _, row := range rows {
		if slices.Contains(names, row[name]) {
			return row[name], nil
		}
	}
	return names[0], nil // the table was dropped a moment ago
}
