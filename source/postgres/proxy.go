package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A proxy before the server gives its clients process ids of its own making, and may drop the parameters with which they log in. That of
// Neon does both, and no way leads around it. Such a proxy does no harm as long as each connection keeps a backend to itself: the parameters
// are set again after the login. A pooler that lets connections share backends loses them, and is refused.

// errPooled is returned for a pooler that lets connections share backends.
var errPooled = errors.New("several connections share one Postgres backend process")

// backendKey is the key of the backend's process id in the CustomData of a connection.
const backendKey = "backend"

// noteBackend stores the process id of the connection's backend, as pg_backend_pid() has returned it.
func noteBackend(conn *pgconn.PgConn, pid string) error {
	n, err := strconv.ParseUint(pid, 10, 32)
	if err != nil {
		return fmt.Errorf("reading the process id of the backend: %w", err)
	}
	conn.CustomData()[backendKey] = uint32(n)
	return nil
}

// backendOf returns the process id under which the server shows a connection.
func backendOf(conn *pgconn.PgConn) uint32 {
	if pid, noted := conn.CustomData()[backendKey].(uint32); noted {
		return pid
	}
	return conn.PID()
}

// proxied reports whether a proxy has answered the login in place of the backend.
func proxied(conn *pgconn.PgConn) bool { return backendOf(conn) != conn.PID() }

// setAgain sets the parameters of the login in the session, if a proxy may have dropped them.
func setAgain(ctx context.Context, conn *pgconn.PgConn, parameters map[string]string) error {
	if !proxied(conn) {
		return nil
	}
	var calls []string
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if name != "replication" && name != "options" { // these are no settings
			calls = append(calls, fmt.Sprintf("set_config(%s, %s, false)", quoteText(name), quoteText(parameters[name])))
		}
	}
	return classify(conn.Exec(ctx, "SELECT "+strings.Join(calls, ", ")).Close(), "setting up the session behind a proxy")
}

// requireOwnBackends refuses a pooler that lends a backend for a transaction or a statement. Of two connections through it, both get the
// backend that was used last, or one of them gets another backend each time.
func requireOwnBackends(ctx context.Context, settings *pgx.ConnConfig) error {
	const doing = "checking the proxy in front of the server"
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var backends []uint32
	for range 2 {
		conn, err := connect(ctx, settings)
		if err != nil {
			return err
		}
		defer hangUp(ctx, conn) // both stay open, or the second one could rightly get the backend of the first
		for range 2 {
			var pid uint32
			if err := conn.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid); err != nil {
				return classify(err, doing)
			}
			if pid != backendOf(conn.PgConn()) || slices.Contains(backends, pid) {
				return classify(errPooled, doing)
			}
		}
		backends = append(backends, backendOf(conn.PgConn()))
	}
	return nil
}
