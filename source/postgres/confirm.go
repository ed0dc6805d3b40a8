package postgres

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The wildcard in synchronous_standby_names matches every walsender, and Patroni sets it when its
// standby dies. The flush position that advances our slot would then also acknowledge commits. Two
// rules prevent that:
//
//   - A flush position is followed by a flush position of 0 (see sendFeedback). Postgres counts such
//     a client as asynchronous, and never waits for it.
//   - A position is flushed only when no commit before it still waits for a standby. A commit keeps
//     its transaction ID until that wait ends, so it suffices that all transactions have ended
//     which had an ID when the position was read. An open transaction retains its WAL anyway.

// confirmGate holds back the flush position while a commit before it may wait for a standby. The
// monitor's goroutine polls it.
type confirmGate struct {
	confirmed func() pglogrepl.LSN // the pipeline's checkpoint
	release   func()               // makes the stream send its feedback

	safe        atomic.Uint64 // no commit before this LSN is waiting
	synchronous atomic.Bool   // synchronous_standby_names is not empty
	wildcard    atomic.Bool   // it matches us
	polling     atomic.Bool   // the last poll succeeded, and the monitor is connected
	wake        atomic.Pointer[context.CancelFunc]

	polled  pglogrepl.LSN // the checkpoint at the last poll
	pending pglogrepl.LSN // becomes safe once all transactions before nextXID have ended
	nextXID int64
	flushed bool // the last poll released a flush position under the wildcard
}

// positions returns what the stream may report. A server that shuts down waits for the write
// position. It ends the monitor's session first, so the slot catches up, which pg_upgrade requires.
func (g *confirmGate) positions() (write, flush pglogrepl.LSN) {
	confirmed := g.confirmed()
	safe := min(confirmed, pglogrepl.LSN(g.safe.Load()))
	switch {
	case g.wildcard.Load():
		return confirmed, safe
	case g.polling.Load():
		return safe, safe
	}
	return confirmed, confirmed
}

// stopPolling is called when the monitor has lost its connection.
func (g *confirmGate) stopPolling() {
	g.polling.Store(false)
	g.release()
}

// runningSQL reads the oldest running transaction ID, and how many IDs were assigned since. The
// snapshot's xmax cannot tell that, because it follows the newest transaction that has ended.
const runningSQL = `SELECT current_setting('synchronous_standby_names'), x::text::bigint, age(x::xid)
	FROM pg_snapshot_xmin(pg_current_snapshot()) x`

// poll releases as much of the checkpoint as is safe.
func (g *confirmGate) poll(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	g.polled = g.confirmed() // before the query, so that its commits have their IDs by then
	var standbys string
	var xmin, assigned int64
	if err := conn.QueryRow(ctx, runningSQL).Scan(&standbys, &xmin, &assigned); err != nil {
		return classifyError(err, "looking for commits that wait for a standby")
	}
	flushedBefore, raised := g.flushed, g.observe(standbys, xmin, xmin+assigned)
	if g.flushed = raised && g.wildcard.Load(); raised {
		g.release()
	}
	if g.flushed && wait.For(ctx, flushTakes) || flushedBefore {
		return provokeStandbyReply(ctx, conn)
	}
	return nil
}

// observe takes the result of runningSQL, and reports whether the safe position has advanced.
func (g *confirmGate) observe(standbys string, xmin, nextXID int64) bool {
	g.synchronous.Store(standbys != "")
	g.wildcard.Store(strings.Contains(standbys, "*"))
	g.polling.Store(true)
	safe := pglogrepl.LSN(g.safe.Load())
	switch {
	case standbys == "" || xmin >= nextXID:
		safe, g.pending, g.nextXID = g.polled, g.polled, 0
	case xmin >= g.nextXID:
		safe, g.pending, g.nextXID = max(safe, g.pending), g.polled, nextXID
	}
	return g.safe.Swap(uint64(safe)) < uint64(safe)
}

// flushTakes is how long a walsender usually needs to get and process a flush position.
const flushTakes = 20 * time.Millisecond

// provokeStandbyReply writes a heartbeat if a transaction is open. Between our two status updates,
// the server may have ignored the real standby's reply. A commit would then wait for the next one,
// which takes up to wal_receiver_status_interval unless more WAL is written.
func provokeStandbyReply(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `SELECT pg_logical_emit_message(true, 'kafkasync', ''::text)
		WHERE age(pg_snapshot_xmin(pg_current_snapshot())::xid) > 0`)
	return classifyError(err, "writing the heartbeat")
}

// checkpointMoved makes pollOnCheckpoints poll. It may be called from any goroutine.
func (g *confirmGate) checkpointMoved() {
	if wake := g.wake.Load(); wake != nil {
		(*wake)()
	}
}

// pollOnCheckpoints polls after each new checkpoint, for the given time. Under the wildcard it only
// waits, so that flush positions stay rare. It returns as soon as the server ends the session.
func (g *confirmGate) pollOnCheckpoints(ctx context.Context, conn *pgx.Conn, d time.Duration) (err error) {
	for until := time.Now().Add(d); err == nil && time.Now().Before(until); {
		idle, wake := context.WithDeadline(ctx, until)
		g.wake.Store(&wake)
		if g.polled != g.confirmed() && !g.wildcard.Load() {
			err = g.poll(ctx, conn)
		} else if err = conn.PgConn().WaitForNotification(idle); idle.Err() != nil && !conn.IsClosed() {
			err = ctx.Err()
		} else {
			err = classifyError(err, "monitoring the server")
		}
		wake()
	}
	return err
}
