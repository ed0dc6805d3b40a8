package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// rolePrivileges is what the role may do with the table and the state schema.
type rolePrivileges struct {
	Role, Database string
	Table          uint32 // the OID; 0 if the table does not exist
	Kind           string // pg_class.relkind; "" if the table does not exist
	HasSchema      bool
	Usage, Writes  bool // privileges on the schema, and on the table
	HasStateSchema bool
	CreatesState   bool
	HasState       bool   // both state tables exist
	VectorSchema   string // of pgvector, quoted; "" if the extension is not installed

	loaded bool // a store has begun to load the table
}

const accessSQL = `SELECT current_user::text, current_database()::text,
	coalesce(c.oid, 0), coalesce(c.relkind::text, ''), n.oid IS NOT NULL,
		coalesce(has_schema_privilege(n.oid, 'USAGE'), false),
		coalesce((SELECT bool_and(has_table_privilege(c.oid, p)) FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p), false),
		s.oid IS NOT NULL,
		coalesce(has_schema_privilege(s.oid, 'USAGE') AND has_schema_privilege(s.oid, 'CREATE'),
			has_database_privilege(current_database(), 'CREATE')),
		(SELECT count(*) = 2 FROM pg_class WHERE relnamespace = s.oid AND relname = ANY ($4::name[])),
		coalesce((SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'vector'), '')
	FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname = $1
	LEFT JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = $2 LEFT JOIN pg_namespace s ON s.nspname = $3`

func (t *tableTarget) readPrivileges(ctx context.Context, conn *session) (rolePrivileges, error) {
	rows := conn.Query(ctx, accessSQL, t.schema, t.name, route.StateSchema, t.stateTableNames())
	a, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[rolePrivileges])
	if err != nil || !a.HasState {
		return a, err
	}

	generation, err := t.readGenerationRow(ctx, conn)
	if sqlState(err) == missingPrivilege { // another role has loaded it
		a.loaded = true
		return a, nil
	}
	a.loaded = generation.Name != ""
	return a, err
}

// qualify adds the schema to a type of pgvector that is not on the default search_path.
func (p rolePrivileges) qualify(sqlType string) string {
	if name, _, _ := strings.Cut(sqlType, "("); (name == "vector" || name == "halfvec") && p.VectorSchema != "" && p.VectorSchema != "public" {
		return p.VectorSchema + "." + sqlType
	}
	return sqlType
}

// grantsSQL lists what the role lacks besides the privileges on the table $1 and its schema, each
// with a remark: the schemas $2 and those of the key's operators, the sequences behind the columns
// other than $3, a row security policy, and the state tables $5 and functions $6 in schema $4.
const grantsSQL = `SELECT format('GRANT USAGE ON SCHEMA %I TO %I;', nspname, current_user), '' FROM pg_namespace n
	WHERE NOT has_schema_privilege(oid, 'USAGE') AND (quote_ident(nspname) || '.' = ANY ($2::text[])
		OR oid IN (SELECT opcnamespace FROM pg_index JOIN pg_opclass o ON o.oid = ANY (indclass::oid[])
			WHERE indrelid = $1::oid AND indisprimary))
	UNION
	SELECT format('GRANT USAGE ON SEQUENCE %s TO %I;', s.oid::regclass, current_user), ''
	FROM pg_attrdef d JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
	JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid AND refclassid = 'pg_class'::regclass
		JOIN pg_class s ON s.oid = refobjid
	WHERE adrelid = $1 AND attname <> ALL ($3::name[])
		AND CASE WHEN relkind = 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') END
	UNION
	SELECT format('CREATE POLICY %I ON %s TO %I USING (true);', 'kafkasync_' || current_user, $1::regclass, current_user),
		'row security lets it write no rows'
	WHERE row_security_active($1) AND NOT EXISTS (SELECT FROM pg_policy, unnest(polroles) r
		WHERE polrelid = $1 AND polpermissive AND polcmd IN ('*', 'a') AND CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)
	UNION
	SELECT format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I;', oid::regclass, current_user),
		'the store''s state belongs to role ' || relowner::regrole
	FROM pg_class, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p
	WHERE relnamespace = to_regnamespace($4) AND relname = ANY ($5::name[]) AND NOT has_table_privilege(oid, p)
	UNION
	SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I;', oid::regprocedure, current_user),
		'the store''s state belongs to role ' || proowner::regrole
	FROM pg_proc WHERE pronamespace = to_regnamespace($4) AND starts_with($4 || '.' || proname, $6)
		AND NOT has_function_privilege(oid, 'EXECUTE')
	ORDER BY 1`

func (t *tableTarget) checkPrivileges(
	ctx context.Context, conn *session, p *schemaProblems, a rolePrivileges, query []source.ResultColumn,
) error {
	role := quoteName(a.Role)
	before := len(p.sql)
	if !a.Usage {
		p.sql = append(p.sql, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", quoteName(t.schema), role))
	}
	if !a.Writes {
		p.sql = append(p.sql, fmt.Sprintf("GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s;", t.table, role))
	}
	if !a.CreatesState {
		suggestStateSchema(p, a)
	}

	table, err := t.readColumns(ctx, conn)
	if err != nil {
		return err
	}

	// Writes cast to the type that each column has once the table fits the query.
	schemas := slicesx.Map(query, func(q source.ResultColumn) string {
		if c := findColumn(table, q.Name); c != nil && (canStoreType(*c, q.SQLType) || t.canStoreVector(*c, q.SQLType)) {
			return schemaPrefix.FindString(c.Type)
		}
		return schemaPrefix.FindString(a.qualify(q.SQLType))
	})
	written := source.ColumnNames(query)

	what := []string{"role " + a.Role + " lacks privileges"}
	var grant, remark string
	rows := conn.Query(ctx, grantsSQL, a.Table, schemas, written, route.StateSchema, t.stateTableNames(), t.prefix+"_write_")
	_, err = pgx.ForEachRow(rows, []any{&grant, &remark}, func() error {
		p.sql = append(p.sql, grant)
		if remark != "" && !slices.Contains(what, remark) {
			what = append(what, remark)
		}
		return nil
	})

	if len(p.sql) > before && a.Kind != "" {
		p.what = append(p.what, what...)
	}
	return err
}

func suggestStateSchema(p *schemaProblems, a rolePrivileges) {
	if !a.HasStateSchema {
		p.sql = append(p.sql, "CREATE SCHEMA IF NOT EXISTS "+route.StateSchema+";")
	}
	p.sql = append(p.sql, fmt.Sprintf("GRANT USAGE, CREATE ON SCHEMA %s TO %s;", route.StateSchema, quoteName(a.Role)))
}
