package server

import (
	"context"
	"errors"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// Identity tells apart the servers that one URL can lead to.
type Identity struct {
	Position // the end of the WAL; a standby has only the system identifier

	Started  string // differs even for a copy of the disk, which stays on the same timeline
	Writable bool
}

const identitySQL = `SELECT (SELECT system_identifier::text FROM pg_control_system()),
	CASE WHEN pg_is_in_recovery() THEN '' ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int || ':' || pg_current_wal_lsn() END,
	extract(epoch FROM pg_postmaster_start_time()), current_setting('transaction_read_only')`

// Identify asks the server who it is. It works on ordinary and replication connections.
func Identify(ctx context.Context, conn *pgconn.PgConn) (Identity, error) {
	row, err := QueryRow(ctx, conn, identitySQL, 4)
	if err != nil {
		return Identity{}, Classify(err, "identifying the server")
	}

	id := Identity{Position{System: row[0]}, row[2], row[3] == "off"}
	if row[1] != "" {
		id.Position, err = ParseAnySpelling(row[0] + ":" + row[1])
	}
	return id, err
}

// is reports whether both are the same running server.
func (id Identity) is(other Identity) bool {
	return id.System == other.System && id.Timeline == other.Timeline && id.Started == other.Started
}

// MayContinue reports whether the server is on the timeline of at, or on a later one.
func (id Identity) MayContinue(at Position) bool {
	return id.System == at.System && id.Timeline >= at.Timeline
}

// isPrimary reports whether the server accepts writes, and is no former primary from before at.
func (id Identity) isPrimary(at Position) bool {
	return id.Writable && (id.System != at.System || id.Timeline >= at.Timeline)
}

// ErrOtherServer is returned when a connection that is pinned to one server reaches another.
var ErrOtherServer = redial.OtherServer(errors.New("the connection reached a server other than the one whose WAL is being read"))

// PinToPosition returns settings that connect only to a primary that has written the given
// position. Another server is a former primary or a copy, whose tables and slots are out of date.
func PinToPosition(conn *pgx.ConnConfig, at Position) *pgx.ConnConfig {
	return Pin(conn, func(id Identity) bool { return id.Includes(at) })
}

// Pin returns settings that connect only to a wanted server.
func Pin(conn *pgx.ConnConfig, wanted func(Identity) bool) *pgx.ConnConfig {
	pinned := conn.Copy()
	pinned.ValidateConnect = thenRequireServer(conn.ValidateConnect, wanted)
	return pinned
}

// thenRequireServer extends validate, which may be nil, to reject unwanted servers.
func thenRequireServer(validate pgconn.ValidateConnectFunc, wanted func(Identity) bool) pgconn.ValidateConnectFunc {
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		if validate != nil {
			if err := validate(ctx, conn); err != nil {
				return err
			}
		}

		id, err := Identify(ctx, conn)
		if err == nil && !wanted(id) {
			return ErrOtherServer
		}
		return err
	}
}

// findServer repeats open while the URL's only host leads to an unwanted server, because the host
// may alternate between servers.
func findServer[C any](conn *pgx.ConnConfig, open func() (C, error)) (C, error) {
	if IsMultiHost(conn) { // pgx has tried them all
		return open()
	}
	return redial.Find(func() (C, error) {
		c, err := open()
		return c, markIfNotPrimary(err)
	})
}

func markIfNotPrimary(err error) error {
	if errors.Is(err, pgconn.ErrReadOnlyConnection) || errors.Is(err, pgconn.ErrStandbyConnection) {
		return redial.OtherServer(err)
	}
	return err
}

// IdentifySystem returns the server's system identifier, its timeline and the end of its WAL.
func IdentifySystem(ctx context.Context, conn *pgconn.PgConn) (Position, error) {
	system, err := pglogrepl.IdentifySystem(ctx, conn)
	if err != nil {
		return Position{}, Classify(err, "identifying the server")
	}
	return Position{System: system.SystemID, Timeline: system.Timeline, LSN: system.XLogPos}, nil
}
