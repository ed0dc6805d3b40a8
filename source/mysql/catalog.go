package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// catalogClient queries the catalog of the server that a stream reads. All queries for one binlog
// event share a connection, which is then closed. A long-lived connection would miss a later GRANT,
// because a connection keeps the global privileges that its user had when it was opened.
type catalogClient struct {
	server  binlogServer
	current *session // nil if not connected
}

func (q *catalogClient) session(ctx context.Context) (*session, error) {
	if q.current == nil {
		c, err := q.server.connect(ctx)
		if err != nil {
			return nil, err
		}
		q.current = c
	}
	return q.current, nil
}

func (q *catalogClient) close() {
	if q.current != nil {
		q.current.close()
		q.current = nil
	}
}

// describe returns the columns and the primary key of a table, or nil if the table does not exist.
func (q *catalogClient) describe(ctx context.Context, schema, table string) (*rows.TableInfo, error) {
	c, err := q.session(ctx)
	if err != nil {
		return nil, err
	}
	return c.describe(ctx, schema, table)
}

// describeWithBinlogEnd is like describe, but then also queries the end of the binlog. That
// position is nil if the user lacks the privilege to read it.
func (q *catalogClient) describeWithBinlogEnd(ctx context.Context, schema, table string) (*rows.TableInfo, *transactionEnd, error) {
	c, err := q.session(ctx)
	if err != nil {
		return nil, nil, err
	}
	info, err := c.describe(ctx, schema, table)
	if err == nil && info != nil && c.mariaDB() {
		err = c.addHiddenColumns(ctx, schema, table, info)
	}
	if err != nil {
		return nil, nil, err
	}
	if c.mariaDB() { // MariaDB blocks SHOW MASTER STATUS while a commit waits for a replica.
		at, err := c.currentPosition(ctx)
		return info, &transactionEnd{at: at}, err
	}
	file, offset, err := c.binlogEnd(ctx)
	if isMissingPrivilege(err) {
		return info, nil, nil
	}
	return info, &transactionEnd{file: file, offset: offset}, err
}

// addHiddenColumns appends the columns that MariaDB writes to the binlog but hides from the
// catalog: the implicit row_start and row_end of a system-versioned table, and a hash column for
// each unique index on values that are too long for a B-tree.
func (c *session) addHiddenColumns(ctx context.Context, schema, table string, info *rows.TableInfo) error {
	where := catalogWhereClause(schema, table)
	found, err := c.queryStrings(ctx, "querying the hidden columns of "+source.FullName(schema, table), "SELECT TABLE_TYPE, "+
		"(SELECT COUNT(DISTINCT INDEX_NAME) FROM information_schema.STATISTICS"+where+" AND INDEX_TYPE = 'HASH' AND ENGINE <> 'MEMORY') FROM information_schema.TABLES"+where)
	if err != nil || len(found) == 0 {
		return err
	}
	named := slices.ContainsFunc(info.Columns, func(c rows.ColumnInfo) bool { return c.RowEnd })
	if found[0][0] == "SYSTEM VERSIONED" && !named {
		for _, name := range []string{"row_start", "row_end"} {
			info.Columns = append(info.Columns, rows.ColumnInfo{Name: name, DataType: "timestamp", Fraction: 6, RowEnd: name == "row_end"})
		}
	}
	hashes, err := strconv.Atoi(found[0][1])
	for i := range hashes {
		info.Columns = append(info.Columns, rows.ColumnInfo{Name: fmt.Sprintf("DB_ROW_HASH_%d", i+1), DataType: "bigint", Unsigned: true})
	}
	return err
}

// describeSQL returns the statements that describe runs for a table with a primary key.
func describeSQL(schema, table string) []string {
	columns := "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, COALESCE(DATETIME_PRECISION, 0), GENERATION_EXPRESSION = 'ROW END' FROM information_schema.COLUMNS" +
		catalogWhereClause(schema, table) + " ORDER BY ORDINAL_POSITION"
	return []string{columns, uniqueIndexesSQL(schema, table, "FALSE")}
}

func (c *session) describe(ctx context.Context, schema, table string) (*rows.TableInfo, error) {
	operation, sql := fmt.Sprintf("querying the columns of %s.%s", schema, table), describeSQL(schema, table)
	columns, err := c.queryStrings(ctx, operation, sql[0])
	if err != nil || len(columns) == 0 {
		return nil, err
	}
	info, facts := &rows.TableInfo{}, &tableFacts{schema: schema, name: table}
	for _, row := range columns {
		c := rows.DescribeColumn(row[0], strings.ToLower(row[1]), row[2], row[3])
		if c.Fraction, err = strconv.Atoi(row[4]); err != nil {
			return nil, fmt.Errorf("%s: parsing the fractional seconds precision of column %q: %w", operation, c.Name, err)
		}
		c.RowEnd = row[5] == "1"
		info.Columns, facts.columns = append(info.Columns, c), append(facts.columns, columnFacts{name: c.Name, rowEnd: c.RowEnd})
	}
	if err := facts.loadUniqueIndexes(ctx, c, operation, sql[1]); err != nil {
		return nil, err
	}
	var key []string
	key, info.Substitute = facts.keyColumns()
	for _, name := range key {
		info.PrimaryKey = append(info.PrimaryKey, slices.IndexFunc(info.Columns, func(c rows.ColumnInfo) bool { return c.Name == name }))
	}
	// If the user may not see a key's columns, MySQL still lists the key, but MariaDB does not.
	hidden := slices.Contains(info.PrimaryKey, -1)
	if hidden || len(key) == 0 {
		info.PrimaryKey = nil
		if info.Partial = c.requireTableLevelPrivilege(ctx, schema, table); info.Partial == nil && hidden {
			return nil, fmt.Errorf("%s: the primary key names columns that the table does not have: %s", operation, strings.Join(key, ", "))
		}
	}
	return info, nil
}

// requireTableLevelPrivilege returns a fault if the user has only column-level privileges on a
// table, in which case the catalog hides the other columns. The server denies SHOW CREATE TABLE to
// exactly these users.
func (c *session) requireTableLevelPrivilege(ctx context.Context, schema, table string) error {
	if err := c.exec(ctx, "reading a table definition", "SHOW CREATE TABLE "+quoteName(schema)+"."+quoteName(table)); isMissingPrivilege(err) {
		return hiddenColumnsFault(schema, table, c.server.user)
	}
	return nil
}

// findEmptyTables returns the tables that have no rows. A table that is locked, or that the user
// may not read, does not count as empty.
func (q *catalogClient) findEmptyTables(ctx context.Context, tables []string) (found []string, err error) {
	err = q.probeTablesForRows(ctx, tables, 1, func(table string, rows int, err error) {
		if err == nil && rows == 0 {
			found = append(found, table)
		}
	})
	return found, err
}

// firstUnreadableTable returns the first table that the user may not read, or "" if there is none.
func (q *catalogClient) firstUnreadableTable(ctx context.Context, tables []string) (found string, err error) {
	err = q.probeTablesForRows(ctx, tables, 0, func(table string, _ int, err error) {
		if found == "" && isMissingPrivilege(err) {
			found = table
		}
	})
	return found, err
}

// probeTablesForRows reads at most `limit` rows of each table, and passes the row count or the
// server's error to the callback. It skips the remaining tables once queryTimeout has passed,
// because reading an empty table is slow if millions of rows were deleted from it.
func (q *catalogClient) probeTablesForRows(ctx context.Context, tables []string, limit int, result func(table string, rows int, err error)) error {
	if len(tables) == 0 {
		return nil
	}
	c, err := q.server.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	const operation = "checking whether a table has rows"
	if err := c.exec(ctx, operation, "SET lock_wait_timeout = 1"); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	probe := func(schema, name string) []string {
		return []string{fmt.Sprintf("SELECT 1 FROM %s.%s LIMIT %d", quoteName(schema), quoteName(name), limit)}
	}
	c.prefetch(limited, tables, probe)
	for _, table := range tables {
		rows, err := c.queryStrings(limited, operation, probe(source.SplitName(table))[0])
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

// describeSideEffects returns the reason why a write to an uncaptured table could also change a
// captured table. It returns "" if that is impossible. If the statement used temporary tables, a
// table that does not exist is assumed to be temporary.
func (q *catalogClient) describeSideEffects(ctx context.Context, selector source.Selector, table string, usesTempTables bool) (why string, err error) {
	schema, name := source.SplitName(table)
	if schema == "mysql" { // tables of this schema cannot have triggers
		return "", nil
	}
	c, err := q.session(ctx)
	if err != nil {
		return "", err
	}
	in, is := quoteStringLiteral(schema), quoteStringLiteral(name)
	operation := "checking which other tables a change of " + table + " affects"
	rows, err := c.queryStrings(ctx, operation, fmt.Sprintf(`SELECT TABLE_TYPE,
		(SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = %[1]s AND EVENT_OBJECT_TABLE = %[2]s),
		(SELECT COUNT(*) FROM information_schema.USER_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER')
		+ (SELECT COUNT(*) FROM information_schema.SCHEMA_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND %[1]s LIKE TABLE_SCHEMA)
		+ (SELECT COUNT(*) FROM information_schema.TABLE_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s)
		FROM information_schema.TABLES`,
		in, is, `CONCAT('''', SUBSTRING_INDEX(CURRENT_USER(), '@', 1), '''@''', SUBSTRING_INDEX(CURRENT_USER(), '@', -1), '''')`)+catalogWhereClause(schema, name))
	if err != nil {
		return "", err
	}
	switch {
	case len(rows) == 0 && usesTempTables:
		return "", nil
	case len(rows) == 0:
		return "user " + c.server.user + " cannot access " + table, nil
	case rows[0][0] != "BASE TABLE" && rows[0][0] != "SYSTEM VERSIONED" && rows[0][0] != "SEQUENCE":
		return table + " is a " + strings.ToLower(rows[0][0]), nil
	case rows[0][1] != "0":
		return table + " has triggers", nil
	case rows[0][2] == "0":
		return "user " + c.server.user + " lacks the privilege TRIGGER, which is required to check whether " + table + " has triggers", nil
	case c.mariaDB(): // MariaDB never logs cascaded changes
		return "", nil
	}
	links, err := c.queryStrings(ctx, operation, fmt.Sprintf(`SELECT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
		WHERE UNIQUE_CONSTRAINT_SCHEMA = %s AND REFERENCED_TABLE_NAME = %s AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))`, in, is))
	for _, link := range links {
		if child := source.FullName(link[0], link[1]); selector.Captures(child) {
			return "a foreign key cascades changes from " + table + " to " + child, nil
		}
	}
	return "", err
}

// catalogWhereClause returns the WHERE clause that selects a table in information_schema.
// Comparisons there are case-insensitive, but two table names may differ only in case, so the
// clause adds a binary comparison.
func catalogWhereClause(schema, table string) string {
	return fmt.Sprintf(" WHERE TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s AND CAST(TABLE_SCHEMA AS BINARY) = CAST(%[1]s AS BINARY) AND CAST(TABLE_NAME AS BINARY) = CAST(%[2]s AS BINARY)",
		quoteStringLiteral(schema), quoteStringLiteral(table))
}

// SystemSchemas returns the server's system databases. A rule captures their tables only if it
// names the database explicitly.
func SystemSchemas() []string {
	return []string{"mysql", "information_schema", "performance_schema", "sys"}
}

// listCapturedTables lists the existing tables that a rule captures.
func listCapturedTables(ctx context.Context, c *session, selector source.Selector) ([]string, error) {
	rows, err := c.queryStrings(ctx, "listing the tables",
		"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 1, 2")
	if err != nil {
		return nil, err
	}
	names := make([]string, 0, len(rows))
	for _, row := range rows {
		if name := source.FullName(row[0], row[1]); selector.Captures(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// quoteStringLiteral quotes a string literal so that it means the same under every sql_mode.
func quoteStringLiteral(text string) string {
	if strings.ContainsAny(text, `'"\`) || !utf8.ValidString(text) {
		return fmt.Sprintf("CONVERT(0x%x USING utf8mb4)", text)
	}
	// Prefer a plain literal, which lets an information_schema query open only the named table
	// instead of all tables.
	return "'" + text + "'"
}

// quoteForDisplay quotes a string for SQL that is shown to an operator.
func quoteForDisplay(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// quoteName quotes an identifier.
func quoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// Describe implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	c, err := s.dialer.connect(ctx)
	if err != nil {
		return nil, s.dialer.withPipelineName(err)
	}
	defer c.close()
	typesSQL := func(schema, table string) string {
		return "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(COLLATION_NAME, '') FROM information_schema.COLUMNS" + catalogWhereClause(schema, table)
	}
	c.prefetch(ctx, names, func(schema, table string) []string {
		return append(describeSQL(schema, table), typesSQL(schema, table))
	})
	described := map[string]source.Description{}
	for _, name := range names {
		schema, table := source.SplitName(name)
		info, err := c.describe(ctx, schema, table)
		if err != nil {
			return nil, s.dialer.withPipelineName(err)
		}
		if info == nil {
			continue
		}
		columns, err := c.queryStrings(ctx, "querying the column types of "+name, typesSQL(schema, table))
		if err != nil {
			return nil, s.dialer.withPipelineName(err)
		}
		forms, types := map[string]source.TextFormat{}, map[string]source.Type{}
		for _, row := range columns {
			types[row[0]] = rows.TypeFromCatalog(strings.ToLower(row[1]), row[2])
			forms[row[0]] = textFormatOfColumnType(strings.ToLower(row[1]), strings.ToLower(row[2]), row[3])
		}
		described[name] = source.Description{Definition: info.Definition(), Forms: forms, Types: types}
	}
	return described, nil
}

// textFormatOfColumnType returns how a column's values are formatted as text, or FormUnknown for
// types that are rare in keys.
func textFormatOfColumnType(dataType, columnType, collation string) source.TextFormat {
	switch dataType {
	case "tinyint", "smallint", "mediumint", "int":
		return source.FormInt
	case "bigint":
		return source.FormBigInt
	case "char":
		if !isCaseInsensitive(collation) {
			return "char"
		}
	case "varchar":
		// Under these two kinds of collation, equal values have identical text. Many others ignore
		// trailing spaces, so that 'a' equals 'a '. (CHAR values never have trailing spaces.)
		if strings.HasSuffix(collation, "_0900_bin") || strings.HasSuffix(collation, "_nopad_bin") {
			return "varchar"
		}
	case "decimal": // in "decimal(10,2) unsigned", the scale is 2
		if _, rest, ok := strings.Cut(columnType, ","); ok {
			scale, _, _ := strings.Cut(rest, ")")
			return source.TextFormat("decimal " + scale)
		}
	case "binary", "date", "uuid":
		return source.TextFormat(columnType)
	}
	return source.FormUnknown
}
