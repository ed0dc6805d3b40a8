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

// A proxy in front of the server gives its clients made-up PIDs, and may drop their startup
// parameters. Neon's proxy does both, and cannot be bypassed. Such a proxy is harmless as long as
// each connection has a dedicated backend, because we set the parameters again after connecting. A
// pooler that shares backends between connections loses them, and is rejected.

// errPooled is returned for a pooler that lets connections share backends.
var errPooled = errors.New("several connections share one Postgres backend process")

// backendKey is the key of the backend's process ID in the CustomData of a connection.
const backendKey = "backend"

// recordBackendPID stores the result of pg_backend_pid() with the connection.
func recordBackendPID(conn *pgconn.PgConn, pid string) error {
	n, err := strconv.ParseUint(pid, 10, 32)
	if err != nil {
		return fmt.Errorf("reading the process id of the backend: %w", err)
	}
	conn.CustomData()[backendKey] = uint32(n)
	return nil
}

// backendPID returns the PID under which the server lists the connection.
func backendPID(conn *pgconn.PgConn) uint32 {
	if pid, noted := conn.CustomData()[backendKey].(uint32); noted {
		return pid
	}
	return conn.PID()
}

// isProxied reports whether a proxy, rather than the backend, handled the connection startup.
func isProxied(conn *pgconn.PgConn) bool { return backendPID(conn) != conn.PID() }

// reapplyStartupParamsIfProxied sets the startup parameters in the session if a proxy may have
// dropped them.
func reapplyStartupParamsIfProxied(ctx context.Context, conn *pgconn.PgConn, parameters map[string]string) error {
	if !isProxied(conn) {
		return nil
	}
	var calls []string
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if name != "replication" && name != "options" { // these two are not server settings
			calls = append(calls, fmt.Sprintf("set_config(%s, %s, false)", quoteText(name), quoteText(parameters[name])))
		}
	}
	return classifyError(conn.Exec(ctx, "SELECT "+strings.Join(calls, ", ")).Close(), "setting up the session behind a proxy")
}

// requireDedicatedBackends rejects a pooler in transaction or statement mode. Either of two signs
// reveals such a pooler: two connections get the same backend (the most recently used), or one
// connection gets a different backend each time.
func requireDedicatedBackends(ctx context.Context, settings *pgx.ConnConfig) error {
	const doing = "checking the proxy in front of the server"
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var backends []uint32
	for range 2 {
		conn, err := connect(ctx, settings)
		if err != nil {
			return err
		}
		// Keep the first connection open, or the second could legitimately reuse its backend.
		defer closeConn(ctx, conn)
		for range 2 {
			var pid uint32
			if err := conn.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid); err != nil {
				return classifyError(err, doing)
			}
			if pid != backendPID(conn.PgConn()) || slices.Contains(backends, pid) {
				return classifyError(errPooled, doing)
			}
		}
		backends = append(backends, backendPID(conn.PgConn()))
	}
	return nil
}
