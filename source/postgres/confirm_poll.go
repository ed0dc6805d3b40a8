package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// flushTakes is how long a walsender usually needs to get and process a flush position.
	flushTakes = 20 * time.Millisecond
	// standbyTimeout is how long a heartbeat waits for the synchronous standbys.
	standbyTimeout = 5 * time.Second
)

// gatePoller feeds a confirmGate. Only checkpointMoved may be called outside the monitor's
// goroutine.
type gatePoller struct {
	gate         *confirmGate
	server       *pgx.ConnConfig
	log          *slog.Logger
	checkpoint   func() pglogrepl.LSN
	sendFeedback func()

	wake    atomic.Pointer[context.CancelFunc]
	flushed bool // the last poll released a flush position under the wildcard
}

// poll releases as much of the checkpoint as is safe.
func (p *gatePoller) poll(ctx context.Context, conn *pgx.Conn) error {
	state, err := server.QuerySyncState(ctx, conn, p.checkpoint())
	if err != nil {
		return err
	}

	released := p.gate.observe(state)
	if p.gate.shouldAskStandbys() {
		released = p.askStandbys(ctx, conn, state) || released
	}
	if released {
		p.sendFeedback()
	}

	flushedBefore := p.flushed
	p.flushed = released && state.HasWildcard()

	justFlushed := p.flushed && wait.For(ctx, flushTakes)
	if justFlushed || flushedBefore {
		return provokeStandbyReply(ctx, conn)
	}
	return nil
}

// askStandbys reports whether the standbys' answer has released a new position.
func (p *gatePoller) askStandbys(ctx context.Context, conn *pgx.Conn, state server.SyncState) bool {
	p.cancelAbandonedHeartbeats(ctx, conn)

	err := awaitStandbys(ctx, p.server, state)
	if err != nil && ctx.Err() == nil {
		p.log.WarnContext(ctx, "the slot does not advance until the open transactions end, or the synchronous standbys answer", "err", err)
	}
	return p.gate.observeStandbys(err == nil, time.Now())
}

// cancelAbandonedHeartbeats ends the wait of a heartbeat without a timeout, which a crash has left
// on the server. It may be the very transaction that holds the slot back.
func (p *gatePoller) cancelAbandonedHeartbeats(ctx context.Context, conn *pgx.Conn) {
	limited, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	switch n, err := server.CancelAbandonedCommits(limited, conn, standbyTimeout); {
	case err != nil && ctx.Err() == nil:
		p.log.WarnContext(ctx, "a heartbeat of an earlier run may still wait for the synchronous standbys", "err", err)
	case n > 0:
		p.log.InfoContext(ctx, "canceled a heartbeat of an earlier run that still waited for the synchronous standbys")
	}
}

// syncHeartbeatSQL writes a heartbeat whose wait for the standbys ends at the statement_timeout,
// even if we have crashed. The server stops that timer before an ordinary commit, but not before
// one inside a procedure.
const syncHeartbeatSQL = `DO $$ BEGIN PERFORM pg_logical_emit_message(true, 'kafkasync', ''::text); COMMIT; END $$`

// awaitStandbys returns nil once the synchronous standbys have all the WAL that was written before
// the call. pg_stat_replication would tell that too, but not to an ordinary role. It uses its own
// connection, which a timeout closes.
func awaitStandbys(ctx context.Context, settings *pgx.ConnConfig, state server.SyncState) error {
	const doing = "waiting for the synchronous standbys"

	ctx, cancel := context.WithTimeout(ctx, standbyTimeout+wait.MaxStall)
	defer cancel()

	var warning *pgconn.Notice
	settings = settings.Copy()
	settings.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warning = n }

	conn, err := server.Connect(ctx, settings)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	// Under the wildcard, our feedback can release a commit that waits with remote_apply. Otherwise
	// we do not ask for as much, because a WAL archiver such as pg_receivewal never applies WAL.
	level := "on"
	if state.HasWildcard() {
		level = "remote_apply"
	}

	setup := fmt.Sprintf("SET synchronous_commit = %s; SET statement_timeout = %d; SET client_min_messages = warning", level, standbyTimeout.Milliseconds())
	if _, err := conn.Exec(ctx, setup); err != nil {
		return server.Classify(err, doing)
	}

	warning = nil // of the login
	if _, err := conn.Exec(ctx, syncHeartbeatSQL); err != nil {
		return server.Classify(err, doing)
	}
	if warning != nil { // a commit whose wait is canceled succeeds, with a warning
		return fmt.Errorf("%s: %s", doing, warning.Message)
	}
	return nil
}

// provokeStandbyReply writes a heartbeat if a transaction is open. Between our two status updates,
// the server may have ignored the real standby's reply. A commit would then wait for the next one,
// which takes up to wal_receiver_status_interval unless more WAL is written.
func provokeStandbyReply(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	_, err := conn.Exec(ctx, `SELECT pg_logical_emit_message(true, 'kafkasync', ''::text)
		WHERE age(pg_snapshot_xmin(pg_current_snapshot())::xid) > 0`)
	return server.Classify(err, "writing the heartbeat")
}

// checkpointMoved makes pollOnCheckpoints poll.
func (p *gatePoller) checkpointMoved() {
	if wake := p.wake.Load(); wake != nil {
		(*wake)()
	}
}

// pollOnCheckpoints polls after each new checkpoint, for the given time. Under the wildcard it only
// waits, because flush positions are rare. It returns as soon as the server ends the session.
func (p *gatePoller) pollOnCheckpoints(ctx context.Context, conn *pgx.Conn, d time.Duration) error {
	for until := time.Now().Add(d); time.Now().Before(until); {
		if err := p.pollOrWait(ctx, conn, until); err != nil {
			return err
		}
	}
	return nil
}

func (p *gatePoller) pollOrWait(ctx context.Context, conn *pgx.Conn, until time.Time) error {
	idle, wake := context.WithDeadline(ctx, until)
	defer wake()
	p.wake.Store(&wake)

	last, _ := p.gate.state()
	if last.Checkpoint != p.checkpoint() && !last.HasWildcard() {
		return p.poll(ctx, conn)
	}

	err := conn.PgConn().WaitForNotification(idle)
	if idle.Err() != nil && !conn.IsClosed() {
		return ctx.Err()
	}
	return server.Classify(err, "monitoring the server")
}

// stop is called whenever the monitor fails. It reports whether the monitor has failed before,
// without a successful poll in between.
func (p *gatePoller) stop(ctx context.Context) (again bool) {
	_, polling := p.gate.state()
	p.gate.stopPolling(polling && server.IsShuttingDown(ctx, p.server))
	p.sendFeedback()

	return !polling
}
