package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Client queries the catalog of the server that a stream reads. All queries for one binlog
// event share a connection, which is then closed. A long-lived connection would miss a later GRANT,
// because a connection keeps the global privileges that its user had when it was opened.
type Client struct {
	Server  server.Pinned
	current *server.Session // nil if not connected
}

func (cl *Client) session(ctx context.Context) (*server.Session, error) {
	if cl.current == nil {
		c, err := cl.Server.Connect(ctx)
		if err != nil {
			return nil, err
		}
		cl.current = c
	}

	return cl.current, nil
}

// Close closes the shared connection. The next query opens a new one.
func (cl *Client) Close() {
	if cl.current != nil {
		cl.current.Close()
		cl.current = nil
	}
}

// Describe returns the columns and the primary key of a table, or nil if the table does not exist.
func (cl *Client) Describe(ctx context.Context, table string) (*rows.TableInfo, error) {
	c, err := cl.session(ctx)
	if err != nil {
		return nil, err
	}

	_, info, err := Describe(ctx, c, table)
	return info, err
}

// Find returns a table or a view with its kind and engine, or nil if the user sees none.
func (cl *Client) Find(ctx context.Context, name string) (*Table, error) {
	c, err := cl.session(ctx)
	if err != nil {
		return nil, err
	}
	return Find(ctx, c, name)
}

// IsView reports whether a name belongs to a view or a sequence. They share the names of tables,
// and some statements, but have no rows to publish.
func (cl *Client) IsView(ctx context.Context, name string) (bool, error) {
	t, err := cl.Find(ctx, name)
	return t != nil && !t.IsBaseTable(), err
}

// EndOfBinlog returns a position that includes every transaction which a query has seen so far.
func (cl *Client) EndOfBinlog(ctx context.Context) (binlog.Position, error) {
	c, err := cl.session(ctx)
	if err != nil {
		return binlog.Position{}, err
	}
	return c.EndOfBinlog(ctx)
}

// LoggedColumns are the columns that the rows of a table have in the binlog now.
type LoggedColumns struct {
	Info   *rows.TableInfo // nil if the user sees no such table
	Hidden int             // how many of the last columns are not in information_schema
	End    binlog.Position // includes every statement whose result Info may show
}

// DescribeLoggedColumns is like Describe, for a binlog that does not name its columns.
func (cl *Client) DescribeLoggedColumns(ctx context.Context, table string) (now LoggedColumns, _ error) {
	c, err := cl.session(ctx)
	if err != nil {
		return now, err
	}

	var t *Table
	if t, now.Info, err = Describe(ctx, c, table); err != nil || t == nil {
		return now, err
	}

	if c.MariaDB {
		if err := addHiddenColumns(ctx, c, table, now.Info); err != nil {
			return now, err
		}
		now.Hidden = len(now.Info.Columns) - len(t.Columns)
	}

	now.End, err = c.EndOfBinlog(ctx)
	return now, err
}

// addHiddenColumns appends the columns that MariaDB writes to the binlog but hides from the
// catalog: the implicit row_start and row_end of a system-versioned table, and a hash column for
// each unique index on values that are too long for a B-tree.
func addHiddenColumns(ctx context.Context, c *server.Session, table string, info *rows.TableInfo) error {
	where := Where(table)
	found, err := server.Query[struct {
		Kind        string
		HashIndexes int
	}](ctx, c, "querying the hidden columns of "+table,
		"SELECT TABLE_TYPE, (SELECT COUNT(DISTINCT INDEX_NAME) FROM information_schema.STATISTICS"+where+
			" AND INDEX_TYPE = 'HASH' AND ENGINE <> 'MEMORY') FROM information_schema.TABLES"+where)
	if err != nil || len(found) == 0 {
		return err
	}

	named := slices.ContainsFunc(info.Columns, func(c rows.ColumnInfo) bool { return c.RowEnd })
	if found[0].Kind == "SYSTEM VERSIONED" && !named {
		for _, name := range []string{"row_start", "row_end"} {
			info.Columns = append(info.Columns, rows.ColumnInfo{Name: name, DataType: "timestamp", Fraction: 6, RowEnd: name == "row_end"})
		}
	}

	for i := range found[0].HashIndexes {
		info.Columns = append(info.Columns, rows.ColumnInfo{Name: fmt.Sprintf("DB_ROW_HASH_%d", i+1), DataType: "bigint", Unsigned: true})
	}

	return nil
}

// describeSQL returns the statements that Describe runs for a table with a primary key. For several
// tables, the second statement fails if one of them has a hash index.
func describeSQL(where string) []string {
	engine := "IF(INDEX_TYPE = 'HASH', (SELECT ENGINE FROM information_schema.TABLES" + where + "), '')"

	return []string{columnsSQL(where), indexesSQL(where+uniqueIndexes, "FALSE", engine)}
}

// findWithUniqueIndexes returns a table with its columns and unique indexes, or nil.
func findWithUniqueIndexes(ctx context.Context, c *server.Session, table string) (*Table, error) {
	t := named(source.SplitName(table))
	sql := describeSQL(Where(table))

	if err := load(ctx, c, readingDefinition+table, sql[0], t.addColumn); err != nil || len(t.Columns) == 0 {
		return nil, err
	}
	return t, t.loadUniqueIndexes(ctx, c, sql[1])
}

// Describe returns a table with its columns and unique indexes, and the same in the form that
// decoding its rows needs. Both are nil if the table does not exist.
func Describe(ctx context.Context, c *server.Session, table string) (*Table, *rows.TableInfo, error) {
	t, err := findWithUniqueIndexes(ctx, c, table)
	if err != nil || t == nil {
		return nil, nil, err
	}

	info := &rows.TableInfo{Substitute: t.HasSubstituteKey()}
	for _, column := range t.Columns {
		described := rows.DescribeColumn(column.Name, column.DataType, column.Type, column.Charset)
		described.Fraction = column.Fraction
		described.RowEnd = column.isRowEnd()
		info.Columns = append(info.Columns, described)
	}

	key := t.Key()
	for _, name := range key {
		info.PrimaryKey = append(info.PrimaryKey, slices.Index(t.ColumnNames(), name))
	}

	// If the user may not see a key's columns, MySQL still lists the key, but MariaDB does not.
	hidden := slices.Contains(info.PrimaryKey, -1)
	if hidden || len(key) == 0 {
		info.PrimaryKey = nil
		info.Partial = t.RequireTableLevelPrivilege(ctx, c)
	}
	if hidden && info.Partial == nil {
		return nil, nil, fmt.Errorf("reading the definition of %s: the primary key names columns that the table does not have: %s", table, strings.Join(key, ", "))
	}

	return t, info, nil
}

// RequireTableLevelPrivilege returns a fault if the user has only column-level privileges on the
// table, in which case the catalog hides the other columns. The server denies SHOW CREATE TABLE to
// exactly these users.
func (t *Table) RequireTableLevelPrivilege(ctx context.Context, c *server.Session) error {
	if server.IsMissingPrivilege(c.Exec(ctx, "reading a table definition", "SHOW CREATE TABLE "+t.QuotedName)) {
		return t.HiddenColumnsFault(c.Server.User)
	}

	return nil
}

// HiddenColumnsFault returns the fault for a table whose required columns are hidden from the user.
func (t *Table) HiddenColumnsFault(user string) *kafkasync.Fault {
	return faults.SQLFix(t.GrantSelectSQL(user), " -- or grant SELECT on each column that the primary key and the rule use").
		ToRetryableFault(fmt.Sprintf("user %s has only column-level privileges on %s, "+
			"which do not include all columns that the primary key and the table rule use", user, t.FullName)).
		WithKind(faultkind.HiddenColumns)
}

// GrantSelectSQL returns the statement that lets a user read the table.
func (t *Table) GrantSelectSQL(user string) string {
	return server.GrantSelectSQL(t.Schema, t.Name, user)
}

// FindEmptyTables returns the tables that have no rows. A table that is locked, or that the user
// may not read, does not count as empty.
func (cl *Client) FindEmptyTables(ctx context.Context, tables []string) (found []string, err error) {
	err = cl.probeTablesForRows(ctx, tables, 1, func(table string, rows int, err error) {
		if err == nil && rows == 0 {
			found = append(found, table)
		}
	})
	return found, err
}

// FirstUnreadableTable returns the first table that the user may not read, or "" if there is none.
func (cl *Client) FirstUnreadableTable(ctx context.Context, tables []string) (found string, err error) {
	err = cl.probeTablesForRows(ctx, tables, 0, func(table string, _ int, err error) {
		if found == "" && server.IsMissingPrivilege(err) {
			found = table
		}
	})
	return found, err
}

// probeTablesForRows reads at most `limit` rows of each table, and passes the row count or the
// server's error to the callback. It skips the remaining tables once QueryTimeout has passed,
// because reading an empty table is slow if millions of rows were deleted from it.
func (cl *Client) probeTablesForRows(ctx context.Context, tables []string, limit int, result func(table string, rows int, err error)) error {
	if len(tables) == 0 {
		return nil
	}

	c, err := cl.Server.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	const operation = "checking whether a table has rows"
	if err := c.Exec(ctx, operation, "SET lock_wait_timeout = 1, "+c.Server.StatementTimeoutSetting(server.QueryTimeout)); err != nil {
		return err
	}

	limited, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	probe := func(table string) []string {
		return []string{fmt.Sprintf("SELECT 1 FROM %s LIMIT %d", server.QuoteTable(source.SplitName(table)), limit)}
	}
	c.Prefetch(limited, tables, probe)

	for _, table := range tables {
		rows, err := c.QueryStrings(limited, operation, probe(table)[0])
		switch {
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			return nil
		case err != nil && !errors.As(err, new(*mysql.MyError)):
			return err
		}
		result(table, len(rows), err)
	}

	return nil
}

// SideEffects says why a statement may have changed tables that it does not name.
type SideEffects struct {
	Why string // "" if it cannot have
	// Grant is the statement that lets the user find out, if only a privilege is missing.
	Grant string
}

// DescribeSideEffects returns the reason why a write to an uncaptured table could also change a
// captured table. If the statement used temporary tables, a table that does not exist is assumed to
// be temporary.
func (cl *Client) DescribeSideEffects(ctx context.Context, selector source.Selector, table string, usesTempTables bool) (SideEffects, error) {
	schema, name := source.SplitName(table)
	if schema == "mysql" { // tables of this schema cannot have triggers
		return SideEffects{}, nil
	}

	c, err := cl.session(ctx)
	if err != nil {
		return SideEffects{}, err
	}

	in := server.QuoteText(schema)
	is := server.QuoteText(name)
	operation := "checking which other tables a change of " + table + " affects"
	rows, err := server.Query[struct {
		Kind                    string
		Triggers, TriggerGrants int
	}](ctx, c, operation, fmt.Sprintf(`SELECT TABLE_TYPE,
		(SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = %[1]s AND EVENT_OBJECT_TABLE = %[2]s),
		(SELECT COUNT(*) FROM information_schema.USER_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER')
		+ (SELECT COUNT(*) FROM information_schema.SCHEMA_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND %[1]s LIKE TABLE_SCHEMA)
		+ (SELECT COUNT(*) FROM information_schema.TABLE_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s)
		FROM information_schema.TABLES`,
		in, is, `CONCAT('''', SUBSTRING_INDEX(CURRENT_USER(), '@', 1), '''@''', SUBSTRING_INDEX(CURRENT_USER(), '@', -1), '''')`)+Where(table))
	if err != nil {
		return SideEffects{}, err
	}

	// Any privilege makes the table visible, so the user need not be able to read it.
	grant := fmt.Sprintf("GRANT TRIGGER ON %s TO %s;", server.QuoteTable(schema, name), c.Server.User)

	switch {
	case len(rows) == 0 && usesTempTables:
		return SideEffects{}, nil
	case len(rows) == 0:
		return SideEffects{Why: "user " + c.Server.User + " cannot access " + table, Grant: grant}, nil
	case rows[0].Kind != "BASE TABLE" && rows[0].Kind != "SYSTEM VERSIONED" && rows[0].Kind != "SEQUENCE":
		return SideEffects{Why: table + " is a " + strings.ToLower(rows[0].Kind)}, nil
	case rows[0].Triggers > 0:
		return SideEffects{Why: table + " has triggers"}, nil
	case rows[0].TriggerGrants == 0:
		return SideEffects{Why: "user " + c.Server.User + " lacks the privilege TRIGGER, which is required to check whether " + table + " has triggers", Grant: grant}, nil
	case c.MariaDB: // MariaDB never logs cascaded changes
		return SideEffects{}, nil
	}

	links, err := server.Query[tableName](ctx, c, operation,
		fmt.Sprintf(`SELECT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
		WHERE UNIQUE_CONSTRAINT_SCHEMA = %s AND REFERENCED_TABLE_NAME = %s AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))`, in, is))
	for _, link := range links {
		if child := link.full(); selector.Captures(child) {
			return SideEffects{Why: "a foreign key cascades changes from " + table + " to " + child}, nil
		}
	}

	return SideEffects{}, err
}
