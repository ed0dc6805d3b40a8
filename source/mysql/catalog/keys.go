package catalog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// primaryIndex is the name of the primary key. If a table has none, the server substitutes the
// first unique index on whole, NOT NULL, non-virtual columns, and reports that index as the primary
// key in the binlog.
const primaryIndex = "PRIMARY"

// Index is an index of a Table.
type Index struct {
	Name    string
	Columns []string // as the server lists them
	// Parts omits the ROW END column that MariaDB adds to every index of a system-versioned table.
	// That column is not needed, because history rows are not read.
	Parts  []IndexPart
	Usable bool // visible to the optimizer, and on whole NOT NULL columns
	Hashed bool // finds equal values, but has no order

	virtual bool // includes a VIRTUAL generated column
}

// IndexPart is a column of an Index.
type IndexPart struct {
	Column   string
	Descends bool
	Prefix   bool // only the beginning of each value is indexed
}

// IsPrimary reports whether the index is the table's declared primary key.
func (i Index) IsPrimary() bool { return i.Name == primaryIndex }

// canServeAsKey reports whether a unique index qualifies as the table's primary key. The server
// uses the first index that qualifies.
func (i Index) canServeAsKey() bool { return i.IsPrimary() || i.Usable && !i.virtual }

// Key returns the columns by which the server identifies rows, or nil if there are none.
func (t *Table) Key() []string {
	if len(t.Indexes) == 0 || !t.Indexes[0].canServeAsKey() {
		return nil
	}

	return slicesx.Map(t.Indexes[0].Parts, func(p IndexPart) string { return p.Column })
}

// HasSubstituteKey reports whether the table has no primary key, so that Key is a unique index.
func (t *Table) HasSubstituteKey() bool { return t.Key() != nil && !t.Indexes[0].IsPrimary() }

// uniqueIndexes ends the WHERE clause of indexesSQL. It lists the primary key first.
const uniqueIndexes = " AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX"

// indexRow is one column of an index.
type indexRow struct {
	Table         tableName
	Index, Column string
	Descends      bool
	PrefixLength  string
	Type          string
	Invisible     bool
	Engine        string
}

// indexesSQL returns the query for indexRows.
//
// invisible is an SQL condition that matches the indexes that the optimizer ignores. A primary key
// cannot be invisible, so callers that need only the key pass FALSE. engine is an expression for
// the table's engine, or an empty string literal if Table.Engine is already loaded.
func indexesSQL(where, invisible, engine string) string {
	return "SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, COLUMN_NAME, COLLATION = 'D', SUB_PART, INDEX_TYPE, " + invisible + ", " + engine +
		" FROM information_schema.STATISTICS" + where
}

// addIndexColumn needs t.Columns.
func (t *Table) addIndexColumn(row indexRow) {
	if len(t.Indexes) == 0 || t.Indexes[len(t.Indexes)-1].Name != row.Index {
		t.Indexes = append(t.Indexes, Index{Name: row.Index, Usable: true, Hashed: row.Type == "HASH"})
	}
	index := &t.Indexes[len(t.Indexes)-1]

	part := IndexPart{Column: row.Column, Descends: row.Descends, Prefix: row.PrefixLength != ""}
	index.Columns = append(index.Columns, part.Column)

	// t.Columns lacks an implicit ROW END column, an expression, and what the user may not see.
	column := t.Column(part.Column)
	if column == nil && part.Column == "row_end" || column != nil && column.isRowEnd() {
		return
	}
	index.Parts = append(index.Parts, part)

	// MariaDB indexes a hash of values that are too long for a B-tree.
	hashed := index.Hashed && cmp.Or(t.Engine, row.Engine) != "MEMORY"
	if column == nil || column.Nullable || part.Prefix || hashed || row.Invisible {
		index.Usable = false
	} else if strings.Contains(column.Extra, "VIRTUAL GENERATED") {
		index.virtual = true
	}
}

// LoadIndexes loads every index that can find rows by value, unique or not. Key is then
// meaningless.
func (t *Table) LoadIndexes(ctx context.Context, c *server.Session) error {
	where := Where(t.FullName) + " AND INDEX_TYPE IN ('BTREE', 'HASH') ORDER BY INDEX_NAME, SEQ_IN_INDEX"
	return load(ctx, c, readingDefinition+t.FullName, indexesSQL(where, "FALSE", "''"), t.addIndexColumn)
}

func (t *Table) loadUniqueIndexes(ctx context.Context, c *server.Session, sql string) error {
	if err := load(ctx, c, readingDefinition+t.FullName, sql, t.addIndexColumn); err != nil {
		return err
	}

	return t.moveKeyToFront(ctx, c)
}

// moveKeyToFront puts the unique index that substitutes for a missing primary key first.
func (t *Table) moveKeyToFront(ctx context.Context, c *server.Session) error {
	var candidates []string
	for _, index := range t.Indexes {
		if index.canServeAsKey() {
			candidates = append(candidates, index.Name)
		}
	}
	if len(candidates) == 0 || candidates[0] == primaryIndex {
		return nil
	}

	first, err := firstIndexInServerOrder(ctx, c, t.QuotedName, candidates)
	if err != nil {
		return err
	}

	at := slices.IndexFunc(t.Indexes, func(i Index) bool { return i.Name == first })
	t.Indexes[0], t.Indexes[at] = t.Indexes[at], t.Indexes[0]
	return nil
}

// firstIndexInServerOrder returns which of the named indexes comes first in the server's order.
// information_schema does not show that order.
func firstIndexInServerOrder(ctx context.Context, c *server.Session, table string, names []string) (string, error) {
	if len(names) == 1 {
		return names[0], nil
	}

	rows, err := server.Query[struct{ Table, NonUnique, Index string }](ctx, c, "listing the indexes of "+table, "SHOW INDEX FROM "+table)
	if err != nil && !server.HasErrorCode(err, mysql.ER_NO_SUCH_TABLE) {
		return "", err
	}

	for _, row := range rows {
		if slices.Contains(names, row.Index) {
			return row.Index, nil
		}
	}

	return names[0], nil // the table was just dropped
}
