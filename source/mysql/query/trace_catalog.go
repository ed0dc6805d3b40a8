package query

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// traceCatalog implements trace.Catalog.
type traceCatalog struct {
	session *server.Session
	schema  string // default schema for unqualified table names
	dialect trace.Dialect

	imageFix         faults.Fix // enables full row images; zero if they are enabled
	unloggedCascades bool
	followsCascades  bool

	views, functions []string // those that the analysis has asked for
}

func newTraceCatalog(ctx context.Context, conn *documentConn, schema string) (*traceCatalog, error) {
	c := &traceCatalog{session: conn.session, schema: schema, followsCascades: conn.dialer.Cascades != server.CascadesOff}

	facts, err := c.session.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	if !facts.VariableIs("binlog_row_image", "FULL", "FULL_NODUP") {
		c.imageFix = facts.AdviceToSetVariables("", "binlog_row_image = 'FULL'")
	}
	c.unloggedCascades = !facts.LogsCascades()

	settings, err := server.QueryRow[struct{ Mode, LowerCaseNames string }](ctx, c.session, tracing,
		"SELECT @@session.sql_mode, @@lower_case_table_names")
	if err != nil {
		return nil, err
	}

	modes := strings.Split(settings.Mode, ",")
	c.dialect.Syntax = sqltree.Syntax{MySQL: true, ANSIQuotes: slices.Contains(modes, "ANSI_QUOTES"), PipesAsConcat: slices.Contains(modes, "PIPES_AS_CONCAT")}
	c.dialect.FoldAliases = settings.LowerCaseNames != "0"

	return c, nil
}

// Relation implements trace.Catalog.
func (c *traceCatalog) Relation(ctx context.Context, path []string) (*trace.Relation, error) {
	schema, name := qualify(c.schema, path)
	if c.dialect.FoldAliases {
		schema = strings.ToLower(schema)
		name = strings.ToLower(name)
	}

	t, err := catalog.Find(ctx, c.session, source.FullName(schema, name))
	if err != nil || t == nil {
		return nil, err
	}
	r := &trace.Relation{Name: t.FullName, SQL: t.QuotedName, Schema: schema, Columns: slicesx.Map(t.Columns, c.describeColumn)}

	switch {
	case slices.Contains(catalog.SystemSchemas(), schema):
		r.Unlogged = "a system table"
	case t.Kind == "VIEW":
		c.views = append(c.views, r.Name)

		err := c.loadViewDefinition(ctx, r)
		if r.View == "" {
			r.HiddenView = true
			r.Unlogged = fmt.Sprintf("a view whose definition is hidden (to show it: GRANT SHOW VIEW ON %s TO %s)", r.SQL, c.session.Server.User)
		}
		return r, err
	case slices.Contains([]string{"FEDERATED", "CONNECT", "SPIDER", "MRG_MYISAM"}, strings.ToUpper(t.Engine)):
		r.Unlogged = "a table with the storage engine " + t.Engine
	}

	r.WholeRow = c.imageFix.Text == ""
	r.IdentityFix = c.imageFix.Text.String()
	r.IdentitySQL = c.imageFix.SQL

	if err := t.LoadIndexes(ctx, c.session); err != nil {
		return nil, err
	}
	for _, index := range t.Indexes {
		r.Indexes = append(r.Indexes, index.Columns)
		if index.IsPrimary() {
			r.Identity = index.Columns
		}
	}

	if c.unloggedCascades && r.Unlogged == "" {
		err = t.LoadCascades(ctx, c.session)
		r.Cascades = describeCascades(t, c.followsCascades)
	}

	return r, err
}

// qualify returns the database and the name of a table, whose path may lack the database.
func qualify(defaultSchema string, path []string) (schema, name string) {
	path = append([]string{defaultSchema}, path...)
	return path[max(len(path)-2, 0)], path[len(path)-1]
}

func describeCascades(t *catalog.Table, followed bool) (all []trace.Cascade) {
	if t.ColumnGrantsOnly || t.UnparsedKeys != nil {
		return []trace.Cascade{{Parent: "an unknown table", Deletes: true}}
	}

	for _, link := range t.Cascades {
		all = append(all, trace.Cascade{
			Columns:       link.Columns,
			Parent:        link.Parent,
			ParentColumns: link.ParentColumns,
			Deletes:       slices.Contains(link.Actions, "ON DELETE CASCADE"),
			Followed:      followed,
		})
	}

	return all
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
func (c *traceCatalog) loadViewDefinition(ctx context.Context, r *trace.Relation) error {
	found, err := server.Query[string](ctx, c.session, tracing, "SELECT VIEW_DEFINITION FROM information_schema.VIEWS"+catalog.Where(r.Name))
	if err != nil || len(found) == 0 {
		return err
	}

	r.View = found[0]
	r.Definition = r.View
	if !strings.Contains(r.View, "'") {
		return nil
	}

	shown, err := server.QueryRow[struct{ View, SQL string }](ctx, c.session, tracing, "SHOW CREATE VIEW "+r.SQL)
	// The server may refuse SHOW CREATE VIEW, for example because of a missing privilege.
	if err != nil && !isRefusal(err) {
		return err
	}

	var match []string
	if utf8.ValidString(shown.SQL) {
		match = shownView.FindStringSubmatch(shown.SQL)
	}

	switch {
	case match != nil:
		r.View = match[1]
		if strings.Count(r.View, "?") != strings.Count(r.Definition, "?") {
			r.Definition = r.View // so that the fingerprint tells one emoji from another
		}
	case strings.ContainsFunc(r.View, func(c rune) bool { return c == '?' || c >= utf8.RuneSelf }):
		r.View = ""
	}

	return nil
}

// describeColumn describes a column for the analysis of a query's dependencies.
func (c *traceCatalog) describeColumn(from catalog.Column) trace.Column {
	column := describeType(from)
	column.Name = from.Name
	column.Instant = from.DataType == "timestamp"
	column.NotNull = !from.Nullable
	column.ZeroIsNull = column.NotNull && (from.DataType == "date" || from.DataType == "datetime")
	column.Hidden = strings.Contains(from.Extra, "INVISIBLE")
	column.Definition = from.Type + " " + from.Expression
	column.Computed = from.Expression

	if !c.session.MariaDB {
		// MySQL escapes the expression like a string, and ignores ZEROFILL in JSON_TABLE.
		column.Computed = strings.NewReplacer(`\\`, `\`, `\'`, `'`).Replace(from.Expression)
		column.LosesPadding = strings.HasSuffix(from.Type, "zerofill")
	}

	return column
}

// describeType returns how a column's values compare, and with which SQL type they are passed to
// the query that finds the affected documents.
func describeType(from catalog.Column) trace.Column {
	const longestInRow = 4000  // JSON_TABLE is subject to the row size limit
	const longestIndexed = 255 // three such columns fit into an InnoDB index key

	c := trace.Column{Family: from.DataType, Type: from.Type}
	switch from.DataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		c.Family = "integer"
		c.Exact = !strings.Contains(from.Type, "zerofill")
		c.Bits = map[string]int{"tinyint": 7, "smallint": 15, "mediumint": 23, "int": 31, "bigint": 63}[from.DataType]
		if strings.Contains(from.Type, "unsigned") {
			c.Bits++
		}

	case "decimal", "date", "time", "datetime", "timestamp":
		// MariaDB marks its old temporal formats with a comment.
		c.Type, _, _ = strings.Cut(from.Type, " /*")
		c.Family = c.Type
		c.Exact = true

	case "float", "double", "year":

	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext", "enum", "set":
		c.Type = fmt.Sprintf("varchar(%d)", max(from.Length, 1))
		if from.Length > longestInRow {
			c.Type = "longtext"
		}
		c.Type += " CHARACTER SET " + from.Charset + " COLLATE " + from.Collation

		c.Family = "text " + from.Collation
		c.Textual = true
		c.Charset = from.Charset
		c.Collation = from.Collation

		if from.IsEnumOrSet() {
			c.Enum = true
			c.Family += " " + from.Type
		} else {
			c.Prefix = from.IsBlob() || from.Length > longestIndexed
			c.Exact = from.ComparesBytes()
		}

	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob":
		c.Type = fmt.Sprintf("%svarchar(%d)", passedHex, max(2*from.Length, 1))
		if from.Length > longestInRow {
			c.Type = passedHex + "longtext"
		}

		c.Family = "binary"
		c.Exact = true
		c.Textual = true
		c.Prefix = from.IsBlob() || from.Length > longestIndexed

	case "json", "uuid", "inet4", "inet6":
		c.Type = passedCast + from.DataType
		c.Exact = from.DataType != "json"

	default: // BIT, geometry and VECTOR values from the binlog cannot be passed back to SQL
		c.Type = ""
		c.Textual = true
	}

	return c
}

// Function implements trace.Catalog.
func (c *traceCatalog) Function(ctx context.Context, t *sqltree.Token) (f trace.Function, err error) {
	if t.Is("avg", "bit_and", "bit_or", "bit_xor", "count", "group_concat", "json_arrayagg", "json_objectagg", "max", "min", "st_collect", "std",
		"stddev", "stddev_pop", "stddev_samp", "sum", "var_pop", "var_samp", "variance", "grouping") {
		return trace.Function{Aggregate: true}, nil
	}

	name := strings.ToLower(t.Path[len(t.Path)-1])
	f.Bodies, err = server.Query[string](ctx, c.session, tracing,
		"SELECT ROUTINE_DEFINITION FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'FUNCTION' AND "+
			"LOWER(ROUTINE_NAME) = "+server.QuoteText(name)+" AND ROUTINE_SCHEMA <> 'sys' ORDER BY ROUTINE_SCHEMA")
	if len(f.Bodies) > 0 {
		c.functions = append(c.functions, name)
	}

	// If the catalog has no function of this name and the name is quoted, assume that the function
	// is volatile. A view's definition quotes the names of stored functions, and may call one that
	// the user cannot see.
	f.Volatile = len(f.Bodies) == 0 && t.Word == "" || slices.Contains(f.Bodies, "")

	return f, err
}

// MayReturnInstant implements trace.Catalog. The analysis knows the few such built-in functions.
func (c *traceCatalog) MayReturnInstant(ctx context.Context, name string) (bool, error) {
	if !slices.Contains(c.functions, name) {
		return false, nil
	}

	found, err := server.Query[string](ctx, c.session, tracing,
		"SELECT SPECIFIC_NAME FROM information_schema.PARAMETERS WHERE DATA_TYPE = 'timestamp' AND LOWER(SPECIFIC_NAME) = "+server.QuoteText(name))
	return len(found) > 0, err
}
