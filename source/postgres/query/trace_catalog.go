package query

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// traceCatalog implements trace.Catalog.
type traceCatalog struct {
	conn *pgx.Conn

	// functionSchemas are the schemas of the functions that the query may call. With SET
	// search_path, such a function may call others there by their bare names.
	functionSchemas []string
}

const namedRelationSQL = `SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = $2::name AND CASE $1::text WHEN '' THEN pg_table_is_visible(c.oid) ELSE n.nspname = $1::name END`

// Relation implements trace.Catalog.
func (c *traceCatalog) Relation(ctx context.Context, path []string) (*trace.Relation, error) {
	path = append([]string{""}, path...)

	var oid uint32
	err := c.conn.QueryRow(ctx, namedRelationSQL, path[len(path)-2], path[len(path)-1]).Scan(&oid)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return c.loadRelation(ctx, oid)
}

// relationSQL describes a relation. It includes the indexes of partitions, which the parent may
// lack, and partial indexes, so that the advice never asks for an index that exists.
//
// A view's revision has the xmin of its rule and of its row type, which a rename changes. That of
// pg_class would also change with GRANT.
const relationSQL = `WITH RECURSIVE tree (oid) AS (SELECT $1::oid UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT n.nspname, c.relname, rn.nspname, r.relname, c.relkind::text,
		CASE c.relkind WHEN 'v' THEN pg_get_viewdef(c.oid) ELSE '' END,
		coalesce((SELECT concat_ws('/', w.oid, w.xmin, t.xmin) FROM pg_rewrite w, pg_type t
			WHERE c.relkind = 'v' AND w.ev_class = c.oid AND w.rulename = '_RETURN' AND t.oid = c.reltype), ''),
		ARRAY(SELECT oid FROM tree WHERE oid <> c.oid AND c.relkind <> 'p' ORDER BY oid),
		(SELECT json_agg(ARRAY(SELECT coalesce(a.attname::text, '') FROM unnest(i.indkey::int2[]) WITH ORDINALITY k (attnum, n)
				LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum WHERE k.n <= i.indnkeyatts ORDER BY k.n))
			FROM pg_index i WHERE i.indisvalid AND i.indrelid = ANY(ARRAY(SELECT oid FROM tree WHERE oid = c.oid OR c.relkind = 'p')))
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid), c.oid) JOIN pg_namespace rn ON rn.oid = r.relnamespace WHERE c.oid = $1`

func (c *traceCatalog) loadRelation(ctx context.Context, oid uint32) (*trace.Relation, error) {
	r := &trace.Relation{}

	var schema, name, rootSchema, root, kind string
	var children []uint32
	err := c.conn.QueryRow(ctx, relationSQL, oid).Scan(&schema, &name, &rootSchema, &root, &kind, &r.View, &r.Revision, &children, &r.Indexes)
	if err != nil {
		return nil, err
	}

	r.Name = source.FullName(rootSchema, root)
	r.SQL = quoteName(schema, name)
	r.Partitioned = kind == "p"
	r.Schema = schema

	if r.Columns, err = c.loadColumns(ctx, oid, len(children) > 0); err != nil {
		return nil, err
	}
	if err := c.markColumnsRedefinedByChildren(ctx, r, oid); err != nil {
		return nil, err
	}

	for _, oid := range children {
		child, err := c.loadRelation(ctx, oid)
		if err != nil {
			return nil, err
		}
		r.Children = append(r.Children, child)
	}

	r.Unlogged = map[string]string{"m": "a materialized view", "f": "a foreign table", "S": "a sequence"}[kind]
	if r.Unlogged != "" || kind == "v" {
		return r, nil
	}
	return r, c.loadReplicaIdentity(ctx, r)
}

// overriddenSQL returns the generated columns for which a partition or an inheriting table has an
// expression of its own, as Postgres 16 and later allow.
const overriddenSQL = `WITH RECURSIVE tree (oid) AS (SELECT $1::oid UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT a.attname::text FROM tree t JOIN pg_attribute a ON a.attrelid = t.oid AND a.attgenerated <> ''
	JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
	GROUP BY a.attname HAVING count(DISTINCT pg_get_expr(d.adbin, d.adrelid)) > 1`

func (c *traceCatalog) markColumnsRedefinedByChildren(ctx context.Context, r *trace.Relation, oid uint32) error {
	if !slices.ContainsFunc(r.Columns, func(column trace.Column) bool { return column.Generated != "" }) {
		return nil
	}

	names, err := server.Collect(ctx, c.conn, pgx.RowTo[string], overriddenSQL, oid)
	for i := range r.Columns {
		r.Columns[i].Overridden = slices.Contains(names, r.Columns[i].Name)
	}
	return err
}

// loadReplicaIdentity sets the fields of r that describe what the WAL contains for the table's
// rows.
func (c *traceCatalog) loadReplicaIdentity(ctx context.Context, r *trace.Relation) error {
	t, err := catalog.LookUp(ctx, c.conn, r.Name)
	if t == nil {
		r.Unlogged = "a system table"
		return err
	}

	if err = t.LoadColumnsAndIndexes(ctx, c.conn); err == nil && t.Kind == 'p' {
		err = t.LoadPartitions(ctx, c.conn)
	}

	for _, leaf := range t.Leaves {
		r.PartitionSchemas = slicesx.AppendNew(r.PartitionSchemas, leaf.Schema)
	}

	switch {
	case t.IsUnlogged():
		r.Unlogged = "an unlogged table"
	case slices.ContainsFunc(t.Leaves, func(h catalog.Relation) bool { return h.Kind == 'f' }):
		r.Unlogged = "a table with a foreign partition"
	}

	partial := slices.DeleteFunc(t.LeafPartitionsOrSelf(), func(h catalog.Relation) bool { return h.Identity == 'f' })
	r.Identity = t.IdentityColumns()
	r.WholeRow = len(partial) == 0

	// Do not advise REPLICA IDENTITY FULL if a publication may omit some of the table's columns.
	// Postgres would then reject the application's UPDATE and DELETE.
	if !slices.ContainsFunc(partial, func(h catalog.Relation) bool { return h.UnsentIfFull }) {
		for _, h := range partial {
			r.IdentityFix = strings.TrimSpace(r.IdentityFix + "\n" + h.AdviseReplicaIdentityFull().Text.String())
			r.IdentitySQL += h.AdviseReplicaIdentityFull().SQL
		}
		r.IdentityAlternative = t.AdviseIndexInsteadOfFull
	}
	return err
}

// labelRevisionSQL returns the xmin of each enum label in the type of the column a, also inside
// domains, arrays and composite types, or NULL if there is none. The subqueries are correlated, so
// that they use indexes.
const labelRevisionSQL = `CASE WHEN a.atttypid >= 16384 THEN (
	WITH RECURSIVE part (oid) AS (SELECT a.atttypid UNION SELECT unnest((
		SELECT ARRAY[t.typbasetype, t.typelem] || ARRAY(SELECT f.atttypid FROM pg_attribute f WHERE f.attrelid = t.typrelid AND f.attnum > 0)
		FROM pg_type t WHERE t.oid = p.oid)) FROM part p)
	SELECT string_agg((SELECT string_agg(e.xmin::text, ',' ORDER BY e.oid) FROM pg_enum e WHERE e.enumtypid = p.oid), ',' ORDER BY p.oid)
	FROM part p) END`

// hasInstantSQL is a condition for the types in the column oid of a CTE named asked. It holds if
// one is timestamptz or timetz, or a domain, array, range or composite type over those.
const hasInstantSQL = `EXISTS (WITH RECURSIVE part (oid) AS (SELECT oid FROM asked UNION SELECT unnest((
		SELECT ARRAY[t.typbasetype, t.typelem] || ARRAY(SELECT f.atttypid FROM pg_attribute f WHERE f.attrelid = t.typrelid AND f.attnum > 0)
			|| ARRAY(SELECT r.rngsubtype FROM pg_range r WHERE t.oid IN (r.rngtypid, r.rngmultitypid))
		FROM pg_type t WHERE t.oid = p.oid)) FROM part p)
	SELECT FROM part WHERE oid IN ('timestamptz'::regtype, 'timetz'::regtype))`

// returnsInstantSQL is for MayReturnInstant. proallargtypes has the output parameters.
const returnsInstantSQL = `WITH asked (oid) AS (
		SELECT unnest(prorettype || proallargtypes) FROM pg_proc WHERE proname = $1::name
		UNION SELECT oid FROM pg_type WHERE typname = $1::name)
	SELECT ` + hasInstantSQL

// MayReturnInstant implements trace.Catalog.
func (c *traceCatalog) MayReturnInstant(ctx context.Context, name string) (may bool, err error) {
	err = c.conn.QueryRow(ctx, returnsInstantSQL, name).Scan(&may)
	return may, err
}

// tracedColumnsSQL describes the columns of a table. For a column whose type is a domain, it also
// returns the underlying type. The last result columns list the labels of an enum type and the
// fields of a composite type, and their revision, so that a change to them can be detected.
const tracedColumnsSQL = `SELECT a.attname, format_type(a.atttypid, a.atttypmod), format_type(b.oid, NULL), b.typtype = 'e',
		CASE WHEN a.attcollation IN (0, t.typcollation) THEN '' ELSE ' COLLATE ' || a.attcollation::regcollation END,
		coalesce(l.collisdeterministic, true), a.attnotnull AND nn.oid IS NULL,
		coalesce((SELECT pg_get_expr(d.adbin, d.adrelid) FROM pg_attrdef d WHERE a.attgenerated <> '' AND d.adrelid = a.attrelid AND d.adnum = a.attnum), ''),
		concat(ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid IN (b.oid, b.typelem) ORDER BY e.enumsortorder),
			ARRAY(SELECT f.attname FROM pg_attribute f WHERE f.attrelid = b.typrelid AND f.attnum > 0 ORDER BY f.attnum)),
		coalesce(` + labelRevisionSQL + `, ''),
		(WITH asked (oid) AS (SELECT a.atttypid) SELECT ` + hasInstantSQL + `)
	FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid JOIN pg_type b ON b.oid = coalesce(nullif(t.typbasetype, 0), t.oid)
	LEFT JOIN pg_collation l ON l.oid = a.attcollation` + catalog.JoinUnvalidated + `
	WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum`

func (c *traceCatalog) loadColumns(ctx context.Context, oid uint32, inherited bool) ([]trace.Column, error) {
	rows, _ := c.conn.Query(ctx, tracedColumnsSQL, oid) // CollectRows returns the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (column trace.Column, err error) {
		var base, collate string
		var enum, deterministic bool
		err = row.Scan(&column.Name, &column.Type, &base, &enum, &collate, &deterministic, &column.NotNull, &column.Generated,
			&column.Definition, &column.Revision, &column.Instant)

		column.Type += collate
		column.Family = base
		column.NotNull = column.NotNull && !inherited // a child may have dropped the constraint

		switch base {
		case "smallint", "integer", "bigint":
			column.Family = "integer"
			column.Exact = true
			column.Bits = map[string]int{"smallint": 15, "integer": 31, "bigint": 63}[base]
		case "uuid", "boolean", "bytea", "date", "time without time zone", "timestamp without time zone", "timestamp with time zone":
			column.Exact = true
		case "numeric", "real", "double precision", "interval":
		case "text", "character varying":
			column.Family = trace.FamilyText
			column.Exact = deterministic
			column.Textual = true
			if !deterministic {
				column.Family += collate + " nondeterministic"
			}
		default:
			column.Family = base + collate
			column.Exact = enum
			column.Textual = !enum
		}
		return column, err
	})
}

// functionsSQL describes the functions that a name can call: functions with that name, and the
// functions that implement operators with that name. For ::, it describes the functions of
// user-defined casts. For an aggregate, it adds the support functions. Built-in and extension
// functions are trusted to declare their volatility correctly.
//
// The last column is false for a function that needs its schema's name to be called.
const functionsSQL = `WITH named AS (
		SELECT oid FROM pg_proc WHERE proname = $1::name
		UNION SELECT oprcode FROM pg_operator WHERE oprname = $1::name AND oid >= 16384
		UNION SELECT castfunc FROM pg_cast WHERE $1::name IN ('::', 'cast') AND oid >= 16384)
	SELECT p.prokind IN ('a', 'w'), p.proretset, p.provolatile::text, l.lanname::text,
		p.oid < 16384 OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'),
		CASE WHEN p.oid < 16384 THEN '' ELSE concat(pg_get_function_arguments(p.oid), E';\n', p.prosrc, pg_get_function_sqlbody(p.oid)) END,
		concat(p.oid, '/', p.xmin), n.nspname, p.proname <> $1::name OR n.nspname = ANY(current_schemas(true))
	FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN pg_namespace n ON n.oid = p.pronamespace
	WHERE p.oid = ANY(ARRAY(SELECT oid FROM named
		UNION SELECT unnest(ARRAY[aggtransfn, aggfinalfn]::oid[]) FROM pg_aggregate WHERE aggfnoid IN (SELECT oid FROM named WHERE oid >= 16384)))
	ORDER BY p.oid`

// Function implements trace.Catalog.
func (c *traceCatalog) Function(ctx context.Context, t *sqltree.Token) (f trace.Function, err error) {
	name := t.Text
	if t.Kind == sqltree.Name {
		name = t.Path[len(t.Path)-1]
	}

	if t.Is("json_arrayagg", "json_objectagg") { // these are syntax, so pg_proc lacks them
		return trace.Function{Aggregate: true}, nil
	}

	var aggregate, set, trusted, visible bool
	var volatility, language, body, revision, schema string
	rows, _ := c.conn.Query(ctx, functionsSQL, name) // ForEachRow returns the error

	_, err = pgx.ForEachRow(rows, []any{&aggregate, &set, &volatility, &language, &trusted, &body, &revision, &schema, &visible}, func() error {
		f.Aggregate = f.Aggregate || aggregate
		f.SetReturning = f.SetReturning || set && t.Kind == sqltree.Name

		// A namesake in another schema must not count, or each new tenant would start a pass.
		if !trusted && (visible || slices.Contains(t.Path, schema) || slices.Contains(c.functionSchemas, schema)) {
			f.Revisions = append(f.Revisions, revision)
			c.functionSchemas = slicesx.AppendNew(c.functionSchemas, schema)
		}

		compiled := language == "c" || language == "internal"
		switch {
		case body == "":
			// A stable built-in function depends only on settings, unless it reads tables or the
			// catalog.
			reads := strings.Contains(name, "_to_xml") || strings.HasPrefix(name, "pg_") || strings.HasSuffix(name, "_description")
			f.Volatile = f.Volatile || volatility == "v" || volatility == "s" && reads
		case trusted && volatility == "i":
		case compiled:
			// A STABLE function written in C is assumed to read tables, as crosstab does, so its
			// result can change unnoticed. The exception is an extension's function that returns a
			// single value, such as unaccent: it is STABLE only because it depends on settings.
			f.Volatile = f.Volatile || volatility == "v" || volatility == "s" && (set || !trusted)
		default:
			f.Volatile = f.Volatile || language != "sql" && language != "plpgsql"
			f.Bodies = append(f.Bodies, body)
		}
		return nil
	})
	return f, err
}
