package catalog

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// PrefetchLoad prepares calls of Load for many tables.
func PrefetchLoad(ctx context.Context, c *server.Session, tables []string) {
	prefetch(ctx, c, tables, func(where string) []string { return loadSQL(c, where) })
}

// PrefetchDescribe prepares calls of Describe for many tables.
func PrefetchDescribe(ctx context.Context, c *server.Session, tables []string) {
	prefetch(ctx, c, tables, describeSQL)
}

// prefetch runs statements once for each database, and leaves each table's rows in the session. A
// query on information_schema takes milliseconds, however few rows it has. If one fails, its tables
// are later queried one by one.
func prefetch(ctx context.Context, c *server.Session, tables []string, statements func(where string) []string) {
	if len(tables) < 2 {
		return
	}

	names := map[string][]string{} // quoted, by database
	for _, table := range tables {
		schema, name := source.SplitName(table)
		names[schema] = append(names[schema], server.QuoteText(name))
	}

	schemas := slices.Sorted(maps.Keys(names))
	statementsOf := func(schema string) []string {
		return statements(" WHERE TABLE_SCHEMA = " + server.QuoteText(schema) + " AND TABLE_NAME IN (" + strings.Join(names[schema], ", ") + ")")
	}
	c.Prefetch(ctx, schemas, statementsOf)

	// The server ignores case here, so it may add namesakes. Their rows have their own names.
	type key struct {
		table     string
		statement int
	}
	found := map[key][][]string{}

	for _, schema := range schemas {
		for i, sql := range statementsOf(schema) {
			rows, _ := c.QueryStrings(ctx, "reading the definitions of tables", sql)

			for _, row := range rows { // kept as text, because each statement has its own row type
				if table := (tableName{row[0], row[1]}); table.Schema == schema {
					k := key{table.full(), i}
					found[k] = append(found[k], row)
				}
			}
		}
	}

	for _, table := range tables {
		for i, sql := range statements(Where(table)) {
			c.SupplyRows(sql, found[key{table, i}])
		}
	}
}
