package postgres

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const namesInUseSQL = `SELECT wanted.name FROM unnest($1::text[], $2::text[], $3::text[]) AS wanted(name, nspname, relname)
	JOIN pg_namespace n ON n.nspname = wanted.nspname::name
	JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.relname::name`

const viewsOfSQL = `SELECT wanted.name
	FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[]) AS wanted(name, nspname, relname, of_nspname, of_relname)
	JOIN pg_namespace n ON n.nspname = wanted.nspname::name
	JOIN pg_class v ON v.relnamespace = n.oid AND v.relname = wanted.relname::name AND v.relkind = 'v'
	JOIN pg_namespace tn ON tn.nspname = wanted.of_nspname::name
	JOIN pg_class t ON t.relnamespace = tn.oid AND t.relname = wanted.of_relname::name
	WHERE EXISTS (SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
		WHERE r.ev_class = v.oid AND d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid)`

// largerTablesSQL adds up the partitions of each table. Until a table's first ANALYZE, only the
// count of its live rows is known.
const largerTablesSQL = `WITH RECURSIVE tree (name, oid) AS (
		SELECT wanted.name, c.oid FROM unnest($1::text[], $2::text[], $3::text[]) AS wanted(name, nspname, relname)
		JOIN pg_namespace n ON n.nspname = wanted.nspname::name
		JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.relname::name
		UNION ALL
		SELECT t.name, i.inhrelid FROM tree t JOIN pg_class c ON c.oid = t.oid AND c.relkind = 'p' JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT t.name FROM tree t JOIN pg_class c ON c.oid = t.oid AND c.relkind = 'r'
	GROUP BY t.name HAVING sum(greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid))) > $4::bigint`

// NamesInUse implements source.NameChecker.
func (s *Source) NamesInUse(ctx context.Context, names []string) ([]string, error) {
	schemas, tables := splitNames(names)
	return s.findNames(ctx, namesInUseSQL, names, schemas, tables)
}

// ViewsOf implements source.ViewFinder.
func (s *Source) ViewsOf(ctx context.Context, tables map[string]string) ([]string, error) {
	names := slices.Sorted(maps.Keys(tables))
	schemas, views := splitNames(names)
	ofSchemas, ofTables := splitNames(slicesx.Map(names, func(name string) string { return tables[name] }))
	return s.findNames(ctx, viewsOfSQL, names, schemas, views, ofSchemas, ofTables)
}

// TablesLargerThan implements source.Sizer.
func (s *Source) TablesLargerThan(ctx context.Context, names []string, rows int64) ([]string, error) {
	schemas, tables := splitNames(names)
	return s.findNames(ctx, largerTablesSQL, names, schemas, tables, rows)
}

func splitNames(names []string) (schemas, tables []string) {
	schemas = make([]string, len(names))
	tables = make([]string, len(names))
	for i, name := range names {
		schemas[i], tables[i] = source.SplitName(name)
	}
	return schemas, tables
}

func (s *Source) findNames(ctx context.Context, sql string, args ...any) ([]string, error) {
	conn, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	used, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, server.Classify(err, "looking up tables by name")
	}
	return used, nil
}
