package catalog

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// readableSQL reports whether a relation exists, and the role may read it. to_regclass would fail
// for a schema that the role may not use.
const readableSQL = `SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname = $1::name AND c.relname = $2::name
	  AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT'))`

// HasCitus reports whether the database has the catalog of the extension Citus.
func HasCitus(ctx context.Context, conn *pgx.Conn) (bool, error) {
	return server.QueryValue[bool](ctx, conn, "looking for Citus", readableSQL, "pg_catalog", "pg_dist_partition")
}

// DistributedTables returns the OIDs of the tables whose rows Citus keeps in shards: distributed
// tables, reference tables, and the local tables that it manages.
func DistributedTables(ctx context.Context, conn *pgx.Conn) (map[uint32]bool, error) {
	if has, err := HasCitus(ctx, conn); !has {
		return nil, err
	}

	oids, err := server.Collect(ctx, conn, pgx.RowTo[uint32], "SELECT logicalrelid::oid FROM pg_catalog.pg_dist_partition")
	return slicesx.Set(oids), server.Classify(err, "listing the tables of Citus")
}

// Hypertables returns the names of the tables whose rows TimescaleDB keeps in chunks.
func Hypertables(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	const doing = "listing the hypertables of TimescaleDB"
	if has, err := server.QueryValue[bool](ctx, conn, doing, readableSQL, "timescaledb_information", "hypertables"); !has {
		return nil, err
	}

	names, err := server.Collect(ctx, conn, func(row pgx.CollectableRow) (string, error) {
		var schema, name string
		err := row.Scan(&schema, &name)
		return source.FullName(schema, name), err
	}, "SELECT hypertable_schema, hypertable_name FROM timescaledb_information.hypertables")
	return names, server.Classify(err, doing)
}
