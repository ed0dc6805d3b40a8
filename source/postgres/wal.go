package postgres

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// endOfWAL returns the server's WAL insert position.
func endOfWAL(ctx context.Context, conn *pgx.Conn) (pglogrepl.LSN, error) {
	return queryLSN(ctx, conn, "reading the current WAL position", "pg_current_wal_insert_lsn()")
}

// writeHeartbeat commits a transaction that contains only a logical message. This advances the
// position of an idle database, so that the server can remove WAL written by other databases and by
// maintenance. The message must be transactional: the slot does not advance for a non-transactional
// one (PeerDB #3904).
func writeHeartbeat(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	_, err := emitLogicalMessage(ctx, conn, "")
	return err
}

// emitLogicalMessage writes a transaction with a logical message, which the decoder ignores. The
// LSN that it returns lies before the commit.
func emitLogicalMessage(ctx context.Context, conn *pgx.Conn, content string) (pglogrepl.LSN, error) {
	return queryLSN(ctx, conn, "writing the heartbeat", "pg_logical_emit_message(true, 'kafkasync', $1::text)", content)
}

// observeClock compares the server's clock with the local clock.
func observeClock(ctx context.Context, conn *pgx.Conn, clock *source.Clock) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var micros int64
	asked := time.Now()
	if err := conn.QueryRow(ctx, "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint").Scan(&micros); err != nil {
		return classifyError(err, "reading the server's clock")
	}
	clock.Observe(asked, time.UnixMicro(micros), time.Now())
	return nil
}

// syncState is what one poll has seen of the server's synchronous replication.
type syncState struct {
	checkpoint    pglogrepl.LSN // read before the rest, so that its commits have their IDs by then
	standbys      string        // synchronous_standby_names
	xmin, nextXID int64         // the oldest running transaction ID, and the next one
	at            time.Time
}

func (s syncState) hasWildcard() bool { return strings.Contains(s.standbys, "*") }

// runningSQL reads the oldest running transaction ID, and how many IDs were assigned since. The
// snapshot's xmax cannot tell that, because it follows the newest transaction that has ended.
const runningSQL = `SELECT current_setting('synchronous_standby_names'), x::text::bigint, age(x::xid)
	FROM pg_snapshot_xmin(pg_current_snapshot()) x`

func querySyncState(ctx context.Context, conn *pgx.Conn, checkpoint pglogrepl.LSN) (syncState, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	s := syncState{checkpoint: checkpoint, at: time.Now()}
	var assigned int64
	err := conn.QueryRow(ctx, runningSQL).Scan(&s.standbys, &s.xmin, &assigned)
	s.nextXID = s.xmin + assigned

	return s, classifyError(err, "looking for commits that wait for a standby")
}
