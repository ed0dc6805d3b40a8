package pgtable

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// TryWrite implements store.Writer. It fails until the table fits the configured query, so the
// previous query stays in use until the user has altered the table.
func (t *target) TryWrite(ctx context.Context, doc store.Document) error {
	l, err := t.checkSchema(ctx, doc.Vectors...)
	if err != nil || doc.Body == nil {
		return t.wrapWithRemedy("checking", err)
	}
	args, err := t.batchArgs(l, []store.Document{doc})
	if err == nil {
		err = t.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			tx, err := conn.Begin(ctx)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback(ctx) }() // closes the connection if it fails
			_, err = tx.Exec(ctx, "WITH d AS ("+l.batchAsRowsSQL(1)+") "+t.upsertSQL(l, ""), args...)
			return err
		})
	}
	return t.wrapWithRemedy("writing the sample document "+doc.ID+" to", err)
}

// schemaMismatchError returns the error for a target table that does not fit the documents being
// written. If the table does not fit the query in the config file either, the error includes the
// SQL that fixes the table. Otherwise the documents come from an older query, and the error says to
// wait for the reindex.
func (t *target) schemaMismatchError(ctx context.Context, what string) error {
	if _, err := t.checkSchema(ctx); err != nil {
		return err
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: record.FixReindexing}
}

// schemaProblems collects what is wrong with the table, and the statements that fix it.
type schemaProblems struct {
	what, sql []string
	// needsReview is set if a statement drops or converts something.
	needsReview bool
}

func (p *schemaProblems) add(what, sql string, args ...any) {
	p.what, p.sql = append(p.what, what), append(p.sql, fmt.Sprintf(sql, args...)+";")
}

// checkSchema checks that the table and the role's privileges suit the configured query, and
// returns the column layout. If they do not, it returns a Fault with the SQL that fixes them.
func (t *target) checkSchema(ctx context.Context, sample ...store.Vector) (l *columnLayout, err error) {
	query, err := t.cfg.Columns(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the columns of the query: %w", err)
	}
	var p schemaProblems
	var database string
	err = t.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		p = schemaProblems{}
		a, err := t.readPrivileges(ctx, conn)
		if err != nil {
			return err
		}
		database = a.Database
		if query, err = replaceUnknownTypesWithText(ctx, conn, query); err != nil {
			return err
		}
		columns := slices.Concat(query, t.vectorColumns(sample))
		switch {
		case a.Kind == "":
			t.suggestCreateTable(&p, a, columns)
		case a.Kind != "r" && a.Kind != "p":
			return &kafkasync.Fault{Class: kafkasync.Wait, What: "it is not an ordinary table", Fix: "set the store's postgres.table to another name"}
		case a.Usage: // names cannot be resolved otherwise
			if l, err = t.checkTableFitsQuery(ctx, conn, &p, columns); err != nil {
				return err
			}
		}
		t.checkPrivileges(&p, a)
		t.suggestCreateExtension(&p)
		return nil
	})
	if err != nil || len(p.what) == 0 {
		return l, err
	}
	fault := &kafkasync.Fault{
		Class: kafkasync.Wait, What: strings.Join(p.what, "; "),
		Fix: "run in the target's database " + quoteName(database) + ":\n" + strings.Join(p.sql, "\n"),
	}
	if p.needsReview {
		fault.Fix = "change the query; or review and " + fault.Fix
	}
	return nil, fault
}

// rolePrivileges is what the role may do with the table and the state schema.
type rolePrivileges struct {
	Role, Database string
	Kind           string // pg_class.relkind; "" if the table does not exist
	HasSchema      bool
	Usage, Writes  bool // privileges on the schema, and on the table
	HasStateSchema bool
	CreatesState   bool
}

const accessSQL = `SELECT current_user::text, current_database()::text, coalesce(c.relkind::text, ''), n.oid IS NOT NULL,
		coalesce(has_schema_privilege(n.oid, 'USAGE'), false),
		coalesce((SELECT bool_and(has_table_privilege(c.oid, p)) FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p), false),
		s.oid IS NOT NULL,
		coalesce(has_schema_privilege(s.oid, 'USAGE') AND has_schema_privilege(s.oid, 'CREATE'), has_database_privilege(current_database(), 'CREATE'))
	FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname = $1
	LEFT JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = $2 LEFT JOIN pg_namespace s ON s.nspname = $3`

func (t *target) readPrivileges(ctx context.Context, conn *pgx.Conn) (rolePrivileges, error) {
	rows, _ := conn.Query(ctx, accessSQL, t.schema, t.name, route.StateSchema) // rows has the error, too
	return pgx.CollectOneRow(rows, pgx.RowToStructByPos[rolePrivileges])
}

// replaceUnknownTypesWithText replaces the types that the target's database lacks, such as the
// source's enums, with text.
func replaceUnknownTypesWithText(ctx context.Context, conn *pgx.Conn, query []source.ResultColumn) ([]source.ResultColumn, error) {
	var known []string
	// Unlike to_regtype, this needs no privileges on the type's schema.
	err := conn.QueryRow(ctx, `SELECT ARRAY(SELECT format_type(oid, NULL) FROM pg_type
		WHERE typnamespace <> 'pg_catalog'::regnamespace AND typelem = 0 AND format_type(oid, NULL) = ANY ($1::text[]))`,
		userDefinedTypeNames(query)).Scan(&known)
	query = slices.Clone(query)
	for i, name := range userDefinedTypeNames(query) {
		if name != "" && !slices.Contains(known, name) {
			query[i].SQLType = "text"
		}
	}
	return query, err
}

// userDefinedTypeNames returns the name of each column's user-defined type, without a type
// modifier, or "" for a built-in type. For an array column it returns the element type.
func userDefinedTypeNames(query []source.ResultColumn) []string {
	names := make([]string, len(query))
	for i, c := range query {
		if schemaPrefix.MatchString(c.SQLType) {
			names[i] = typeModifier.ReplaceAllString(strings.TrimSuffix(c.SQLType, "[]"), "")
		}
	}
	return names
}

var (
	schemaPrefix = regexp.MustCompile(`^("([^"]|"")*"|[^".(]+)\.`)
	typeModifier = regexp.MustCompile(`\([^()"]*\)`)
)

func keyColumnList(query []source.ResultColumn) string {
	key := slices.DeleteFunc(slices.Clone(query), func(c source.ResultColumn) bool { return c.KeyOrder == 0 })
	slices.SortFunc(key, func(a, b source.ResultColumn) int { return a.KeyOrder - b.KeyOrder })
	return joinFormatted(key, func(_ int, c source.ResultColumn) string { return quoteName(c.Name) })
}

func (t *target) suggestCreateTable(p *schemaProblems, a rolePrivileges, query []source.ResultColumn) {
	if !a.HasSchema {
		p.sql = append(p.sql, "CREATE SCHEMA IF NOT EXISTS "+quoteName(t.schema)+";")
	}
	p.add("the table does not exist", "CREATE TABLE %s (%s, PRIMARY KEY (%s))", t.table,
		joinFormatted(query, func(_ int, c source.ResultColumn) string { return quoteName(c.Name) + " " + c.SQLType }), keyColumnList(query))
}

func (t *target) checkPrivileges(p *schemaProblems, a rolePrivileges) {
	role, before := quoteName(a.Role), len(p.sql)
	if !a.Usage {
		p.sql = append(p.sql, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", quoteName(t.schema), role))
	}
	if !a.Writes {
		p.sql = append(p.sql, fmt.Sprintf("GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s;", t.table, role))
	}
	if !a.CreatesState {
		if !a.HasStateSchema {
			p.sql = append(p.sql, "CREATE SCHEMA IF NOT EXISTS "+route.StateSchema+";")
		}
		p.sql = append(p.sql, fmt.Sprintf("GRANT USAGE, CREATE ON SCHEMA %s TO %s;", route.StateSchema, role))
	}
	if len(p.sql) > before && a.Kind != "" {
		p.what = append(p.what, "role "+a.Role+" lacks privileges")
	}
}

// checkTableFitsQuery compares an existing table with the query, and returns the layout for the
// query.
func (t *target) checkTableFitsQuery(ctx context.Context, conn *pgx.Conn, p *schemaProblems, query []source.ResultColumn) (*columnLayout, error) {
	table, err := t.readColumns(ctx, conn)
	if err != nil {
		return nil, err
	}
	var generation generationRow
	alter := "ALTER TABLE " + t.table
	for _, q := range query {
		generation.Columns = append(generation.Columns, q.Name)
		if findColumn(table, q.Name) == nil {
			p.add("the table has no column "+quoteName(q.Name), "%s ADD COLUMN %s %s", alter, quoteName(q.Name), q.SQLType)
		}
	}
	harmless := len(p.sql)
	for _, c := range table {
		name, at := quoteName(c.Name), slices.Index(generation.Columns, c.Name)
		switch {
		case at < 0 && c.Required && c.KeyOrder == 0:
			p.add("column "+name+" needs a value, but the query does not return the column", "%s ALTER COLUMN %s DROP NOT NULL", alter, name)
		case at < 0:
		case c.Generated:
			p.add("column "+name+" is generated, but the query returns the column", "%s DROP COLUMN %s, ADD COLUMN %[2]s %s", alter, name, query[at].SQLType)
		case t.canStoreVector(c, query[at].SQLType):
		case slices.Contains(t.cfg.Vectors, c.Name) && c.Type != "text":
			p.add(fmt.Sprintf("column %s has the type %s, but embed needs %s", name, c.Type, query[at].SQLType),
				"%s ALTER COLUMN %s TYPE %s USING NULL", alter, name, query[at].SQLType)
		case !canStoreType(c, query[at].SQLType):
			p.add(fmt.Sprintf("column %s has the type %s, but the query returns %s", name, c.Type, query[at].SQLType),
				"%s ALTER COLUMN %s TYPE %s USING %[2]s::%[3]s", alter, name, query[at].SQLType)
		}
	}
	err = t.findConflictingConstraints(ctx, conn, p, joinFormatted(primaryKey(table), func(_ int, c column) string { return quoteName(c.Name) }), keyColumnList(query))
	p.needsReview = len(p.sql) > harmless
	return t.newColumnLayout(generation, table), err
}

// canStoreType reports whether column c is safe for values of sqlType: Postgres either stores each
// value exactly or returns an error. An unsafe column could silently round a value.
func canStoreType(c column, sqlType string) bool {
	have, want := schemaPrefix.ReplaceAllString(c.Type, ""), schemaPrefix.ReplaceAllString(sqlType, "")
	unlimited := typeModifier.ReplaceAllString(want, "")
	integers := []string{"smallint", "integer", "bigint", "numeric"}
	switch at := slices.Index(integers, unlimited); {
	case have == want, have == unlimited, have == "text", have == "json" && want == "jsonb", have == "jsonb" && want == "json":
		return true
	case at >= 0: // MySQL's BOOL is an integer
		return slices.Index(integers, have) > at || have == "boolean" && at == 0
	}
	// A text value may also go into a string, enum or user-defined column, such as a uuid. The user
	// has chosen that column type, and Postgres rejects a text that the type cannot parse.
	return slices.Contains([]string{"text", "character varying"}, unlimited) && strings.Contains("SEU", c.Category)
}

// constraintsSQL lists the constraints that can block the store's writes: the primary key, foreign
// keys that reference the table, exclusion indexes, and unique indexes that do not include the
// primary key. Such a unique index fails when two rows swap their values, because the store writes
// rows one by one, in any order.
const constraintsSQL = `SELECT CASE WHEN contype = 'f' THEN 'f' WHEN condeferrable THEN 'd' ELSE 'p' END, conname::text,
		format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
	FROM pg_constraint WHERE conparentid = 0 AND (contype = 'f' AND confrelid = $1::text::regclass OR contype = 'p' AND conrelid = $1::text::regclass)
	UNION ALL
	SELECT 'u', i.indexrelid::regclass::text, CASE WHEN c.oid IS NULL THEN format('DROP INDEX %s', i.indexrelid::regclass)
		ELSE format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) END
	FROM pg_index i LEFT JOIN pg_constraint c ON c.conindid = i.indexrelid AND contype IN ('u', 'x')
	JOIN pg_index k ON k.indrelid = i.indrelid AND k.indisprimary
	WHERE i.indrelid = $1::text::regclass AND (i.indisexclusion OR i.indisunique
		AND NOT (i.indkey::int2[])[0:i.indnkeyatts - 1] @> (k.indkey::int2[])[0:k.indnkeyatts - 1])
	ORDER BY 1, 2`

func (t *target) findConflictingConstraints(ctx context.Context, conn *pgx.Conn, p *schemaProblems, tableKey, queryKey string) error {
	var kind, name, drop string
	wrongKey := tableKey != queryKey
	rows, _ := conn.Query(ctx, constraintsSQL, t.table) // rows has the error, too
	_, err := pgx.ForEachRow(rows, []any{&kind, &name, &drop}, func() error {
		switch {
		case kind == "f":
			p.add("the foreign key "+name+" references the table, so deletes could fail or cascade", "%s", drop)
		case kind == "u":
			p.add("the index "+name+" would reject two rows that exchange their values", "%s", drop)
		case kind == "d" || wrongKey:
			p.sql, wrongKey = append(p.sql, drop+";"), true
		}
		return nil
	})
	if wrongKey {
		p.add("the primary key must be ("+queryKey+"), and not deferrable", "ALTER TABLE %s ADD PRIMARY KEY (%s)", t.table, queryKey)
	}
	return err
}
