package query

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

const listingTenants = "reading the tenants' tables from the catalog"

type tableName struct{ Schema, Name string }

// listedTable is a row of information_schema.TABLES.
type listedTable struct {
	Table   tableName
	Kind    string
	Rows    int64
	Version string // changes with each ALTER TABLE; "" if it cannot be trusted to
}

// listedTablesSQL omits a version that another ALTER TABLE could get within the same second.
const listedTablesSQL = `SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, COALESCE(TABLE_ROWS, 0),
		IF(UNIX_TIMESTAMP(CREATE_TIME) < UNIX_TIMESTAMP() - 1, CREATE_TIME, '')
	FROM information_schema.TABLES`

// ListTables implements source.TenantCatalog. The binlog reports DDL, so a table has no Identity.
func (c *documentConn) ListTables(ctx context.Context, schema string, names []string) ([]source.TableState, error) {
	foldsCase := c.session.Server.LowerCaseNames
	if foldsCase {
		names = slicesx.Map(names, strings.ToLower)
	}

	where := " WHERE TABLE_NAME IN (" + strings.Join(slicesx.Map(names, server.QuoteText), ", ") + ")"
	if schema != "" {
		where += " AND TABLE_SCHEMA = " + server.QuoteText(schema)
	}

	listed, err := server.Query[listedTable](ctx, c.session, listingTenants, listedTablesSQL+where)
	if err != nil {
		return nil, err
	}
	structures, err := c.readStructures(ctx, where, schema != "")
	if err != nil {
		return nil, err
	}
	traits, err := c.traits.read(ctx, c.session, listed)
	if err != nil {
		return nil, err
	}

	var tables []source.TableState
	for _, t := range listed {
		if structure, exists := structures[t.Table]; exists {
			tables = append(tables, source.TableState{
				Schema:    t.Table.Schema,
				Name:      t.Table.Name,
				Structure: structure.Hash,
				Traits:    traits[t.Table],
				IsView:    t.Kind == "VIEW",
				FoldsCase: foldsCase,
				Rows:      t.Rows,
				Columns:   structure.columns(),
			})
		}
	}
	return tables, nil
}

// columnDefinitionSQL describes a row of information_schema.COLUMNS.
const columnDefinitionSQL = `CONCAT_WS(' ', HEX(COLUMN_NAME), HEX(COLUMN_TYPE), IS_NULLABLE, COLUMN_KEY = 'PRI', COLLATION_NAME, EXTRA,
	PRIVILEGES LIKE '%select%')`

// tableStructure describes the columns of a table.
type tableStructure struct {
	Table       tableName
	Hash        string
	Definitions string // separated by semicolons; "" unless requested
}

func (s *tableStructure) columns() (all []source.ColumnState) {
	for definition := range strings.SplitSeq(s.Definitions, ";") {
		encoded, _, _ := strings.Cut(definition, " ")
		name, _ := hex.DecodeString(encoded) // the server has encoded it
		if len(name) > 0 {
			all = append(all, source.ColumnState{Name: string(name), Definition: definition})
		}
	}
	return all
}

// readStructures describes the tables that a WHERE clause selects.
func (c *documentConn) readStructures(ctx context.Context, where string, withDefinitions bool) (map[tableName]tableStructure, error) {
	const list = "GROUP_CONCAT(" + columnDefinitionSQL + " ORDER BY ORDINAL_POSITION"

	definitions := "''"
	if withDefinitions {
		definitions = list + " SEPARATOR ';')"
	}

	// MariaDB's catalog ignores case, so two tenants could fall into one group.
	rows, err := server.Query[tableStructure](ctx, c.session, listingTenants,
		"SELECT MIN(TABLE_SCHEMA), MIN(TABLE_NAME), SHA2("+list+"), 256), "+definitions+
			" FROM information_schema.COLUMNS"+where+" GROUP BY HEX(TABLE_SCHEMA), HEX(TABLE_NAME)")

	structures := make(map[tableName]tableStructure, len(rows))
	for _, row := range rows {
		structures[row.Table] = row
	}
	return structures, err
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

// Lend implements documents.Statement.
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
		q.SQL = rebase(s.text.SQL)
	}

	if lent.text, err = documents.ParseQueryTemplate(q, sqltree.Syntax{MySQL: true}); err != nil {
		return nil, err
	}
	return &lent, nil
}
