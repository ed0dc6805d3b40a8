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

// lookup connects to the server that a stream reads.
type lookup struct {
	source *Source
	server server
}

// questions reads the catalog of the server that a stream reads. One connection answers all questions that an event of the log raises.
// It is not kept for longer, because a connection keeps the global privileges that its user had when it was opened.
type questions struct {
	lookup
	open *session // nil: none
}

func (q *questions) session(ctx context.Context) (*session, error) {
	if q.open == nil {
		c, err := q.connect(ctx)
		if err != nil {
			return nil, err
		}
		q.open = c
	}
	return q.open, nil
}

// done closes the connection.
func (q *questions) done() {
	if q.open != nil {
		q.open.close()
		q.open = nil
	}
}

// connect connects to the server whose log is read. It fails if its address now leads to another server.
func (l lookup) connect(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	c, err := l.source.connectTo(ctx, l.server.host)
	if err != nil {
		return nil, err
	}
	if c.server.identity != l.server.identity {
		c.close()
		return nil, fmt.Errorf("the address %s now points to a different server", l.server.host)
	}
	return c, nil
}

// describe returns the columns and the primary key of a table; nil if it does not exist.
func (q *questions) describe(ctx context.Context, schema, table string) (*rows.TableInfo, error) {
	c, err := q.session(ctx)
	if err != nil {
		return nil, err
	}
	return c.describe(ctx, schema, table)
}

// describeAsOf is describe, and also returns where the log ended after that; nil if our user may not ask.
func (q *questions) describeAsOf(ctx context.Context, schema, table string) (*rows.TableInfo, *end, error) {
	c, err := q.session(ctx)
	if err != nil {
		return nil, nil, err
	}
	info, err := c.describe(ctx, schema, table)
	if err == nil && info != nil && q.source.mariaDB() {
		err = c.addHidden(ctx, schema, table, info)
	}
	if err != nil {
		return nil, nil, err
	}
	if q.source.mariaDB() { // it answers SHOW MASTER STATUS only when no commit waits for a replica
		at, err := c.end(ctx, true)
		return info, &end{at: at}, err
	}
	file, offset, err := c.logEnd(ctx, false)
	if denied(err) {
		return info, nil, nil
	}
	return info, &end{file: file, offset: offset}, err
}

// addHidden adds the columns that a MariaDB shows only in its log, where they follow the others: the times of a
// system-versioned table that does not name them, and a hash for each unique index of texts that are too long for it.
func (c *session) addHidden(ctx context.Context, schema, table string, info *rows.TableInfo) error {
	where := inCatalog(schema, table)
	found, err := c.askTexts(ctx, "querying the hidden columns of "+source.FullName(schema, table), "SELECT TABLE_TYPE, "+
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

func (c *session) describe(ctx context.Context, schema, table string) (*rows.TableInfo, error) {
	where := inCatalog(schema, table)
	doing := fmt.Sprintf("querying the columns of %s.%s", schema, table)
	columns, err := c.askTexts(ctx, doing,
		"SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, COALESCE(DATETIME_PRECISION, 0), GENERATION_EXPRESSION = 'ROW END' FROM information_schema.COLUMNS"+where+" ORDER BY ORDINAL_POSITION")
	if err != nil || len(columns) == 0 {
		return nil, err
	}
	info, facts := &rows.TableInfo{}, &tableFacts{schema: schema, name: table}
	for _, row := range columns {
		c := rows.DescribeColumn(row[0], strings.ToLower(row[1]), row[2], row[3])
		if c.Fraction, err = strconv.Atoi(row[4]); err != nil {
			return nil, fmt.Errorf("%s: parsing the fractional seconds precision of column %q: %w", doing, c.Name, err)
		}
		c.RowEnd = row[5] == "1"
		info.Columns, facts.columns = append(info.Columns, c), append(facts.columns, columnFacts{name: c.Name, rowEnd: c.RowEnd})
	}
	if err := facts.readIndexes(ctx, c, doing, "FALSE"); err != nil {
		return nil, err
	}
	var key []string
	key, info.Substitute = facts.key()
	for _, name := range key {
		info.PrimaryKey = append(info.PrimaryKey, slices.IndexFunc(info.Columns, func(c rows.ColumnInfo) bool { return c.Name == name }))
	}
	hidden := slices.Contains(info.PrimaryKey, -1) // a MySQL names a key whose columns it does not show, a MariaDB shows neither
	if hidden || len(key) == 0 {
		info.PrimaryKey = nil
		if info.Partial = c.requireColumns(ctx, schema, table); info.Partial == nil && hidden {
			return nil, fmt.Errorf("%s: the primary key names columns that the table does not have: %s", doing, strings.Join(key, ", "))
		}
	}
	return info, nil
}

// requireColumns returns a fault if our user has privileges only on columns of a table, so that the catalog hides the others. The server
// refuses to show the definition to exactly such a user.
func (c *session) requireColumns(ctx context.Context, schema, table string) error {
	if _, err := ask(ctx, c.conn, "reading a table definition", "SHOW CREATE TABLE "+quoteName(schema)+"."+quoteName(table)); denied(err) {
		return columnsFault(schema, table, c.server.user)
	}
	return nil
}

// empty returns the tables that hold no row. A table that our user may not read, or that is locked, does not count as
// empty.
func (l lookup) empty(ctx context.Context, tables []string) (found []string, err error) {
	err = l.tryRows(ctx, tables, 1, func(table string, rows int, err error) {
		if err == nil && rows == 0 {
			found = append(found, table)
		}
	})
	return found, err
}

// refused returns the first table that our user may not read; "" if there is none.
func (l lookup) refused(ctx context.Context, tables []string) (found string, err error) {
	err = l.tryRows(ctx, tables, 0, func(table string, _ int, err error) {
		if found == "" && denied(err) {
			found = table
		}
	})
	return found, err
}

// tryRows reads up to limit rows of each table, and passes on how many there are, or the server's error. It leaves out the rest if that takes
// long: after millions of rows were deleted, the server needs long to see that none is left.
func (l lookup) tryRows(ctx context.Context, tables []string, limit int, result func(table string, rows int, err error)) error {
	if len(tables) == 0 {
		return nil
	}
	c, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	const doing = "checking whether a table has rows"
	if _, err := ask(ctx, c.conn, doing, "SET lock_wait_timeout = 1"); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for _, table := range tables {
		schema, name := source.SplitName(table)
		rows, err := c.askTexts(limited, doing, fmt.Sprintf("SELECT 1 FROM %s.%s LIMIT %d", quoteName(schema), quoteName(name), limit))
		switch {
		case limited.Err() != nil && ctx.Err() == nil:
			return nil
		case err != nil && !errors.As(err, new(*mysql.MyError)):
			return err
		}
		result(table, len(rows), err)
	}
	return nil
}

// sideEffect returns why a change of a table that no rule captures may also change a captured table; "" if it cannot.
// If the statement used temporary tables, a table that does not exist counts as one of them.
func (q *questions) sideEffect(ctx context.Context, table string, temporary bool) (why string, err error) {
	schema, name := source.SplitName(table)
	if schema == "mysql" { // its tables cannot have triggers
		return "", nil
	}
	c, err := q.session(ctx)
	if err != nil {
		return "", err
	}
	in, is := quoteText(schema), quoteText(name)
	doing := "checking which other tables a change of " + table + " affects"
	rows, err := c.askTexts(ctx, doing, fmt.Sprintf(`SELECT TABLE_TYPE,
		(SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = %[1]s AND EVENT_OBJECT_TABLE = %[2]s),
		(SELECT COUNT(*) FROM information_schema.USER_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER')
		+ (SELECT COUNT(*) FROM information_schema.SCHEMA_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND %[1]s LIKE TABLE_SCHEMA)
		+ (SELECT COUNT(*) FROM information_schema.TABLE_PRIVILEGES WHERE GRANTEE = %[3]s AND PRIVILEGE_TYPE = 'TRIGGER' AND TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s)
		FROM information_schema.TABLES`,
		in, is, `CONCAT('''', SUBSTRING_INDEX(CURRENT_USER(), '@', 1), '''@''', SUBSTRING_INDEX(CURRENT_USER(), '@', -1), '''')`)+inCatalog(schema, name))
	if err != nil {
		return "", err
	}
	switch {
	case len(rows) == 0 && temporary:
		return "", nil
	case len(rows) == 0:
		return "user " + q.server.user + " cannot access " + table, nil
	case rows[0][0] != "BASE TABLE" && rows[0][0] != "SYSTEM VERSIONED" && rows[0][0] != "SEQUENCE":
		return table + " is a " + strings.ToLower(rows[0][0]), nil
	case rows[0][1] != "0":
		return table + " has triggers", nil
	case rows[0][2] == "0":
		return "user " + q.server.user + " lacks the privilege TRIGGER, which is required to check whether " + table + " has triggers", nil
	case q.source.mariaDB(): // never logs the changes that foreign keys make
		return "", nil
	}
	links, err := c.askTexts(ctx, doing, fmt.Sprintf(`SELECT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
		WHERE UNIQUE_CONSTRAINT_SCHEMA = %s AND REFERENCED_TABLE_NAME = %s AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))`, in, is))
	for _, link := range links {
		if child := source.FullName(link[0], link[1]); q.source.selector.Captures(child) {
			return "a foreign key cascades changes from " + table + " to " + child, nil
		}
	}
	return "", err
}

// inCatalog returns the WHERE clause that finds a table in information_schema. Comparisons there ignore upper and lower
// case, but the names of two tables may differ only in that, so the clause compares them as binary, too.
func inCatalog(schema, table string) string {
	return fmt.Sprintf(" WHERE TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s AND CAST(TABLE_SCHEMA AS BINARY) = CAST(%[1]s AS BINARY) AND CAST(TABLE_NAME AS BINARY) = CAST(%[2]s AS BINARY)",
		quoteText(schema), quoteText(table))
}

// SystemSchemas returns the servers' own databases. A rule captures their tables only if it names the database.
func SystemSchemas() []string {
	return []string{"mysql", "information_schema", "performance_schema", "sys"}
}

// captured lists the existing tables that a rule captures.
func (s *Source) captured(ctx context.Context, c *session) ([]string, error) {
	rows, err := c.askTexts(ctx, "listing the tables",
		"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 1, 2")
	if err != nil {
		return nil, err
	}
	names := make([]string, 0, len(rows))
	for _, row := range rows {
		if name := source.FullName(row[0], row[1]); s.selector.Captures(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// quoteText quotes a string literal so that every sql_mode reads it alike.
func quoteText(text string) string {
	if strings.ContainsAny(text, `'"\`) || !utf8.ValidString(text) {
		return fmt.Sprintf("CONVERT(0x%x USING utf8mb4)", text)
	}
	return "'" + text + "'" // information_schema opens a single table only for a plain literal
}

// quoteSQL quotes a name or a text for a person to type.
func quoteSQL(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// quoteName quotes an identifier.
func quoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// Describe implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, s.explain(err)
	}
	defer c.close()
	described := map[string]source.Description{}
	for _, name := range names {
		schema, table := source.SplitName(name)
		info, err := c.describe(ctx, schema, table)
		if err != nil {
			return nil, s.explain(err)
		}
		if info == nil {
			continue
		}
		columns, err := c.askTexts(ctx, "querying the column types of "+name,
			"SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(COLLATION_NAME, '') FROM information_schema.COLUMNS"+inCatalog(schema, table))
		if err != nil {
			return nil, s.explain(err)
		}
		forms, types := map[string]source.Form{}, map[string]source.Type{}
		for _, row := range columns {
			types[row[0]] = rows.TypeNamed(strings.ToLower(row[1]), row[2])
			forms[row[0]] = formOf(strings.ToLower(row[1]), strings.ToLower(row[2]), row[3])
		}
		described[name] = source.Description{Definition: info.Definition(), Forms: forms, Types: types}
	}
	return described, nil
}

// formOf returns how the values of a column are printed. Of types that are rare in keys it returns FormUnknown.
func formOf(dataType, columnType, collation string) source.Form {
	switch dataType {
	case "tinyint", "smallint", "mediumint", "int":
		return source.FormInt
	case "bigint":
		return source.FormBigInt
	case "char":
		if !folds(collation) {
			return "char"
		}
	case "varchar":
		// Other collations treat texts as equal that differ in the blanks at their end. A CHAR has none.
		if strings.HasSuffix(collation, "_0900_bin") || strings.HasSuffix(collation, "_nopad_bin") {
			return "varchar"
		}
	case "decimal": // "decimal(10,2) unsigned": the values have two decimals
		if _, rest, ok := strings.Cut(columnType, ","); ok {
			scale, _, _ := strings.Cut(rest, ")")
			return source.Form("decimal " + scale)
		}
	case "binary", "date", "uuid":
		return source.Form(columnType)
	}
	return source.FormUnknown
}
