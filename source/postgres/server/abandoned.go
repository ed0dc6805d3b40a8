package server

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// cancelAbandonedSQL cancels only sessions that have this session's role, database and name.
const cancelAbandonedSQL = `SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
	WHERE wait_event = 'SyncRep' AND xact_start < now() - $1::interval
		AND usename = session_user AND datname = current_database() AND application_name = current_setting('application_name')`

// rowQuerier is a connection or a Session.
type rowQuerier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// CancelAbandonedCommits ends the waits of our commits for a synchronous standby, if they have
// outlasted their client's timeout. It returns their number. The transactions stay committed.
//
// Such a wait ignores the server's timeouts, and does not notice that its client has crashed. Until
// it ends, the transaction keeps its locks, and holds back VACUUM and the slot.
func CancelAbandonedCommits(ctx context.Context, conn rowQuerier, timeout time.Duration) (n int, err error) {
	err = conn.QueryRow(ctx, cancelAbandonedSQL, timeout).Scan(&n)
	return n, Classify(err, "canceling abandoned commits")
}
