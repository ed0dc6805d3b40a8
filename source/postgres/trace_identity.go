package postgres

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// maxNewPartitions is how many new, empty partitions count as harmless DDL (source.Trace.Earlier).
// If more are created between two analyses of a query, all its documents are compared again.
const maxNewPartitions = 64

// relationRowsSQL describes the catalog rows of some tables and of their partitions and children,
// the newest relation first. It also reports which of the newest $3 are empty partitions.
//
// The xmin of a catalog row reveals DDL that was undone again, such as a partition that was
// detached, loaded and attached. Freezing keeps xmin. pg_class.xmin is left out because CREATE
// INDEX and GRANT change it. A partition has the columns of its parent.
const relationRowsSQL = `WITH RECURSIVE tree (oid, link) AS (
		SELECT c.oid, '' FROM unnest($1::text[], $2::text[]) asked (nspname, relname)
			JOIN pg_namespace n ON n.nspname = asked.nspname::name
			JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = asked.relname::name
		UNION SELECT i.inhrelid, concat(i.inhparent, '/', i.xmin)
			FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT concat_ws(' ', c.oid, c.relfilenode, c.relnamespace, quote_ident(c.relname), t.link,
			ARRAY(SELECT concat(a.attnum, '/', a.xmin) FROM pg_attribute a
				WHERE NOT c.relispartition AND a.attrelid = c.oid AND a.attnum > 0 ORDER BY a.attnum)),
		CASE WHEN c.relispartition AND row_number() OVER (ORDER BY c.oid DESC, t.link) <= $3
			THEN coalesce(pg_relation_size(c.oid) = 0, false) ELSE false END
	FROM tree t JOIN pg_class c ON c.oid = t.oid ORDER BY c.oid DESC, t.link`

// fingerprintTables sets t.Identity to a hash of the catalog rows of a query's tables, to detect
// DDL that the WAL does not report. Tables that the WAL omits are left out: their documents are
// reconciled regularly anyway, and each refresh of a materialized view gives the view a new file.
func fingerprintTables(ctx context.Context, conn *pgx.Conn, t *source.Trace) error {
	var schemas, names []string
	for i := range t.Tables {
		if d := &t.Tables[i]; !d.Unlogged {
			schema, name := source.SplitName(d.Table)
			schemas, names = append(schemas, schema), append(names, name)
		}
	}
	var sum relationSetHash
	var empty []string
	var relation string
	var isEmpty bool
	// ForEachRow returns the error.
	rows, _ := conn.Query(ctx, relationRowsSQL, schemas, names, maxNewPartitions)
	_, err := pgx.ForEachRow(rows, []any{&relation, &isEmpty}, func() error {
		if sum.addOrRemove(relation); isEmpty {
			empty = append(empty, relation)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("reading the catalog rows of the query's tables: %w", err)
	}
	t.Identity = sum.String()
	for _, partition := range empty {
		sum.addOrRemove(partition)
		t.Earlier = append(t.Earlier, sum.String())
	}
	return nil
}

// relationSetHash is an XOR of relation hashes, so that a relation can be removed from the set
// again.
type relationSetHash [8]byte

// addOrRemove adds a relation to the set, or removes a relation that the set has.
func (s *relationSetHash) addOrRemove(relation string) {
	hash := sha256.Sum256([]byte(relation))
	for i := range s {
		s[i] ^= hash[i]
	}
}

func (s *relationSetHash) String() string { return hex.EncodeToString(s[:]) }
