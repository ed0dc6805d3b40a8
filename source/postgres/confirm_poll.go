package postgres

import (
	"context"
	"errors"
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

// flushTakes is how long a walsender usually needs to get and process a flush position.
const flushTakes = 20 * time.Millisecond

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
		released = p.askStandbys(ctx) || released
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
func (p *gatePoller) askStandbys(ctx context.Context) bool {
	err := awaitStandbys(ctx, p.server)
	if err != nil && ctx.Err() == nil {
		p.log.WarnContext(ctx, "the slot does not advance until the open transactions end, or the synchronous standbys answer", "err", err)
	}
	return p.gate.observeStandbys(err == nil, time.Now())
}

// syncHeartbeatSQL writes a heartbeat whose commit waits as long as any other can. A backend does
// not notice during that wait that its client is gone, and a cancel request can get lost. So it
// writes nothing while an earlier one still waits, or they would use up the connections.
const syncHeartbeatSQL = `SET synchronous_commit = remote_apply; SET client_min_messages = warning;
	SELECT pg_logical_emit_message(true, 'kafkasync', ''::text) WHERE NOT EXISTS (
		SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = current_setting('application_name'))`

// awaitStandbys returns nil once the synchronous standbys have all the WAL that was written before
// the call. pg_stat_replication would tell that too, but not to an ordinary role. It uses its own
// connection, which a timeout closes.
func awaitStandbys(ctx context.Context, settings *pgx.ConnConfig) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	var warning *pgconn.Notice
	settings = settings.Copy()
	settings.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warning = n }

	conn, err := server.Connect(ctx, settings)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	warning = nil // of the login
	results, err := conn.PgConn().Exec(ctx, syncHeartbeatSQL).ReadAll()
	switch {
	case err != nil:
		return server.Classify(err, "waiting for the synchronous standbys")
	case warning != nil: // a commit whose wait is canceled succeeds, with a warning
		return fmt.Errorf("waiting for the synchronous standbys: %s", warning.Message)
	case len(results[len(results)-1].Rows) == 0:
		return errors.New("an earlier heartbeat still waits for the synchronous standbys")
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
