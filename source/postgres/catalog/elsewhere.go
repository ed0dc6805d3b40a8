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

// Child is a table that inherits from another, and is no partition.
type Child struct {
	OID, ParentOID uint32
	Name, Parent   string
}

const childrenSQL = `SELECT c.oid, p.oid, cn.nspname, c.relname, pn.nspname, p.relname
	FROM pg_class p JOIN pg_namespace pn ON pn.oid = p.relnamespace JOIN pg_inherits i ON i.inhparent = p.oid
	JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace cn ON cn.oid = c.relnamespace
	WHERE p.relkind = 'r' AND p.relhassubclass AND c.relpersistence <> 't' ORDER BY c.oid`

// Children returns all inheriting tables, the oldest first.
func Children(ctx context.Context, conn *pgx.Conn) ([]Child, error) {
	children, err := server.Collect(ctx, conn, func(row pgx.CollectableRow) (c Child, err error) {
		var schema, name, parentSchema, parent string
		err = row.Scan(&c.OID, &c.ParentOID, &schema, &name, &parentSchema, &parent)
		c.Name = source.FullName(schema, name)
		c.Parent = source.FullName(parentSchema, parent)
		return c, err
	}, childrenSQL)
	return children, server.Classify(err, "listing child tables")
}

const filledChildrenSQL = `SELECT child FROM unnest($1::oid[], $2::oid[]) t (child, parent)
	WHERE CASE WHEN pg_relation_size(parent) = 0 THEN pg_relation_size(child) > 0 END`

// FilledChildrenOfEmptyParents returns those of the children that take space while their parent
// takes none. It fails with SQLSTATE 55P03 if one of the tables is locked.
func FilledChildrenOfEmptyParents(ctx context.Context, conn *pgx.Conn, children []Child) ([]Child, error) {
	if len(children) == 0 {
		return nil, nil
	}
	oids := slicesx.Map(children, func(c Child) uint32 { return c.OID })
	parents := slicesx.Map(children, func(c Child) uint32 { return c.ParentOID })

	var found []uint32
	err := server.WithSettings(ctx, conn, "SET LOCAL lock_timeout = 100", func() (err error) {
		found, err = server.Collect(ctx, conn, pgx.RowTo[uint32], filledChildrenSQL, oids, parents)
		return err
	})

	filled := slicesx.Set(found)
	return slicesx.Filter(children, func(c Child) bool { return filled[c.OID] }), server.Classify(err, "checking whether tables are empty")
}
