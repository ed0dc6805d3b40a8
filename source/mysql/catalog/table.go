// Package catalog asks information_schema about tables: their columns, keys and foreign keys. It
// knows only the present, while the binlog may be older.
package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Table is what information_schema says about a table. Each query costs time, so a function that
// returns a Table says which parts it has loaded.
type Table struct {
	Schema, Name string
	FullName     string // as rules and messages refer to the table
	QuotedName   string // for SQL

	Kind        string // BASE TABLE, VIEW, SYSTEM VERSIONED, SEQUENCE
	Engine      string
	Partitioned bool
	Rows        int64 // an estimate; -1 if unknown

	Columns []Column
	Indexes []Index // of unique indexes, the key comes first, if there is one

	// Cascades are the foreign keys through which a parent changes the table's rows. The binlog may
	// lack these changes.
	Cascades []ddl.ForeignKey
	// UnparsedKeys is why the foreign keys are unknown although the server has shown them, or nil.
	UnparsedKeys error
	// ColumnGrantsOnly means that the user has only column-level privileges, and sees neither the
	// other columns nor the foreign keys. It is loaded with Cascades.
	ColumnGrantsOnly bool
}

// Column is a column of a Table. Its fields are in the order of columnsSQL.
type Column struct {
	Name               string
	DataType           string // in lower case: "decimal"
	Type               string // "decimal(10,2) unsigned"
	Charset, Collation string // "" if the type has none
	Nullable           bool
	Extra              string // such as INVISIBLE or VIRTUAL GENERATED
	Expression         string // of a generated column

	Fraction      int // digits of the fractional seconds
	Length, Bytes int // maximum size of a string, in characters and in bytes; 0 for other types
}

// IsBaseTable reports whether t is a base table, rather than a view or a sequence.
func (t *Table) IsBaseTable() bool { return t.Kind == "BASE TABLE" || t.Kind == "SYSTEM VERSIONED" }

// ColumnNames returns the names of the columns that the user can see.
func (t *Table) ColumnNames() []string {
	return slicesx.Map(t.Columns, func(c Column) string { return c.Name })
}

// Column returns the column with a name, or nil.
func (t *Table) Column(name string) *Column {
	return slicesx.Find(t.Columns, func(c Column) bool { return c.Name == name })
}

// UnusedColumnName returns an unused name for an auto-increment column. Column names are
// case-insensitive.
func (t *Table) UnusedColumnName() string {
	name := "id"
	for slices.ContainsFunc(t.Columns, func(c Column) bool { return strings.EqualFold(c.Name, name) }) {
		name = "row_" + name
	}
	return name
}

// Definition returns the column's type, followed by its charset and collation if it has any. The
// cursors of backfills contain a hash of this text.
func (c *Column) Definition() string {
	return strings.TrimSpace(c.Type + " " + c.Charset + " " + c.Collation)
}

// FullType returns the column's type with the attributes that limit its values.
func (c *Column) FullType() ddl.ColumnType {
	t := ddl.ParseColumnType(c.Type)
	t.Charset, t.Collation = c.Charset, c.Collation
	t.NotNull = !c.Nullable
	t.AutoIncrement = strings.Contains(c.Extra, "auto_increment")

	return ddl.ParseColumnType(t.String()) // which spells utf8 as later servers do
}

// IsEnumOrSet reports whether the column's values are labels from its definition.
func (c *Column) IsEnumOrSet() bool { return c.DataType == "enum" || c.DataType == "set" }

// IsBlob reports whether the column is stored like a BLOB. binlog_row_image=NOBLOB omits such
// values, and an index holds only a prefix of them.
func (c *Column) IsBlob() bool {
	return strings.HasSuffix(c.DataType, "blob") || strings.HasSuffix(c.DataType, "text") || c.DataType == "json" || c.DataType == "geometry"
}

// IsCaseInsensitive reports whether the column's collation ignores case.
func (c *Column) IsCaseInsensitive() bool {
	return c.Collation != "" && c.Collation != "binary" && !strings.HasSuffix(c.Collation, "_bin") && !strings.Contains(c.Collation, "_cs")
}

// ComparesBytes reports whether equal values have identical text under the column's collation. Many
// other binary collations ignore trailing spaces, so that 'a' equals 'a '.
func (c *Column) ComparesBytes() bool {
	return strings.HasSuffix(c.Collation, "_0900_bin") || strings.HasSuffix(c.Collation, "_nopad_bin")
}

// TextFormat returns how the column's values are formatted as text, or FormUnknown for types that
// are rare in keys.
func (c *Column) TextFormat() source.TextFormat {
	switch c.DataType {
	case "tinyint", "smallint", "mediumint", "int":
		return source.FormInt
	case "bigint":
		return source.FormBigInt
	case "char": // never has trailing spaces
		if !c.IsCaseInsensitive() {
			return "char"
		}
	case "varchar":
		if c.ComparesBytes() {
			return "varchar"
		}
	case "decimal": // in "decimal(10,2) unsigned", the scale is 2
		if _, rest, ok := strings.Cut(c.Type, ","); ok {
			scale, _, _ := strings.Cut(rest, ")")
			return source.TextFormat("decimal " + scale)
		}
	case "binary", "date", "uuid":
		return source.TextFormat(strings.ToLower(c.Type))
	}

	return source.FormUnknown
}

// isRowEnd reports whether this is the ROW END column of a system-versioned table.
func (c *Column) isRowEnd() bool { return c.Expression == "ROW END" }

// Every query below begins with the schema and the name, so that it serves one table as well as
// all.

type tableName struct{ Schema, Name string }

func (n tableName) full() string { return source.FullName(n.Schema, n.Name) }

type tableRow struct {
	Table        tableName
	Kind, Engine string
	Rows         int64
	Options      string
}

// tablesSQL returns the query for tableRows. The size and the options each make the server do more
// work, so a caller that needs neither passes 0 for them.
func tablesSQL(where, size, options string) string {
	return "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, ENGINE, " + size + ", " + options + " FROM information_schema.TABLES" + where
}

func named(schema, name string) *Table {
	return &Table{Schema: schema, Name: name, FullName: source.FullName(schema, name), QuotedName: server.QuoteTable(schema, name)}
}

func newTable(row tableRow) *Table {
	t := named(row.Table.Schema, row.Table.Name)
	t.Kind = row.Kind
	t.Engine = row.Engine
	t.Rows = row.Rows
	t.Partitioned = strings.Contains(row.Options, "partitioned")

	return t
}

type columnRow struct {
	Table tableName
	Column
}

// columnsSQL returns the query for columnRows.
func columnsSQL(where string) string {
	return `SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME, IS_NULLABLE,
		EXTRA, GENERATION_EXPRESSION, DATETIME_PRECISION, CHARACTER_MAXIMUM_LENGTH, CHARACTER_OCTET_LENGTH
		FROM information_schema.COLUMNS` + where + " ORDER BY ORDINAL_POSITION"
}

func (t *Table) addColumn(row columnRow) {
	row.DataType = strings.ToLower(row.DataType)
	t.Columns = append(t.Columns, row.Column)
}

// load runs a query about the definitions of tables, and adds each row.
func load[R any](ctx context.Context, c *server.Session, operation, sql string, add func(R)) error {
	found, err := server.Query[R](ctx, c, operation, sql)
	for _, row := range found {
		add(row)
	}

	return err
}

// readingDefinition is followed by a table's name in errors.
const readingDefinition = "reading the definition of "

// find runs a tablesSQL query for one table, and loads the table's columns. It returns nil if there
// is no such table.
func find(ctx context.Context, c *server.Session, table, sql string) (*Table, error) {
	found, err := server.Query[tableRow](ctx, c, readingDefinition+table, sql)
	if err != nil || len(found) == 0 {
		return nil, err
	}

	t := newTable(found[0])
	return t, load(ctx, c, readingDefinition+table, columnsSQL(Where(table)), t.addColumn)
}

// Find returns a table or a view with its kind, engine and columns, or nil if the user sees none.
func Find(ctx context.Context, c *server.Session, table string) (*Table, error) {
	return find(ctx, c, table, tablesSQL(Where(table), "0", "0"))
}

// loadSQL returns the statements of Load.
func loadSQL(c *server.Session, where string) []string {
	invisible := "IS_VISIBLE = 'NO'"
	if c.MariaDB {
		invisible = "IGNORED = 'YES'"
	}

	return []string{
		tablesSQL(where+" AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')", "COALESCE(TABLE_ROWS, -1)", "0"),
		columnsSQL(where),
		indexesSQL(where+uniqueIndexes, invisible, "''"),
	}
}

// Load returns a base table with what reading its rows needs: its size, columns and unique indexes.
// It fails if the user sees no such table.
func Load(ctx context.Context, c *server.Session, table string) (*Table, error) {
	sql := loadSQL(c, Where(table))

	t, err := find(ctx, c, table, sql[0])
	if err != nil {
		return nil, err
	}
	if t == nil || len(t.Columns) == 0 {
		schema, name := source.SplitName(table)
		return nil, faults.SQLFix(server.GrantSelectSQL(schema, name, c.Server.User), " -- if the table exists").
			ToRetryableFault(fmt.Sprintf("there is no table %s, or user %s has no privileges on it", table, c.Server.Login))
	}

	return t, t.loadUniqueIndexes(ctx, c, sql[2])
}

// Where returns the WHERE clause that selects a table in information_schema.
// Comparisons there are case-insensitive, but two table names may differ only in case, so the
// clause adds a binary comparison.
func Where(table string) string {
	schema, name := source.SplitName(table)
	return fmt.Sprintf(" WHERE TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s AND CAST(TABLE_SCHEMA AS BINARY) = CAST(%[1]s AS BINARY) AND CAST(TABLE_NAME AS BINARY) = CAST(%[2]s AS BINARY)",
		server.QuoteText(schema), server.QuoteText(name))
}

// InvalidRuleFault returns the fault for a rule in the config file that does not fit its
// table.
func InvalidRuleFault(table string, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: "the rows of " + table + " cannot be read", Err: err, Fix: "correct the rule for " + quote.Name(table)}
	if known, ok := errors.AsType[*kafkasync.Fault](err); ok && known.Fix != "" {
		fault.What += ": " + known.What
		fault.Err = known.Err
		fault.WithFix(known.FixSteps())
	}

	return fault
}
