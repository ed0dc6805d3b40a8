package query

import (
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// newReadReplicaCallbacks returns the callbacks that connect to the read replica and compare its
// WAL position with the primary's, or nil if Config.ReadURL is not set.
func (db *Database) newReadReplicaCallbacks() *documents.Replica[*documentConn] {
	if db.Config.ReadURL == "" {
		return nil
	}

	settings := sync.OnceValues(db.replicaConfig)
	return &documents.Replica[*documentConn]{
		Connect: func(ctx context.Context) (*documentConn, error) {
			conn, err := settings()
			if err != nil {
				return nil, err
			}
			return db.openPinnedReader(ctx, conn.Copy())
		},
		Mark:     (*documentConn).readMark,
		Replayed: (*documentConn).hasReplayedUpTo,
		Contains: (*documentConn).walContainsPosition,
		DivergedFix: "point read_url at the same database on a physical standby of the primary; after a failover, " +
			"wait for the standby's next restartpoint, or grant pg_read_all_stats to the role",
	}
}

func (db *Database) openPinnedReader(ctx context.Context, settings *pgx.ConnConfig) (*documentConn, error) {
	c, err := db.openDocumentReader(ctx, settings)
	if err != nil {
		return nil, err
	}

	if err := c.pin(ctx); err != nil {
		server.Close(ctx, c.conn)
		return nil, err
	}
	return c, nil
}

func (db *Database) replicaConfig() (*pgx.ConnConfig, error) {
	conn, err := server.Settings(server.Config{URL: db.Config.ReadURL, Password: db.Config.ReadPassword, AWSRegion: db.Config.AWSRegion}, db.Dialer.Application)
	if err != nil {
		return nil, err
	}

	// If the URL has several hosts, server.Settings would choose the primary, so parse it again as
	// written.
	asWritten, err := pgconn.ParseConfig(db.Config.ReadURL)
	if err != nil {
		return nil, server.Classify(err, "reading source.postgres.url")
	}

	conn.ValidateConnect = server.WithSessionSettings(asWritten.ValidateConnect)
	return conn, nil
}

// visiblePositionSQL returns a server.Position that includes all visible commits. The database's
// OID is appended to the system identifier.
//
// No function returns a standby's timeline, so the query takes the highest of several sources: the
// WAL receiver, visible only to pg_read_all_stats, and the control file, which can lag until the
// next restartpoint.
const visiblePositionSQL = `SELECT (SELECT system_identifier FROM pg_control_system()) || '-' ||
	(SELECT oid FROM pg_database WHERE datname = current_database()) || ':' ||
	CASE WHEN pg_is_in_recovery() THEN greatest((SELECT received_tli FROM pg_stat_wal_receiver),
			(SELECT timeline_id FROM pg_control_checkpoint()), (SELECT min_recovery_end_timeline FROM pg_control_recovery()))
		|| ':' || pg_last_wal_replay_lsn()
	ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int || ':' || pg_current_wal_insert_lsn() END`

func (c *documentConn) queryVisibleWALPosition(ctx context.Context) (server.Position, error) {
	var text string
	if err := c.conn.QueryRow(ctx, visiblePositionSQL+c.pinSQL).Scan(&text); err != nil {
		return server.Position{}, classifyPositionError(err)
	}
	return server.ParseAnySpelling(text)
}

// classifyPositionError recognizes a server that will never reveal its position. Aurora's readers
// refuse pg_stat_wal_receiver with feature_not_supported (dalibo/pg_activity#301).
func classifyPositionError(err error) error {
	if isOtherServer(err) {
		return documents.OtherServerFault()
	}
	if server.HasSQLState(err, "0A000") {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the server does not reveal its WAL position, as on Aurora", Err: errors.ErrUnsupported,
			Fix: "remove read_url, or point it at a physical standby",
		}
	}
	return server.Classify(err, "reading the server's WAL position")
}

// markSQL reads a snapshot, and then the position that a replica must replay to see all commits so
// far. That is the insert LSN, because the flush LSN would omit asynchronous commits.
//
// An idle primary sends unflushed WAL only with its next commit, so the replica might not reach the
// position for a long time. The statement therefore commits an empty transaction, by allocating a
// transaction ID. That commit waits for neither the disk nor a standby.
const markSQL = txSnapshotSQL + `, (` + visiblePositionSQL + `),
	CASE WHEN pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn() THEN pg_current_xact_id()::text END`

// readMark implements documents.Replica.Mark.
func (c *documentConn) readMark(ctx context.Context, _ []source.Commit) (documents.Mark, error) {
	var running, next, end, position string
	if err := c.conn.QueryRow(ctx, markSQL).Scan(&running, &next, &end, &position, nil); err != nil {
		return documents.Mark{}, classifyPositionError(err)
	}

	snapshot, err := parseTxSnapshot(running, next, end)
	if err != nil {
		return documents.Mark{}, classifyPositionError(err)
	}

	at, err := server.ParseAnySpelling(position)
	return documents.Mark{At: at.Encode(), Sees: snapshot.sees}, err
}

// hasReplayedUpTo implements documents.Replica.Replayed. It returns how far the replica has
// replayed the WAL, and whether that includes the position target.
func (c *documentConn) hasReplayedUpTo(ctx context.Context, target source.Position) (source.Position, bool, error) {
	wanted, err := server.ParsePosition(target)
	if err != nil {
		return "", false, err
	}
	at, err := c.queryVisibleWALPosition(ctx)
	return at.Encode(), at.Includes(wanted), err
}

// walContainsPosition implements documents.Replica.Contains. It reports whether this server's WAL
// includes the position that a replica has replayed.
func (c *documentConn) walContainsPosition(ctx context.Context, replayed source.Position) (bool, error) {
	at, err := server.ParsePosition(replayed)
	if err != nil {
		return false, err
	}
	own, err := c.queryVisibleWALPosition(ctx)
	return own.Includes(at), err
}
