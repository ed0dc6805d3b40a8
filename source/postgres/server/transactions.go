package server

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// Transaction is an open transaction that has a transaction ID. The server retains WAL from the
// start of the oldest one, and slot creation waits for all of them.
type Transaction struct {
	PID      int32  // 0: a prepared transaction
	Prepared string // global ID of a prepared transaction
	XID      string
	// Holder describes the session, as far as the role can see it: "process 7 (psql, shop, database
	// shop, since 2026-11-21 10:50:00)".
	Holder string
}

// transactionsSQL finds open transactions through their transaction ID locks. Every role can see
// these locks, but not the other details of a session. The query covers all databases, because
// logical decoding tracks the transactions of the whole server. A session with savepoints has
// several transaction IDs.
const transactionsSQL = `SELECT pid, gid, xid::text, holder FROM (
		(SELECT DISTINCT ON (l.pid) l.pid, '' AS gid, l.transactionid AS xid,
			'process ' || l.pid || coalesce(' (' || nullif(concat_ws(', ', nullif(a.application_name, ''), a.usename,
				'database ' || a.datname, 'since ' || a.xact_start::timestamp(0)), '') || ')', '') AS holder
		FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted AND l.pid <> pg_backend_pid()
		ORDER BY l.pid, age(l.transactionid) DESC)
		UNION ALL
		SELECT 0, gid, transaction, 'prepared as ' || quote_literal(gid) || ' (database ' || database || ', since ' || prepared::timestamp(0) || ')'
		FROM pg_prepared_xacts) o
	ORDER BY age(xid) DESC`

// OpenTransactions returns the open transactions, the oldest first.
func OpenTransactions(ctx context.Context, conn *pgx.Conn) ([]Transaction, error) {
	found, err := Collect(ctx, conn, pgx.RowToStructByPos[Transaction], transactionsSQL)
	return found, Classify(err, "listing open transactions")
}

// DescribeOldestTransaction describes the oldest Transaction, or returns "" if there is none.
func DescribeOldestTransaction(ctx context.Context, conn *pgx.Conn) (holder string, err error) {
	found, err := OpenTransactions(ctx, conn)
	if len(found) > 0 {
		holder = found[0].Holder
	}
	return holder, err
}

// EndSQL returns the statement with which an operator can end the transaction. It is a comment,
// because the transaction is another program's, and operators paste fixes.
func (t Transaction) EndSQL() string {
	if t.PID == 0 {
		return quote.SQLComment("wait for its transaction manager; or, if that has abandoned it, run COMMIT PREPARED or this in its database: " +
			"ROLLBACK PREPARED " + QuoteText(t.Prepared) + ";")
	}
	return fmt.Sprintf("-- wait until the transaction ends; or, if its changes may be lost: SELECT pg_terminate_backend(%d);", t.PID)
}

// OldestOpenXID returns the id of the oldest open transaction of the server, or the next id if
// none is open.
func OldestOpenXID(ctx context.Context, conn *pgx.Conn) (int64, error) {
	return QueryValue[int64](ctx, conn, "checking for open transactions", "SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint")
}

// QueryOldestAndNewXID returns the oldest open transaction's ID, and allocates an ID higher
// than all earlier ones. pg_snapshot_xmax is no substitute, because open transactions can have that
// ID or higher ones. Each call writes a small WAL record, so use it sparingly.
func QueryOldestAndNewXID(ctx context.Context, conn *pgx.Conn) (oldestOpen, allocated int64, err error) {
	err = conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint, pg_current_xact_id()::text::bigint`).Scan(&oldestOpen, &allocated)
	return oldestOpen, allocated, Classify(err, "allocating a transaction id")
}
