package mysql

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// traceCatalog implements trace.Catalog.
type traceCatalog struct {
	session *session
	mariaDB bool
	schema  string // default schema for unqualified table names
	dialect trace.Dialect

	imageFix         faults.Fix // enables full row images; zero if they are enabled
	unloggedCascades bool
}

func newTraceCatalog(ctx context.Context, conn *documentConn, schema string) (*traceCatalog, error) {
	c := &traceCatalog{session: conn.session, mariaDB: conn.session.mariaDB(), schema: schema}
	server, err := c.session.inspect(ctx)
	if err != nil {
		return nil, err
	}
	if !server.variableIs("binlog_row_image", "FULL", "FULL_NODUP") {
		c.imageFix = server.adviceToSetVariables("", "binlog_row_image = 'FULL'")
	}
	c.unloggedCascades = c.mariaDB || !server.versionAtLeast(cascadesLoggedMajor, cascadesLoggedMinor) || server.isEnabled("innodb_native_foreign_keys")
	rows, err := c.session.queryStrings(ctx, tracing, "SELECT @@session.sql_mode, @@lower_case_table_names")
	if err != nil {
		return nil, err
	}
	modes := strings.Split(rows[0][0], ",")
	c.dialect.Syntax = sqltree.Syntax{MySQL: true, ANSIQuotes: slices.Contains(modes, "ANSI_QUOTES"), PipesAsConcat: slices.Contains(modes, "PIPES_AS_CONCAT")}
	c.dialect.FoldAliases = rows[0][1] != "0"
	return c, nil
}

// Relation implements trace.Catalog.
func (c *traceCatalog) Relation(ctx context.Context, path []string) (*trace.Relation, error) {
	path = append([]string{c.schema}, path...)
	schema, name := path[len(path)-2], path[len(path)-1]
	if c.dialect.FoldAliases {
		schema, name = strings.ToLower(schema), strings.ToLower(name)
	}
	where := catalogWhereClause(schema, name)
	tables, err := c.session.queryStrings(ctx, tracing, "SELECT TABLE_TYPE, ENGINE FROM information_schema.TABLES"+where)
	if err != nil || len(tables) == 0 {
		return nil, err
	}
	r := &trace.Relation{Name: source.FullName(schema, name), SQL: quoteName(schema) + "." + quoteName(name), Schema: schema}
	if r.Columns, err = c.loadColumns(ctx, where); err != nil {
		return nil, err
	}
	switch kind, engine := tables[0][0], strings.ToUpper(tables[0][1]); {
	case slices.Contains(SystemSchemas(), schema):
		r.Unlogged = "a system table"
	case kind == "VIEW":
		err := c.loadViewDefinition(ctx, r, where)
		if r.View == "" {
			r.Unlogged = fmt.Sprintf("a view whose definition is hidden (to show it: GRANT SHOW VIEW ON %s TO %s)", r.SQL, c.session.server.user)
		}
		return r, err
	case slices.Contains([]string{"FEDERATED", "CONNECT", "SPIDER", "MRG_MYISAM"}, engine):
		r.Unlogged = "a table with the storage engine " + tables[0][1]
	}
	r.WholeRow, r.IdentityFix, r.IdentitySQL = c.imageFix.Text == "", c.imageFix.Text, c.imageFix.SQL
	if err := c.addIndexes(ctx, r, where); err != nil {
		return nil, err
	}
	return r, c.loadCascadingForeignKeys(ctx, r, schema)
}

// shownName matches an identifier as SHOW CREATE VIEW prints it.
const shownName = "(?:`(?:[^`]|``)*`" + `|"(?:[^"]|"")*"|[^\s.,()"]+)`

// shownView matches the output of SHOW CREATE VIEW, and captures the query.
var shownView = regexp.MustCompile(`(?s)^CREATE .*? VIEW ` + shownName + `(?:\.` + shownName + `)?(?: \((?:` + shownName + `[, ]*)+\))?` +
	` AS (.*?)(?: WITH (?:CASCADED|LOCAL) CHECK OPTION)?$`)

// loadViewDefinition reads the query of a view into r, unless the user may not see it.
//
// information_schema converts string literals to utf8mb3, which turns an emoji into "?", and drops
// introducers such as _binary. So a view with string literals is read again with SHOW CREATE VIEW,
// which keeps both. Its table names are unambiguous too: it omits only the session's default
// database.
func (c *traceCatalog) loadViewDefinition(ctx context.Context, r *trace.Relation, where string) error {
	rows, err := c.session.queryStrings(ctx, tracing, "SELECT VIEW_DEFINITION FROM information_schema.VIEWS"+where)
	if err != nil || len(rows) == 0 {
		return err
	}
	r.View, r.Definition = rows[0][0], rows[0][0]
	if !strings.Contains(r.View, "'") {
		return nil
	}
	rows, err = c.session.queryStrings(ctx, tracing, "SHOW CREATE VIEW "+r.SQL)
	// The server may refuse SHOW CREATE VIEW, for example because of a missing privilege.
	refused := errors.Is(classifyLookupError(err), source.ErrLookupFailed)
	if err != nil && !refused {
		return err
	}
	var match []string
	if len(rows) > 0 && utf8.ValidString(rows[0][1]) {
		match = shownView.FindStringSubmatch(rows[0][1])
	}
	switch {
	case match != nil:
		if r.View = match[1]; strings.Count(r.View, "?") != strings.Count(r.Definition, "?") {
			r.Definition = r.View // so that the fingerprint tells one emoji from another
		}
	case strings.ContainsFunc(r.View, func(c rune) bool { return c == '?' || c >= utf8.RuneSelf }):
		r.View = ""
	}
	return nil
}

func (c *traceCatalog) loadColumns(ctx context.Context, where string) ([]trace.Column, error) {
	rows, err := c.session.queryStrings(ctx, tracing, "SELECT COLUMN_NAME, LOWER(DATA_TYPE), COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME, "+
		"CHARACTER_MAXIMUM_LENGTH, IS_NULLABLE, EXTRA, GENERATION_EXPRESSION FROM information_schema.COLUMNS"+where+" ORDER BY ORDINAL_POSITION")
	columns := make([]trace.Column, len(rows))
	for i, row := range rows {
		length, _ := strconv.Atoi(row[5]) // NULL unless it is a string
		column := describeColumnForTracing(row[1], row[2], row[3], row[4], length)
		column.Name, column.NotNull, column.Hidden = row[0], row[6] == "NO", strings.Contains(row[7], "INVISIBLE")
		column.Definition, column.Computed = row[2]+" "+row[8], row[8]
		if !c.mariaDB { // MySQL escapes the expression like a string
			column.Computed = strings.NewReplacer(`\\`, `\`, `\'`, `'`).Replace(row[8])
		}
		column.ZeroIsNull = column.NotNull && (row[1] == "date" || row[1] == "datetime")
		// MySQL ignores ZEROFILL in the columns of JSON_TABLE.
		column.LosesPadding = !c.mariaDB && strings.HasSuffix(row[2], "zerofill")
		columns[i] = column
	}
	return columns, err
}

// describeColumnForTracing describes a column for the analysis of a query's dependencies: how its
// values compare, and with which SQL type they are passed to the query that finds the affected
// documents.
func describeColumnForTracing(dataType, columnType, charset, collation string, length int) trace.Column {
	c := trace.Column{Family: dataType, Type: columnType}
	const longestInRow = 4000  // JSON_TABLE is subject to the row size limit
	const longestIndexed = 255 // three such columns fit into an InnoDB index key
	switch dataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		c.Family, c.Exact = "integer", !strings.Contains(columnType, "zerofill")
		c.Bits = map[string]int{"tinyint": 7, "smallint": 15, "mediumint": 23, "int": 31, "bigint": 63}[dataType]
		if strings.Contains(columnType, "unsigned") {
			c.Bits++
		}
	case "decimal", "date", "time", "datetime", "timestamp":
		// MariaDB marks its old temporal formats with a comment.
		c.Type, _, _ = strings.Cut(columnType, " /*")
		c.Family, c.Exact = c.Type, true
	case "float", "double", "year":
	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext", "enum", "set":
		c.Enum = dataType == "enum" || dataType == "set"
		c.Prefix = !c.Enum && (strings.HasSuffix(dataType, "text") || length > longestIndexed)
		if c.Type = fmt.Sprintf("varchar(%d)", max(length, 1)); length > longestInRow {
			c.Type = "longtext"
		}
		c.Type += " CHARACTER SET " + charset + " COLLATE " + collation
		c.Family, c.Textual, c.Charset, c.Collation = "text "+collation, true, charset, collation
		c.Exact = !c.Enum && (strings.HasSuffix(collation, "_0900_bin") || strings.HasSuffix(collation, "_nopad_bin"))
		if c.Enum {
			c.Family += " " + columnType
		}
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob":
		if c.Type = fmt.Sprintf("%svarchar(%d)", passedHex, max(2*length, 1)); length > longestInRow {
			c.Type = passedHex + "longtext"
		}
		c.Family, c.Exact, c.Textual, c.Prefix = "binary", true, true, strings.HasSuffix(dataType, "blob") || length > longestIndexed
	case "json", "uuid", "inet4", "inet6":
		c.Type, c.Exact = passedCast+dataType, dataType != "json"
	default: // BIT, geometry and VECTOR values from the binlog cannot be passed back to SQL
		c.Type, c.Textual = "", true
	}
	return c
}

func (c *traceCatalog) addIndexes(ctx context.Context, r *trace.Relation, where string) error {
	rows, err := c.session.queryStrings(ctx, tracing, "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS"+where+
		" AND INDEX_TYPE IN ('BTREE', 'HASH') ORDER BY INDEX_NAME, SEQ_IN_INDEX")
	for i, row := range rows {
		if i == 0 || rows[i-1][0] != row[0] {
			r.Indexes = append(r.Indexes, nil)
		}
		last := &r.Indexes[len(r.Indexes)-1]
		if *last = append(*last, row[1]); row[0] == primaryIndex {
			r.Identity = *last
		}
	}
	return err
}

// cascadeLine matches a foreign key as SHOW CREATE TABLE prints it: its columns, the parent, the
// parent's columns and the actions.
var cascadeLine = regexp.MustCompile(`(?m)^  CONSTRAINT .* FOREIGN KEY \((.*)\) REFERENCES (.+) \(([^()]*)\)(.*)$`)

// loadCascadingForeignKeys fills r.Cascades from SHOW CREATE TABLE, because information_schema
// shows a foreign key only to a user who may change the table.
func (c *traceCatalog) loadCascadingForeignKeys(ctx context.Context, r *trace.Relation, schema string) error {
	if !c.unloggedCascades || r.Unlogged != "" {
		return nil
	}
	rows, err := c.session.queryStrings(ctx, tracing, "SHOW CREATE TABLE "+r.SQL)
	if isMissingPrivilege(err) { // the user has privileges only on columns
		r.Cascades = []trace.Cascade{{Parent: "an unknown table", Deletes: true}}
		return nil
	} else if err != nil {
		return err
	}
	for _, match := range cascadeLine.FindAllStringSubmatch(rows[0][1], -1) {
		if foreignKeyAction.MatchString(match[4]) {
			parent := append([]string{schema}, c.parseIdentifiers(match[2])...)
			r.Cascades = append(r.Cascades, trace.Cascade{
				Columns: c.parseIdentifiers(match[1]), ParentColumns: c.parseIdentifiers(match[3]),
				Parent:  source.FullName(parent[max(len(parent)-2, 0)], parent[len(parent)-1]),
				Deletes: strings.Contains(match[4], "ON DELETE CASCADE"),
			})
		}
	}
	return nil
}

// parseIdentifiers returns the unquoted identifiers in a fragment of SHOW CREATE TABLE, such as a
// list of columns. A qualified name yields its database and its table separately.
func (c *traceCatalog) parseIdentifiers(list string) (names []string) {
	// After a lexer error, no names are returned. That is safe: a cascading foreign key with
	// unknown columns is assumed to be able to change any document.
	tokens, _ := sqltree.Lex(list, c.dialect.Syntax)
	for _, t := range tokens {
		names = append(names, t.Path...)
	}
	return names
}

// Function implements trace.Catalog.
func (c *traceCatalog) Function(ctx context.Context, t *sqltree.Token) (f trace.Function, err error) {
	if t.Is("avg", "bit_and", "bit_or", "bit_xor", "count", "group_concat", "json_arrayagg", "json_objectagg", "max", "min", "st_collect", "std",
		"stddev", "stddev_pop", "stddev_samp", "sum", "var_pop", "var_samp", "variance", "grouping") {
		return trace.Function{Aggregate: true}, nil
	}
	rows, err := c.session.queryStrings(ctx, tracing, "SELECT ROUTINE_DEFINITION FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'FUNCTION' AND "+
		"LOWER(ROUTINE_NAME) = "+quoteStringLiteral(strings.ToLower(t.Path[len(t.Path)-1]))+" AND ROUTINE_SCHEMA <> 'sys' ORDER BY ROUTINE_SCHEMA")
	// If the catalog has no function of this name and the name is quoted, assume that the function
	// is volatile. A view's definition quotes the names of stored functions, and may call one that
	// the user cannot see.
	f.Volatile = len(rows) == 0 && t.Word == ""
	for _, row := range rows {
		f.Volatile, f.Bodies = f.Volatile || row[0] == "", append(f.Bodies, row[0])
	}
	return f, err
}
