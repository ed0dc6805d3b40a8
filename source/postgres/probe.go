package postgres

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// ping opens a new connection and pings the server.
func ping(ctx context.Context, to *pgx.ConnConfig) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	payload := bytes.Repeat([]byte("x"), source.ProbeBytes)
	return classifyError(conn.PgConn().ExecParams(ctx, "SELECT $1::text", [][]byte{payload}, nil, nil, nil).Read().Err, "pinging the server")
}

// serverResponded reports whether the server responded to a new connection, even with an error. A
// standby that responds instead of the primary does not count.
func serverResponded(err error) bool {
	return err == nil || errors.As(err, new(*pgconn.PgError))
}

// isLoginRefused reports whether the server has refused the credentials. Repeating that too often
// can lock an LDAP account.
func isLoginRefused(err error) bool {
	return hasSQLState(err, "28P01") || hasSQLState(err, "28000")
}

// isBackendBusy reports whether a backend's row in pg_stat_activity meets the condition.
func isBackendBusy(ctx context.Context, to *pgx.ConnConfig, pid uint32, condition string) (busy bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return false, err
	}
	defer closeConn(ctx, conn)
	err = conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1::bigint AND "+condition+")", pid).Scan(&busy)
	return busy, classifyError(err, "checking whether the server is busy")
}

// shutdownProbeTimeout is short, because a server that shuts down waits for the probe.
const shutdownProbeTimeout = time.Second

// isShuttingDown tries a new connection. A session ends with the same error at a shutdown and after
// pg_terminate_backend.
func isShuttingDown(ctx context.Context, server *pgx.ConnConfig) bool {
	ctx, cancel := context.WithTimeout(ctx, shutdownProbeTimeout)
	defer cancel()

	conn, err := login(ctx, server)
	if err == nil {
		closeConn(ctx, conn)
	}
	return hasSQLState(err, cannotConnectNow)
}

// checkReachable returns nil if the server accepts a new connection and answers before ctx is done.
// If the URL lists several servers, it chooses among them as the pipeline does, and divides the
// timeout among them.
func (d *serverDialer) checkReachable(ctx context.Context) error {
	to := d.settings.Copy()
	if until, ok := ctx.Deadline(); ok {
		splitTimeoutAmongHosts(to, time.Until(until))
	}
	err := ping(ctx, to)
	if serverResponded(err) || errors.As(err, new(*kafkasync.Fault)) {
		return err
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not respond", Unreachable: true, Err: oneLine(err)}
}
