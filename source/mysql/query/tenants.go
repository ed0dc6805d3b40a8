package query

import (
	"context"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

var (
	_ source.TenantCatalog = (*documentConn)(nil)
	_ documents.Lender     = (*documentStatement)(nil)
)

// ListTables implements source.TenantCatalog. The binlog reports DDL, so a table has no Identity.
func (c *documentConn) ListTables(ctx context.Context, schema string, names []string) ([]source.TableState, error) {
	const doing = "reading the tenants' tables from the catalog"

	where := " WHERE TABLE_NAME IN (" + strings.Join(slicesx.Map(names, server.QuoteText), ", ") + ")"
	if schema != "" {
		where += " AND TABLE_SCHEMA = " + server.QuoteText(schema)
	}

	type tableName struct{ Schema, Name string }
	views, err := server.Query[tableName](ctx, c.session, doing,
		"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES"+where+" AND TABLE_TYPE = 'VIEW'")
	if err != nil {
		return nil, err
	}

	type tableRow struct {
		Table     tableName
		Structure string
	}
	// MariaDB's catalog ignores case, so two tenants could fall into one group.
	rows, err := server.Query[tableRow](ctx, c.session, doing, `SELECT MIN(TABLE_SCHEMA), MIN(TABLE_NAME), SHA2(GROUP_CONCAT(
			CONCAT_WS(' ', HEX(COLUMN_NAME), HEX(COLUMN_TYPE), IS_NULLABLE, COLUMN_KEY = 'PRI', COLLATION_NAME, EXTRA, PRIVILEGES LIKE '%select%')
			ORDER BY ORDINAL_POSITION), 256)
		FROM information_schema.COLUMNS`+where+" GROUP BY HEX(TABLE_SCHEMA), HEX(TABLE_NAME)")

	return slicesx.Map(rows, func(row tableRow) source.TableState {
		return source.TableState{
			Schema:    row.Table.Schema,
			Name:      row.Table.Name,
			Structure: row.Structure,
			IsView:    slices.Contains(views, row.Table),
		}
	}), err
}

// ExplainAbsence implements source.TenantCatalog. The catalog hides what the user may not read, but
// the server says that a table does not exist only to a user who could read it.
func (c *documentConn) ExplainAbsence(ctx context.Context, table string) (source.Absence, error) {
	schema, name := source.SplitName(table)

	_, err := c.session.QueryResult(ctx, "looking for "+table, "SELECT 1 FROM "+server.QuoteTable(schema, name)+" LIMIT 0")
	switch {
	case err == nil: // it has just been created
		return source.NoTable, nil
	case server.IsMissingPrivilege(err):
		return source.Hidden, nil
	case !server.HasErrorCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR):
		return source.Hidden, err
	}

	schemas, err := server.Query[string](ctx, c.session, "reading the databases",
		"SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = "+server.QuoteText(schema))
	if slices.Contains(schemas, schema) {
		return source.NoTable, err
	}
	return source.NoSchema, err
}

// Lend implements documents.Lender.
func (s *documentStatement) Lend(q source.Query) (_ documents.Statement, err error) {
	lent := *s
	lent.spec = q

	schema, name := source.SplitName(q.Table)
	lent.schema = schema

	// Both statements that kafkasync writes itself end with the table.
	rebase := func(sql string) string {
		return strings.TrimSuffix(sql, server.QuoteTable(s.schema, name)) + server.QuoteTable(schema, name)
	}
	lent.scope.KeysSQL = rebase(s.scope.KeysSQL)
	if q.SQL == "" {
		q.SQL = rebase(s.query)
	}

	if lent.text, err = documents.ParseQueryTemplate(q, sqltree.Syntax{MySQL: true}); err != nil {
		return nil, err
	}
	lent.query = lent.text.SQL
	return &lent, nil
}
