package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// List returns the tables and views that the user can see, and those base tables among them that
// the selector captures. It asks about all of them at once. The captured ones have everything
// loaded but their size.
func List(ctx context.Context, c *server.Session, selector source.Selector) (all, captured []*Table, err error) {
	const operation = "inspecting the tables"
	// The tables of the virtual databases never appear in the binlog.
	const where = " WHERE TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema')"

	found, err := server.Query[tableRow](ctx, c, operation, tablesSQL(where+" ORDER BY 1, 2", "0", "CREATE_OPTIONS"))
	if err != nil {
		return nil, nil, err
	}

	byName := map[string]*Table{}
	for _, row := range found {
		t := newTable(row)
		captures := selector.Captures(t.FullName)

		if captures || !slices.Contains(SystemSchemas(), t.Schema) {
			all = append(all, t)
		}
		if captures && t.IsBaseTable() {
			captured = append(captured, t)
			byName[t.FullName] = t
		}
	}

	err = load(ctx, c, operation, columnsSQL(where), func(row columnRow) {
		if t := byName[row.Table.full()]; t != nil {
			t.addColumn(row)
		}
	})
	if err != nil {
		return nil, nil, err
	}

	err = load(ctx, c, operation, indexesSQL(where+uniqueIndexes, "FALSE", "''"), func(row indexRow) {
		if t := byName[row.Table.full()]; t != nil {
			t.addIndexColumn(row)
		}
	})
	if err != nil {
		return nil, nil, err
	}

	c.Prefetch(ctx, FullNames(captured), func(table string) []string {
		return []string{"SHOW CREATE TABLE " + byName[table].QuotedName}
	})
	for _, t := range captured {
		if err := cmp.Or(t.moveKeyToFront(ctx, c), t.LoadCascades(ctx, c)); err != nil {
			return nil, nil, err
		}
	}

	return all, captured, nil
}

// SystemSchemas returns the server's system databases. A rule captures their tables only if it
// names the database explicitly.
func SystemSchemas() []string {
	return []string{"mysql", "information_schema", "performance_schema", "sys"}
}

// CapturedNames lists the existing tables that a rule captures.
func CapturedNames(ctx context.Context, c *server.Session, selector source.Selector) ([]string, error) {
	rows, err := server.Query[tableName](ctx, c, "listing the tables",
		"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 1, 2")
	return slicesx.Filter(slicesx.Map(rows, tableName.full), selector.Captures), err
}

// LargerThan returns those of the tables that have more estimated rows. It asks about one schema at
// a time, so that the server opens no other tables.
func LargerThan(ctx context.Context, c *server.Session, tables []string, rows int64) (larger []string, _ error) {
	quotedBySchema := map[string][]string{}
	for _, table := range tables {
		schema, name := source.SplitName(table)
		quotedBySchema[schema] = append(quotedBySchema[schema], server.QuoteText(name))
	}

	for schema, names := range quotedBySchema {
		sql := fmt.Sprintf("SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES "+
			"WHERE TABLE_SCHEMA = %s AND TABLE_NAME IN (%s) AND TABLE_ROWS > %d", server.QuoteText(schema), strings.Join(names, ", "), rows)

		found, err := server.Query[tableName](ctx, c, "estimating the number of rows", sql)
		if err != nil {
			return nil, err
		}
		larger = append(larger, slicesx.Map(found, tableName.full)...)
	}
	return larger, nil
}

// FullNames returns the names of some tables.
func FullNames(tables []*Table) []string {
	return slicesx.Map(tables, func(t *Table) string { return t.FullName })
}
