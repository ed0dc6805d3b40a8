package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A proxy in front of the server gives its clients made-up PIDs, and may drop their startup
// parameters. Neon's proxy does both, and cannot be bypassed. Such a proxy is harmless as long as
// each connection has a dedicated backend, because we set the parameters again after connecting. A
// pooler that shares backends between connections would pass them on to its other clients, and is
// rejected before any setting is changed.

// ErrPooled is returned for a pooler that lets connections share backends.
var ErrPooled = errors.New("several connections share one Postgres backend process")

// backendKey is the key of the backend's process ID in the CustomData of a connection.
const backendKey = "backend"

func queryBackendPID(ctx context.Context, conn *pgconn.PgConn) (uint32, error) {
	var pid uint64
	row, err := QueryRow(ctx, conn, "SELECT pg_catalog.pg_backend_pid()", 1)
	if err == nil {
		pid, err = strconv.ParseUint(row[0], 10, 32)
	}

	if err != nil {
		return 0, fmt.Errorf("reading the process id of the backend: %w", err)
	}
	return uint32(pid), nil
}

// checkProxyFirst returns a ValidateConnect hook that records the backend's PID, calls check if the
// connection goes through a proxy, and only then calls next, which may be nil.
func checkProxyFirst(next, check pgconn.ValidateConnectFunc) pgconn.ValidateConnectFunc {
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		pid, err := queryBackendPID(ctx, conn)
		conn.CustomData()[backendKey] = pid

		if err == nil && IsProxied(conn) {
			err = check(ctx, conn)
		}
		if err != nil || next == nil {
			return err
		}
		return next(ctx, conn)
	}
}

// BackendPID returns the PID under which the server lists the connection.
func BackendPID(conn *pgconn.PgConn) uint32 {
	if pid, noted := conn.CustomData()[backendKey].(uint32); noted {
		return pid
	}
	return conn.PID()
}

// IsProxied reports whether a proxy, rather than the backend, handled the connection startup.
func IsProxied(conn *pgconn.PgConn) bool { return BackendPID(conn) != conn.PID() }

// reapplyStartupParamsIfProxied sets the startup parameters in the session if a proxy may have
// dropped them.
func reapplyStartupParamsIfProxied(ctx context.Context, conn *pgconn.PgConn, parameters map[string]string) error {
	if !IsProxied(conn) {
		return nil
	}
	return Classify(conn.Exec(ctx, setConfigSQL(parameters, false)).Close(), "setting up the session behind a proxy")
}

// requireDedicatedBackend rejects a pooler in transaction or statement mode. Either of two signs
// reveals such a pooler: two connections get the same backend (the most recently used), or one
// connection gets different backends. settings are those of an ordinary connection.
func requireDedicatedBackend(ctx context.Context, conn *pgconn.PgConn, settings *pgx.ConnConfig) error {
	probe := settings.Copy()
	proxy := conn.Conn().RemoteAddr()

	probe.ValidateConnect = nil
	probe.AfterConnect = nil // both change settings
	probe.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return Dial(ctx, proxy.Network(), proxy.String()) // the URL may have several hosts
	}

	other, err := login(ctx, probe)
	if err != nil {
		return err
	}
	defer Close(ctx, other)

	backends := map[*pgconn.PgConn]uint32{conn: BackendPID(conn)}
	// The order is irregular, so that a pooler that takes its backends in turn cannot match it.
	for _, c := range []*pgconn.PgConn{conn, other.PgConn(), other.PgConn(), conn, other.PgConn(), conn} {
		pid, err := queryBackendPID(ctx, c)
		if err != nil {
			return err
		}
		if before, seen := backends[c]; seen && pid != before || c != conn && pid == backends[conn] {
			return ErrPooled
		}
		backends[c] = pid
	}
	return nil
}
