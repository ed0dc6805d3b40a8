package query

import (
	"context"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// catalogVersionSQL hashes the catalogs that an analysis reads, and the number of digits in each
// table's row count. DDL gives each row that it writes a new xmin, whereas VACUUM and ANALYZE keep
// it. Temporary tables are left out, because sessions create and drop them all the time.
//
// With thousands of tables, that would cost more than the analyses, so there is no version.
const (
	hashRowsSQL       = `SELECT sum(hashtext(xmin::text)) FROM `
	catalogVersionSQL = `WITH temps AS MATERIALIZED (SELECT oid, relnamespace FROM pg_class WHERE relpersistence = 't')
	SELECT CASE WHEN pg_relation_size('pg_catalog.pg_attribute') > 16 * 1024 * 1024 THEN '' ELSE concat(
		(` + hashRowsSQL + `pg_class WHERE relpersistence <> 't'), '/',
		(` + hashRowsSQL + `pg_attribute WHERE attnum > 0 AND attrelid NOT IN (SELECT oid FROM temps)), '/',
		(` + hashRowsSQL + `pg_attrdef WHERE adrelid NOT IN (SELECT oid FROM temps)), '/',
		(` + hashRowsSQL + `pg_constraint WHERE conrelid NOT IN (SELECT oid FROM temps)), '/',
		(` + hashRowsSQL + `pg_index WHERE indrelid NOT IN (SELECT oid FROM temps)), '/',
		(` + hashRowsSQL + `pg_inherits WHERE inhrelid NOT IN (SELECT oid FROM temps)), '/',
		(` + hashRowsSQL + `pg_type WHERE typnamespace NOT IN (SELECT relnamespace FROM temps)), '/',
		(` + hashRowsSQL + `pg_namespace WHERE nspname !~ '^pg_(toast_)?temp_'), '/',
		(` + hashRowsSQL + `pg_rewrite), '/', (` + hashRowsSQL + `pg_policy), '/', (` + hashRowsSQL + `pg_enum), '/',
		(` + hashRowsSQL + `pg_proc), '/', (` + hashRowsSQL + `pg_operator), '/', (` + hashRowsSQL + `pg_cast), '/',
		(` + hashRowsSQL + `pg_collation), '/', (` + hashRowsSQL + `pg_extension), '/', (` + hashRowsSQL + `pg_auth_members), '/',
		(` + hashRowsSQL + `pg_publication), '/', (` + hashRowsSQL + `pg_publication_rel), '/',
		(SELECT sum(hashtext(concat(oid, ' ', length((greatest(reltuples::bigint, pg_stat_get_live_tuples(oid), 100) - 1)::text))))
			FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence <> 't' AND oid >= 16384), '/',
		(SELECT concat(rolsuper, rolinherit, rolbypassrls) FROM pg_roles WHERE rolname = current_user), '/',
		current_setting('search_path')) END`
)

// CatalogVersion implements trace.SessionConn.
func (c *documentConn) CatalogVersion(ctx context.Context) (string, error) {
	return server.QueryValue[string](ctx, c.conn, "checking for schema changes", catalogVersionSQL)
}
