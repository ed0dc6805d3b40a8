package postgres

import (
	"bytes"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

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
