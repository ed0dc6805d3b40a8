package server

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// EndOfWAL returns the server's WAL insert position.
func EndOfWAL(ctx context.Context, conn *pgx.Conn) (pglogrepl.LSN, error) {
	return QueryLSN(ctx, conn, "reading the current WAL position", "pg_current_wal_insert_lsn()")
}

// Snapshot says which transactions had ended at one moment. If two are equal, no transaction has
// committed between them.
type Snapshot struct {
	OldestOpen int64 // see OldestOpenXID
	text       string
}

// QuerySnapshot returns the server's current snapshot.
func QuerySnapshot(ctx context.Context, conn *pgx.Conn) (s Snapshot, _ error) {
	const sql = "SELECT pg_snapshot_xmin(s)::text::bigint, s::text FROM pg_current_snapshot() s"
	err := conn.QueryRow(ctx, sql).Scan(&s.OldestOpen, &s.text)
	return s, Classify(err, "checking for open transactions")
}

// HasEnded reports whether a recent transaction is older than all that were open.
func (s Snapshot) HasEnded(xid uint32) bool { return int32(xid-uint32(s.OldestOpen)) < 0 }

// WriteHeartbeat commits a transaction that contains only a logical message. This advances the
// position of an idle database, so that the server can remove WAL written by other databases and by
// maintenance. The message must be transactional: the slot does not advance for a non-transactional
// one (PeerDB #3904).
func WriteHeartbeat(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()
	_, err := EmitLogicalMessage(ctx, conn, "")
	return err
}

// EmitLogicalMessage writes a transaction with a logical message, which the decoder ignores. The
// LSN that it returns lies after all earlier commits, even asynchronous ones, and before its own.
//
// That LSN is the insert position, because pg_logical_emit_message can return an unrelated LSN on
// Aurora (powersync-ja/powersync-service#135).
func EmitLogicalMessage(ctx context.Context, conn *pgx.Conn, content string) (pglogrepl.LSN, error) {
	const sql = "SELECT pg_current_wal_insert_lsn()::text FROM pg_logical_emit_message(true, 'kafkasync', $1::text)"
	return QueryValue[pglogrepl.LSN](ctx, conn, "writing the heartbeat", sql, content)
}

// ObserveClock compares the server's clock with the local clock.
func ObserveClock(ctx context.Context, conn *pgx.Conn, clock *source.Clock) error {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()

	var micros int64
	asked := time.Now()
	if err := conn.QueryRow(ctx, "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint").Scan(&micros); err != nil {
		return Classify(err, "reading the server's clock")
	}

	clock.Observe(asked, time.UnixMicro(micros), time.Now())
	return nil
}

// SyncState is what one poll has seen of the server's synchronous replication.
type SyncState struct {
	Checkpoint    pglogrepl.LSN // read before the rest, so that its commits have their IDs by then
	Standbys      string        // synchronous_standby_names
	Xmin, NextXID int64         // the oldest running transaction ID, and the next one
	At            time.Time
}

// HasWildcard reports whether any client can become a synchronous standby.
func (s SyncState) HasWildcard() bool { return strings.Contains(s.Standbys, "*") }

// runningSQL reads the oldest running transaction ID, and how many IDs were assigned since. The
// snapshot's xmax cannot tell that, because it follows the newest transaction that has ended.
const runningSQL = `SELECT current_setting('synchronous_standby_names'), x::text::bigint, age(x::xid)
	FROM pg_snapshot_xmin(pg_current_snapshot()) x`

// QuerySyncState reads the SyncState. Read the checkpoint before the call.
func QuerySyncState(ctx context.Context, conn *pgx.Conn, checkpoint pglogrepl.LSN) (SyncState, error) {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()

	s := SyncState{Checkpoint: checkpoint, At: time.Now()}
	var assigned int64
	err := conn.QueryRow(ctx, runningSQL).Scan(&s.Standbys, &s.Xmin, &assigned)
	s.NextXID = s.Xmin + assigned

	return s, Classify(err, "looking for commits that wait for a standby")
}
