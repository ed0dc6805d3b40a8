package postgres

import (
	"context"
	"errors"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
)

// identity tells apart the servers that one URL can lead to.
type identity struct {
	walPosition // the end of the WAL; a standby has only the system identifier

	started  string // differs even for a copy of the disk, which stays on the same timeline
	writable bool
}

const identitySQL = `SELECT (SELECT system_identifier::text FROM pg_control_system()),
	CASE WHEN pg_is_in_recovery() THEN '' ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int || ':' || pg_current_wal_lsn() END,
	extract(epoch FROM pg_postmaster_start_time()), current_setting('transaction_read_only')`

func identify(ctx context.Context, conn *pgconn.PgConn) (identity, error) {
	row, err := queryRow(ctx, conn, identitySQL, 4)
	if err != nil {
		return identity{}, classifyError(err, "identifying the server")
	}
	id := identity{walPosition{system: row[0]}, row[2], row[3] == "off"}
	if row[1] != "" {
		id.walPosition, err = parsePosition(source.Position(row[0] + ":" + row[1]))
	}
	return id, err
}

// is reports whether both are the same running server.
func (id identity) is(other identity) bool {
	return id.system == other.system && id.timeline == other.timeline && id.started == other.started
}

// mayContinue reports whether the server is on the timeline of at, or on a later one.
func (id identity) mayContinue(at walPosition) bool {
	return id.system == at.system && id.timeline >= at.timeline
}

// isPrimary reports whether the server accepts writes, and is no former primary from before at.
func (id identity) isPrimary(at walPosition) bool {
	return id.writable && (id.system != at.system || id.timeline >= at.timeline)
}

// errOtherServer is returned when a connection that is pinned to one server reaches another.
var errOtherServer = redial.OtherServer(errors.New("the connection reached a server other than the one whose WAL is being read"))

// pinToServer returns settings that connect only to a primary that has written the given position.
// Another server is a former primary or a copy, whose tables and slots are out of date.
func pinToServer(conn *pgx.ConnConfig, at walPosition) *pgx.ConnConfig {
	return pin(conn, func(id identity) bool { return id.includes(at) })
}

// pin returns settings that connect only to a wanted server.
func pin(conn *pgx.ConnConfig, wanted func(identity) bool) *pgx.ConnConfig {
	pinned := conn.Copy()
	pinned.ValidateConnect = thenRequireServer(conn.ValidateConnect, wanted)
	return pinned
}

// thenRequireServer extends validate, which may be nil, to reject unwanted servers.
func thenRequireServer(validate pgconn.ValidateConnectFunc, wanted func(identity) bool) pgconn.ValidateConnectFunc {
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		if validate != nil {
			if err := validate(ctx, conn); err != nil {
				return err
			}
		}
		id, err := identify(ctx, conn)
		if err == nil && !wanted(id) {
			return errOtherServer
		}
		return err
	}
}

// findServer repeats open while the URL's only host leads to an unwanted server, because the host
// may alternate between servers.
func findServer[C any](conn *pgx.ConnConfig, open func() (C, error)) (C, error) {
	if isMultiHost(conn) { // pgx has tried them all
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

// identifySystem returns the server's system identifier, its timeline and the end of its WAL.
func identifySystem(ctx context.Context, conn *pgconn.PgConn) (walPosition, error) {
	system, err := pglogrepl.IdentifySystem(ctx, conn)
	if err != nil {
		return walPosition{}, classifyError(err, "identifying the server")
	}
	return walPosition{system: system.SystemID, timeline: system.Timeline, lsn: system.XLogPos}, nil
}
