package capture

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// catalogIdleTimeout is how long a catalogClient keeps an idle connection.
const catalogIdleTimeout = time.Second

// catalogClient implements pgoutput.Catalog and pgoutput.Transactions by querying the server. It
// connects on demand, because queries are rare and a connection that is idle for days would break.
//
// It keeps the connection briefly, because queries can come in bursts of thousands. On a new
// replication connection, the server resends a partitioned table's definition once for each of its
// partitions, and each definition can make the decoder query the catalog.
type catalogClient struct {
	conn *pgx.ConnConfig
	keys *primaryKeyHistory // may be nil

	mu        sync.Mutex
	open      *pgx.Conn   // nil: the next query connects
	idleTimer *time.Timer // closes the idle connection
}

// withConn calls query with a connection and a context limited to server.QueryTimeout. If query
// fails on a reused connection, which the server may have closed, it is retried on a new one.
func (c *catalogClient) withConn(ctx context.Context, query func(context.Context, *pgx.Conn) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.open != nil {
		if err := c.withOpenConn(ctx, query); err == nil || ctx.Err() != nil {
			return err
		}
	}

	conn, err := server.Connect(ctx, c.conn)
	if err != nil {
		return err
	}

	c.open = conn
	c.idleTimer = time.AfterFunc(catalogIdleTimeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.disconnect(ctx)
	})
	return c.withOpenConn(ctx, query)
}

func (c *catalogClient) withOpenConn(ctx context.Context, query func(context.Context, *pgx.Conn) error) error {
	limited, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	err := query(limited, c.open)
	if err != nil {
		c.disconnect(ctx)
		return err
	}

	c.idleTimer.Reset(catalogIdleTimeout)
	return nil
}

func (c *catalogClient) disconnect(ctx context.Context) {
	if c.open != nil {
		server.Close(ctx, c.open)
		c.idleTimer.Stop()
		c.open = nil
	}
}

func (c *catalogClient) Describe(ctx context.Context, oid uint32) (source.Definition, error) {
	t := &catalog.Table{Relation: catalog.Relation{OID: oid}}
	err := c.withConn(ctx, t.LoadColumnsAndIndexes)
	return t.Definition(), err
}

func (c *catalogClient) BinaryEqualsText(ctx context.Context, oid uint32) (textual bool, err error) {
	err = c.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		found, err := catalog.BaseTypes(ctx, conn, []uint32{oid})
		textual = found[oid].Textual
		return err
	})
	return textual, err
}

// sendsNullForDefaults reports whether a server version sends NULL as the old value of a column
// that was added with a default after the row was written. 15.6 and 16.2 have fixed that.
func sendsNullForDefaults(version int) bool {
	return version >= 150000 && version < 150006 || version >= 160000 && version < 160002
}

const defaultedColumnsSQL = `SELECT coalesce(array_agg(DISTINCT attname::text), '{}') FROM pg_attribute WHERE atthasmissing AND NOT attisdropped
	AND attrelid IN (SELECT $1::oid UNION SELECT relid FROM pg_partition_tree($1::oid::regclass))`

func (c *catalogClient) defaultedColumns(ctx context.Context, oid uint32) (names []string, err error) {
	err = c.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return server.Classify(conn.QueryRow(ctx, defaultedColumnsSQL, oid).Scan(&names), "listing the columns that were added with a default")
	})
	return names, err
}

func (c *catalogClient) NewestMatchingPrimaryKey(table uint32, fits func([]string) bool) []string {
	return c.keys.newestMatchingKey(table, fits)
}

// rolledBackSQL asks whether any of the given subtransactions (savepoints) was rolled back. It
// treats the pg_xact_status results "aborted" and NULL as rolled back. It does not require
// "committed", because a subtransaction stays "in progress" until the commit of its parent becomes
// visible.
//
// pg_xact_status needs 64-bit IDs. Each 32-bit ID is widened using the server's newest ID, which is
// less than 2^31 away.
const rolledBackSQL = `SELECT coalesce(bool_or(coalesce(pg_xact_status((newest + ((id - newest + 2147483648) & 4294967295) - 2147483648)::text::xid8), 'aborted') = 'aborted'), false)
	FROM unnest($1::bigint[]) id, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS newest) now`

func (c *catalogClient) AnyRolledBack(ctx context.Context, ids []uint32) (rolledBack bool, err error) {
	wide := slicesx.Map(ids, func(id uint32) int64 { return int64(id) })
	err = c.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return server.Classify(conn.QueryRow(ctx, rolledBackSQL, wide).Scan(&rolledBack), "checking which savepoints were rolled back")
	})
	return rolledBack, err
}
