package query

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// firstUserOID is the lowest OID of an object that is not built in.
const firstUserOID = 16384

// tenantTablesSQL returns the fields of source.TableState. It takes no lock on any table, so no
// tenant's migration blocks it. A tenant has its own copy of a user-defined type, so such a type
// counts by its name and labels. For the identity, see relationRowsSQL.
//
// Printing an expression would take a lock, so the traits have its parse tree, without the offsets
// in the statement that created it.
const tenantTablesSQL = `SELECT n.nspname, c.relname, n.oid::text,
		md5(concat(f.kind, a.columns, f.keys)),
		concat_ws(' ', c.oid, c.relfilenode, a.versions, f.children),
		md5(regexp_replace(concat(a.traits, tree.traits), ':location \d+', '', 'g')),
		c.relkind = 'v', false, tree.rows,
		concat_ws(' ', f.kind, f.keys, c.oid, c.relfilenode, f.children, c.relnatts - a.present), coalesce(a.versions, ''), a.listed,
		coalesce(a.labels, '')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	CROSS JOIN LATERAL (SELECT
			concat(c.relkind, c.relpersistence, c.relreplident, c.relhassubclass AND c.relkind <> 'p', c.relispartition, c.relrowsecurity,
				has_schema_privilege(n.oid, 'USAGE'), has_table_privilege(c.oid, 'SELECT')) AS kind,
			ARRAY(SELECT concat(i.indkey, i.indisprimary, i.indisreplident) FROM pg_index i
				WHERE i.indrelid = c.oid AND (i.indisprimary OR i.indisreplident) ORDER BY 1) AS keys,
			CASE WHEN c.relhassubclass THEN
				ARRAY(SELECT concat(i.inhrelid, '/', i.xmin) FROM pg_inherits i WHERE i.inhparent = c.oid ORDER BY 1) END AS children
		OFFSET 0) f
	CROSS JOIN LATERAL (SELECT count(*) AS present, string_agg(a.xmin::text, ' ' ORDER BY a.attnum) AS versions,
			string_agg(coalesce(` + labelRevisionSQL + `, '-'), ' ' ORDER BY a.attnum) AS labels,
			string_agg(` + columnDefinitionSQL + `, ',' ORDER BY a.attnum) AS columns,
			json_agg(json_build_object('Name', a.attname, 'Definition', ` + columnDefinitionSQL + `) ORDER BY a.attnum)
				FILTER (WHERE $2::name <> '') AS listed,
			string_agg(concat(
				CASE WHEN a.atttypid >= 16384 THEN (SELECT concat(nullif(t.typnamespace, n.oid), pg_type_is_visible(t.oid))
					FROM pg_type t WHERE t.oid = a.atttypid) END,
				CASE WHEN a.attgenerated <> '' THEN (SELECT d.adbin FROM pg_attrdef d WHERE d.adrelid = c.oid AND d.adnum = a.attnum) END),
				',' ORDER BY a.attnum) AS traits
		FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) a
	CROSS JOIN LATERAL (` + tableTreeSQL + `) tree
	WHERE c.relname = ANY($1::name[]) AND c.relkind IN ('r', 'p', 'v', 'm', 'f')`

// columnDefinitionSQL describes the column a.
const columnDefinitionSQL = `concat_ws(' ', a.attnum, quote_ident(a.attname), a.atttypmod, a.attnotnull, a.attgenerated, a.attcollation,
	CASE WHEN a.atttypid < 16384 THEN a.atttypid::text ELSE (SELECT concat(t.typname, t.typbasetype,
		ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid IN (t.oid, t.typelem) ORDER BY e.enumsortorder))
		FROM pg_type t WHERE t.oid = a.atttypid) END)`

// tableTreeSQL returns the traits and the rows of the table c, with its partitions and children.
// Partitions that are alike count once. The rows are estimated as in scannedRelationsSQL.
const tableTreeSQL = `SELECT
		string_agg(DISTINCT concat(r.relkind, r.relpersistence, r.relreplident, nullif(r.relnamespace, n.oid),
			CASE WHEN NOT r.relispartition THEN r.relname END,
			ARRAY(SELECT concat_ws(' ', i.indkey, i.indclass, i.indcollation, i.indisunique, i.indexprs, i.indpred)
				FROM pg_index i WHERE i.indrelid = r.oid AND i.indisvalid ORDER BY 1)), ',') AS traits,
		coalesce(sum(greatest(r.reltuples, pg_stat_get_live_tuples(r.oid))) FILTER (WHERE r.relkind <> 'p'), 0)::bigint AS rows
	FROM pg_class r WHERE r.oid = ANY(CASE WHEN NOT c.relhassubclass THEN ARRAY[c.oid] ELSE ARRAY(
		WITH RECURSIVE tree (oid) AS (SELECT c.oid UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
		TABLE tree) END)`

// ListTables implements source.TenantCatalog.
func (c *documentConn) ListTables(ctx context.Context, schema string, names []string) ([]source.TableState, error) {
	sql := tenantTablesSQL
	if schema != "" {
		sql += " AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $2::name)"
	}

	tables, err := server.Collect(ctx, c.conn, pgx.RowToStructByPos[source.TableState], sql, names, schema)
	return tables, server.Classify(err, "reading the tenants' tables from the catalog")
}

// ExplainAbsence implements source.TenantCatalog. Every role can read the whole catalog.
func (c *documentConn) ExplainAbsence(ctx context.Context, table string) (source.Absence, error) {
	schema, _ := source.SplitName(table)

	var exists bool
	if err := c.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::name)", schema).Scan(&exists); err != nil {
		return source.Hidden, server.Classify(err, "reading the schemas")
	}

	if exists {
		return source.NoTable, nil
	}
	return source.NoSchema, nil
}

// Lend implements documents.Statement.
func (s *documentStatement) Lend(q source.Query) (_ documents.Statement, err error) {
	// The SQL casts the key to its type, of which each tenant may have its own.
	if slices.ContainsFunc(s.shape, func(f pgconn.FieldDescription) bool {
		return f.DataTypeOID >= firstUserOID && slices.Contains(s.key, f.Name)
	}) {
		return nil, documents.ErrOutdated
	}

	lent := *s
	lent.spec = q
	lent.lent = true

	table := quoteTable(q.Table)
	list, ok := strings.CutSuffix(s.scope.KeysSQL, quoteTable(s.spec.Table))
	if !ok {
		return nil, documents.ErrOutdated
	}
	lent.scope.KeysSQL = list + table

	q.SQL = cmp.Or(q.SQL, "SELECT * FROM "+table)
	if lent.text, err = documents.ParseQueryTemplate(q, sqltree.Syntax{}); err != nil {
		return nil, err
	}
	lent.sql = s.perKeySQL(lent.text)
	return &lent, nil
}

func quoteTable(table string) string {
	schema, name := source.SplitName(table)
	return quoteName(schema, name)
}

var errOtherColumns = errors.New("the tenant's columns have changed")

// requireColumns fails unless the result of a lent statement's shapeSQL has the lender's columns.
func (s *documentStatement) requireColumns(fields []pgconn.FieldDescription) error {
	same := func(a, b pgconn.FieldDescription) bool {
		return a.Name == b.Name && (a.DataTypeOID == b.DataTypeOID || min(a.DataTypeOID, b.DataTypeOID) >= firstUserOID)
	}
	if !slices.EqualFunc(fields, s.shape, same) {
		return errOtherColumns
	}
	return nil
}
