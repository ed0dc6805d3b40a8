package catalog

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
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
		t.Indexes = append(t.Indexes, Index{Name: row.Index, Usable: true})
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
	hashed := row.Type == "HASH" && cmp.Or(t.Engine, row.Engine) != "MEMORY"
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

// ForeignKey is a foreign key through which a parent changes the rows of a table. The binlog may
// lack these changes.
type ForeignKey struct {
	Name          string
	Columns       []string
	Parent        []string // the table, preceded by its database if that is another one
	ParentColumns []string
	Actions       []string // such as ON DELETE CASCADE
}

var (
	// foreignKeyLine matches a foreign key as SHOW CREATE TABLE prints it: its name, its columns,
	// the parent, the parent's columns and the actions.
	foreignKeyLine = regexp.MustCompile(`(?m)^  CONSTRAINT (.*) FOREIGN KEY \((.*)\) REFERENCES (.+) \(([^()]*)\)(.*)$`)
	// foreignKeyAction matches the actions that change rows.
	foreignKeyAction = regexp.MustCompile(`ON (DELETE|UPDATE) (CASCADE|SET NULL|SET DEFAULT)`)
)

// LoadCascades reads SHOW CREATE TABLE, because information_schema shows a foreign key only to a
// user who may change the table.
func (t *Table) LoadCascades(ctx context.Context, c *server.Session) error {
	shown, err := server.QueryRow[struct{ Table, SQL string }](ctx, c, "reading the foreign keys of "+t.FullName,
		"SHOW CREATE TABLE "+t.QuotedName)
	if server.IsMissingPrivilege(err) {
		t.ColumnGrantsOnly = true
		return nil
	}
	if err != nil {
		return err
	}

	for _, match := range foreignKeyLine.FindAllStringSubmatch(shown.SQL, -1) {
		if actions := foreignKeyAction.FindAllString(match[5], -1); len(actions) > 0 {
			t.Cascades = append(t.Cascades, ForeignKey{
				Name:          strings.Join(parseIdentifiers(match[1]), ""),
				Columns:       parseIdentifiers(match[2]),
				Parent:        parseIdentifiers(match[3]),
				ParentColumns: parseIdentifiers(match[4]),
				Actions:       actions,
			})
		}
	}

	return nil
}

// parseIdentifiers returns the unquoted identifiers in a fragment of SHOW CREATE TABLE, such as a
// list of columns. A qualified name yields its database and its table separately.
func parseIdentifiers(list string) (names []string) {
	// After a lexer error, no names are returned. That is safe: a cascading foreign key with
	// unknown columns is assumed to be able to change any document.
	tokens, _ := sqltree.Lex(list, sqltree.Syntax{MySQL: true, ANSIQuotes: true})
	for _, t := range tokens {
		names = append(names, t.Path...)
	}

	return names
}
