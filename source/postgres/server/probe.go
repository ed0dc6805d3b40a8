package server

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Ping opens a new connection and pings the server.
func Ping(ctx context.Context, to *pgx.ConnConfig) error {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	conn, err := Connect(ctx, to)
	if err != nil {
		return err
	}
	defer Close(ctx, conn)

	payload := bytes.Repeat([]byte("x"), source.ProbeBytes)
	return Classify(conn.PgConn().ExecParams(ctx, "SELECT $1::text", [][]byte{payload}, nil, nil, nil).Read().Err, "pinging the server")
}

// Responded reports whether the server responded to a new connection, even with an error. A
// standby that responds instead of the primary does not count.
func Responded(err error) bool {
	return err == nil || errors.As(err, new(*pgconn.PgError))
}

// IsLoginRefused reports whether the server has refused the credentials. Repeating that too often
// can lock an LDAP account.
func IsLoginRefused(err error) bool {
	return HasSQLState(err, "28P01") || HasSQLState(err, "28000")
}

// IsBackendBusy reports whether a backend's row in pg_stat_activity meets the condition.
func IsBackendBusy(ctx context.Context, to *pgx.ConnConfig, pid uint32, condition string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	conn, err := Connect(ctx, to)
	if err != nil {
		return false, err
	}
	defer Close(ctx, conn)

	return QueryValue[bool](ctx, conn, "checking whether the server is busy", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1::bigint AND "+condition+")", pid)
}

// shutdownProbeTimeout is short, because a server that shuts down waits for the probe.
const shutdownProbeTimeout = time.Second

// IsShuttingDown tries a new connection. A session ends with the same error at a shutdown and after
// pg_terminate_backend.
func IsShuttingDown(ctx context.Context, server *pgx.ConnConfig) bool {
	ctx, cancel := context.WithTimeout(ctx, shutdownProbeTimeout)
	defer cancel()

	conn, err := login(ctx, server)
	if err == nil {
		Close(ctx, conn)
	}
	return HasSQLState(err, CannotConnectNow)
}

// CheckReachable returns nil if the server accepts a new connection and answers before ctx is done.
// If the URL lists several servers, it chooses among them as the pipeline does, and divides the
// timeout among them.
func (d *Dialer) CheckReachable(ctx context.Context) error {
	to := d.Settings.Copy()
	if until, ok := ctx.Deadline(); ok {
		splitTimeoutAmongHosts(to, time.Until(until))
	}

	err := Ping(ctx, to)
	if Responded(err) || errors.As(err, new(*kafkasync.Fault)) {
		return err
	}
	return faults.NoResponseFault(kafkasync.Wait, "source.postgres.url", OneLine(err))
}
