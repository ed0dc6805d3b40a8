package mysql

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// checkedTable is a table with the properties that the checks need.
type checkedTable struct {
	schema, name string
	kind         string // BASE TABLE, VIEW, SYSTEM VERSIONED, SEQUENCE
	engine       string
	partitioned  bool
	columns      []checkedColumn
	primary      []string     // columns of the primary key, or of the unique index used instead
	prefixed     []string     // primary key columns of which only a prefix is indexed
	keys         []uniqueKey  // excluding the primary key
	cascades     []foreignKey // foreign keys through which a parent changes rows of this table
	// columnGrantsOnly means that the user has only column-level privileges, and sees neither the
	// other columns nor the foreign keys.
	columnGrantsOnly bool
}

type checkedColumn struct {
	name, dataType, columnType string
	charset, collation         string // "" if the type has none
	nullable                   bool
	virtual                    bool // a VIRTUAL generated column
}

type uniqueKey struct {
	name             string
	columns          []string
	coversFullValues bool
}

// foreignKey is a foreign key with an action that changes rows, such as ON DELETE CASCADE.
type foreignKey struct{ name, parent, rule string }

func (t *checkedTable) fullName() string { return source.FullName(t.schema, t.name) }

func (t *checkedTable) quotedName() string { return quoteName(t.schema) + "." + quoteName(t.name) }

func (t *checkedTable) columnNames() []string {
	return slicesx.Map(t.columns, func(c checkedColumn) string { return c.name })
}

func (t *checkedTable) column(name string) *checkedColumn {
	return slicesx.Find(t.columns, func(c checkedColumn) bool { return c.name == name })
}

// notVirtualSchema is the SQL condition that excludes the virtual databases, whose tables never
// appear in the binlog.
const notVirtualSchema = " NOT IN ('information_schema', 'performance_schema')"

// loadTables reads the tables that are visible to the user, with their columns and keys.
func (c *checker) loadTables(ctx context.Context) error {
	ask := func(sql string) ([][]string, error) { return c.conn.queryStrings(ctx, "inspecting the tables", sql) }
	rows, err := ask("SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, ENGINE, CREATE_OPTIONS FROM information_schema.TABLES WHERE TABLE_SCHEMA" + notVirtualSchema + " ORDER BY 1, 2")
	if err != nil {
		return err
	}
	engines, err := ask("SELECT ENGINE FROM information_schema.ENGINES WHERE TRANSACTIONS = 'YES'")
	if err != nil {
		return err
	}
	for _, row := range engines {
		c.transactionalEngines = append(c.transactionalEngines, row[0])
	}
	at := make(map[string]int, len(rows))
	for _, row := range rows {
		if slices.Contains(SystemSchemas(), row[0]) && !c.sel.Captures(source.FullName(row[0], row[1])) {
			continue
		}
		t := checkedTable{schema: row[0], name: row[1], kind: row[2], engine: row[3], partitioned: strings.Contains(row[4], "partitioned")}
		at[t.fullName()] = len(c.tables)
		c.tables = append(c.tables, t)
	}
	each := func(sql string, do func(t *checkedTable, row []string)) error {
		rows, err := ask(sql)
		for _, row := range rows {
			if i, ok := at[source.FullName(row[0], row[1])]; ok {
				do(&c.tables[i], row[2:])
			}
		}
		return err
	}
	err = each("SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME, IS_NULLABLE, EXTRA FROM information_schema.COLUMNS"+
		" WHERE TABLE_SCHEMA"+notVirtualSchema+" ORDER BY 1, 2, ORDINAL_POSITION", (*checkedTable).addColumn)
	if err != nil {
		return err
	}
	err = each("SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, COLUMN_NAME, SUB_PART, INDEX_TYPE FROM information_schema.STATISTICS WHERE NON_UNIQUE = 0"+
		" AND TABLE_SCHEMA"+notVirtualSchema+" ORDER BY 1, 2, 3, SEQ_IN_INDEX", (*checkedTable).addIndexColumn)
	if err != nil {
		return err
	}
	for _, t := range c.tables {
		if !t.isBaseTable() || !c.sel.Captures(t.fullName()) {
			continue
		}
		if err := c.chooseUniqueIndexAsKey(ctx, &t); err != nil {
			return err
		}
		c.captured = append(c.captured, t)
	}
	return c.readForeignKeys(ctx)
}

// chooseUniqueIndexAsKey sets t.primary, for a table without a primary key, to the columns of the
// unique index that the server uses instead.
func (c *checker) chooseUniqueIndexAsKey(ctx context.Context, t *checkedTable) error {
	if len(t.primary) > 0 {
		return nil
	}
	columns := map[string][]string{}
	for _, k := range t.keys {
		unpublishable := slices.ContainsFunc(k.columns, func(name string) bool {
			column := t.column(name)
			return column == nil || column.nullable || column.virtual
		})
		if k.coversFullValues && !unpublishable {
			columns[k.name] = k.columns
		}
	}
	first, err := firstIndexInServerOrder(ctx, c.conn, t.quotedName(), slices.Sorted(maps.Keys(columns)))
	t.primary = columns[first]
	return err
}

// foreignKeyAction matches the foreign key actions that change rows. The binlog may lack these
// changes.
var foreignKeyAction = regexp.MustCompile(`ON (DELETE|UPDATE) (CASCADE|SET NULL|SET DEFAULT)`)

// foreignKeyLine matches a foreign key as SHOW CREATE TABLE prints it, on a line of its own.
var foreignKeyLine = regexp.MustCompile("(?m)^  CONSTRAINT `((?:[^`]|``)+)` FOREIGN KEY \\(.*\\) REFERENCES (`.+`) \\([^()]*\\)(.*?),?$")

// readForeignKeys reads the foreign keys of the captured tables from SHOW CREATE TABLE:
// information_schema shows them only to users with more privileges than SELECT.
func (c *checker) readForeignKeys(ctx context.Context) error {
	show := func(schema, table string) []string {
		return []string{"SHOW CREATE TABLE " + quoteName(schema) + "." + quoteName(table)}
	}
	c.conn.prefetch(ctx, fullNames(c.captured), show)
	for i := range c.captured {
		t := &c.captured[i]
		rows, err := c.conn.queryStrings(ctx, "reading the foreign keys of "+t.fullName(), show(t.schema, t.name)[0])
		if t.columnGrantsOnly = isMissingPrivilege(err); t.columnGrantsOnly {
			continue
		}
		if err != nil {
			return err
		}
		for _, link := range foreignKeyLine.FindAllStringSubmatch(rows[0][1], -1) {
			t.addForeignKey(strings.ReplaceAll(link[1], "``", "`"), strings.ReplaceAll(link[2], "`", ""), link[3])
		}
	}
	return nil
}

func fullNames(tables []checkedTable) []string {
	return slicesx.Map(tables, func(t checkedTable) string { return t.fullName() })
}

// isBaseTable reports whether t is a base table, rather than a view or a sequence.
func (t *checkedTable) isBaseTable() bool {
	return t.kind == "BASE TABLE" || t.kind == "SYSTEM VERSIONED"
}

func (t *checkedTable) addColumn(row []string) {
	t.columns = append(t.columns, checkedColumn{
		name: row[0], dataType: strings.ToLower(row[1]), columnType: row[2], charset: row[3], collation: row[4], nullable: row[5] == "YES", virtual: strings.Contains(row[6], "VIRTUAL GENERATED"),
	})
}

func (t *checkedTable) addIndexColumn(row []string) {
	name, column, part := row[0], row[1], row[2]
	if name == "PRIMARY" {
		t.primary = append(t.primary, column)
		if part != "" {
			t.prefixed = append(t.prefixed, column)
		}
		return
	}
	if len(t.keys) == 0 || t.keys[len(t.keys)-1].name != name {
		t.keys = append(t.keys, uniqueKey{name: name, coversFullValues: true})
	}
	k := &t.keys[len(t.keys)-1]
	k.columns = append(k.columns, column)
	// An index on a prefix, an expression or MariaDB's hash of a long value does not hold whole
	// column values. See loadUniqueIndexes.
	k.coversFullValues = k.coversFullValues && part == "" && column != "" && (row[3] != "HASH" || t.engine == "MEMORY")
}

// addForeignKey adds a foreign key if it has an action that changes rows.
func (t *checkedTable) addForeignKey(name, parent, actions string) {
	if rules := foreignKeyAction.FindAllString(actions, -1); len(rules) > 0 {
		t.cascades = append(t.cascades, foreignKey{name: name, parent: parent, rule: strings.Join(rules, ", ")})
	}
}
