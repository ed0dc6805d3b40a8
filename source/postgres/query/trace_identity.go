package query

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// maxNewPartitions is how many of the newest partitions are checked for being empty. DDL on a
// query's tables normally triggers a pass. Adding empty partitions does not, as long as at most
// this many were added since the last check (see source.Trace.Earlier).
const maxNewPartitions = 64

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
		a.versions, a.names,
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
	IsEmptyPartition bool
}

// describe returns the text that is hashed. Another format would start a pass after an upgrade.
func (r *relationRow) describe(versions []string) string {
	return r.Storage + " {" + strings.Join(versions, ",") + "}"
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

	var all, used relationSetHash
	for _, r := range relations {
		all.addOrRemoveRelation(r.describe(r.Versions))
		used.addOrRemoveRelation(r.describe(r.usedVersions(t)))
	}
	t.Identity = all.String()
	t.UsedIdentity = used.String()

	for _, r := range relations {
		if r.IsEmptyPartition {
			all.addOrRemoveRelation(r.describe(r.Versions))
			t.Earlier = append(t.Earlier, all.String())
		}
	}
	return nil
}

// relationSetHash is the hash of a set of relations. It is the XOR of their hashes, so that a
// relation can also be removed.
type relationSetHash [8]byte

// addOrRemoveRelation adds the relation to the set, or removes it if it is already in the set.
func (s *relationSetHash) addOrRemoveRelation(relation string) {
	hash := sha256.Sum256([]byte(relation))
	for i := range s {
		s[i] ^= hash[i]
	}
}

func (s *relationSetHash) String() string { return hex.EncodeToString(s[:]) }
