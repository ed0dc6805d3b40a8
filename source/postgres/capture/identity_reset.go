package capture

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// resettableSQL lists the tables $1.$2 and their partitions, as far as the default replica identity
// would serve them. $3 is a publication that nobody reads, or "".
//
// A deferrable primary key cannot be an identity. A publication lists either a partitioned table or
// its partitions, so the whole tree counts. A slot of another plugin, such as wal2json, needs no
// publication, and may read any table.
const resettableSQL = `
	WITH named AS (
		SELECT c.oid FROM unnest($1::text[], $2::text[]) AS t (nspname, relname)
		JOIN pg_namespace n ON n.nspname = t.nspname
		JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.relname
	), members AS (
		SELECT oid FROM named UNION SELECT relid::oid FROM named, pg_partition_tree(named.oid)
	), published AS (
		SELECT coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root FROM pg_publication_tables p
		JOIN pg_namespace n ON n.nspname = p.schemaname
		JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = p.tablename
		WHERE p.pubname <> $3
	)
	SELECT n.nspname, c.relname FROM members
	JOIN pg_class c USING (oid)
	JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_index pk ON pk.indrelid = c.oid AND pk.indisprimary AND pk.indimmediate AND pk.indisvalid
	WHERE (c.relreplident = 'f' OR c.relreplident = 'i' AND NOT pk.indisreplident)
	  AND coalesce(pg_partition_root(c.oid)::oid, c.oid) NOT IN (SELECT root FROM published)
	  AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database() AND plugin <> 'pgoutput')
	ORDER BY 1, 2`

// ResetIdentitySQL returns the statements that give tables the default replica identity again. The
// pipeline's slot must be dropped already.
func (pb *Publisher) ResetIdentitySQL(ctx context.Context, conn *pgx.Conn, tables []string) ([]string, error) {
	var slots []string
	err := conn.QueryRow(ctx, publicationUsersSQL, pb.Name).Scan(nil, &slots)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return nil, server.Classify(err, "checking which slots may use the publication")
	}

	unread := pb.Name // Drop leaves the publication of another role
	if len(slots) > 0 {
		unread = ""
	}

	schemas, names := make([]string, len(tables)), make([]string, len(tables))
	for i, table := range tables {
		schemas[i], names[i] = source.SplitName(table)
	}

	rows, _ := conn.Query(ctx, resettableSQL, schemas, names, unread) // CollectRows returns the error
	statements, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		var schema, name string
		err := row.Scan(&schema, &name)
		return "ALTER TABLE " + quote.PostgresName(schema, name) + " REPLICA IDENTITY DEFAULT;", err
	})
	return statements, server.Classify(err, "reading the tables' replica identities")
}
