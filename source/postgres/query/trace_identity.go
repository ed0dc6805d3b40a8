package query

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// maxNewPartitions is how many of the newest partitions are checked for being empty. DDL on a
// query's tables normally triggers a pass. Adding empty partitions does not, as long as at most
// this many were added since the last check (see source.Trace.Earlier).
const maxNewPartitions = 64

// maxListedPartitions bounds source.Trace.Partitions, which is stored. Retention removes the oldest
// partitions. The loss of another counts as any other DDL.
const maxListedPartitions = 256

// relationRowsSQL returns a row for each of the given tables, their partitions and their
// children. DDL on a relation changes its row. The newest relations come first. For the first $3
// relations, the last column says whether the relation is an empty partition.
//
// The row includes the xmin of catalog rows, which reveals even DDL that was later undone, such
// as a partition that was detached, loaded and attached. VACUUM FREEZE does not change that xmin.
// pg_class.xmin is left out, because the harmless CREATE INDEX and GRANT change it. The columns of
// a partition are left out, because they are those of its parent.
const relationRowsSQL = `WITH RECURSIVE tree (oid, link) AS (
		SELECT c.oid, '' FROM unnest($1::text[], $2::text[]) asked (nspname, relname)
			JOIN pg_namespace n ON n.nspname = asked.nspname::name
			JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = asked.relname::name
		UNION SELECT i.inhrelid, concat(i.inhparent, '/', i.xmin)
			FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT n.nspname, c.relname, concat_ws(' ', c.oid, c.relfilenode, c.relnamespace, quote_ident(c.relname), t.link),
		a.versions, a.names, c.oid, c.relispartition,
		CASE WHEN c.relispartition AND row_number() OVER (ORDER BY c.oid DESC, t.link) <= $3
			THEN coalesce(pg_relation_size(c.oid) = 0, false) ELSE false END
	FROM tree t JOIN pg_class c ON c.oid = t.oid JOIN pg_namespace n ON n.oid = c.relnamespace
	CROSS JOIN LATERAL (SELECT array_agg(concat(a.attnum, '/', a.xmin) ORDER BY a.attnum) AS versions,
			array_agg(CASE WHEN a.attisdropped THEN '' ELSE a.attname::text END ORDER BY a.attnum) AS names
		FROM pg_attribute a WHERE NOT c.relispartition AND a.attrelid = c.oid AND a.attnum > 0) a
	ORDER BY c.oid DESC, t.link`

// relationRow is a row of relationRowsSQL.
type relationRow struct {
	Schema, Name     string
	Storage          string
	Versions         []string // of each column
	Columns          []string // "" for a dropped column
	OID              uint32
	IsPartition      bool
	IsEmptyPartition bool
}

// hash hashes the relation with some columns. Another format would start a pass after an upgrade.
func (r *relationRow) hash(versions []string) uint64 {
	sum := sha256.Sum256([]byte(r.Storage + " {" + strings.Join(versions, ",") + "}"))
	return binary.BigEndian.Uint64(sum[:])
}

// usedVersions returns the versions of the columns that the query may use. A dropped column has
// lost its name, so it counts as used.
func (r *relationRow) usedVersions(t *source.Trace) (versions []string) {
	for i, column := range r.Columns {
		if column == "" || t.MayUse(source.FullName(r.Schema, r.Name), column) {
			versions = append(versions, r.Versions[i])
		}
	}
	return versions
}

// fingerprintTables sets t.Identity and t.UsedIdentity to hashes of the catalog rows of a query's
// tables, to detect DDL that the WAL does not report.
//
// Relations whose changes are not in the WAL, such as materialized views, are left out. Otherwise
// every REFRESH MATERIALIZED VIEW would change the hash. Their DDL is still noticed, because all
// documents of such a query are regularly compared with the database.
func fingerprintTables(ctx context.Context, conn *pgx.Conn, t *source.Trace, tenant string) error {
	var schemas, names []string
	for i := range t.Tables {
		d := &t.Tables[i]
		if schema, name := source.SplitName(d.Table); !d.Unlogged && schema != tenant {
			schemas = append(schemas, schema)
			names = append(names, name)
		}
	}

	relations, err := server.Collect(ctx, conn, pgx.RowToStructByPos[relationRow], relationRowsSQL, schemas, names, maxNewPartitions)
	if err != nil {
		return fmt.Errorf("reading the catalog rows of the query's tables: %w", err)
	}

	// The hash of a set of relations is the XOR of their hashes, so that one can also be removed.
	var all, used uint64
	t.Partitions = map[uint32]uint64{}
	for _, r := range slices.Backward(relations) {
		all ^= r.hash(r.Versions)
		used ^= r.hash(r.usedVersions(t))

		if r.IsPartition && len(t.Partitions) < maxListedPartitions {
			t.Partitions[r.OID] ^= r.hash(r.Versions)
		}
	}
	t.Identity = source.FormatIdentity(all)
	t.UsedIdentity = source.FormatIdentity(used)

	for _, r := range relations {
		if r.IsEmptyPartition {
			all ^= r.hash(r.Versions)
			t.Earlier = append(t.Earlier, source.FormatIdentity(all))
		}
	}
	return nil
}
