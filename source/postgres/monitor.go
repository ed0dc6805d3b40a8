package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const (
	headEvery      = time.Second
	heartbeatEvery = 10 * time.Second
	queryTimeout   = 5 * time.Second
	coverTimeout   = 30 * time.Second // adding a table waits for locks
)

// monitor watches the server while a stream is open, over a connection of its own. It reads the
// end of the log and the state of the slot, refreshes the coverage, and writes heartbeats while the
// stream's position does not move. Correctness does not depend on it: it logs an error
// once and tries again.
type monitor struct {
	conn *pgx.ConnConfig
	log  *slog.Logger
	// abort ends the stream. That is necessary when the server shuts down: it waits until we have
	// received all of its log, which never happens while Kafka is unavailable, and our feedback
	// keeps it from dropping the connection.
	abort            func(error)
	reconciler       *reconciler
	slot             *slotWatch
	withoutStreaming bool // the stream was opened without the option streaming
	head             atomic.Uint64
	caughtUpAt       atomic.Pointer[time.Time] // when the stream had last received the whole log, or the first check; nil before that
	answeredAt       atomic.Pointer[time.Time] // when the server last answered, at first when the stream was opened
	done             chan struct{}
}

// wait returns when run has ended.
func (m *monitor) wait() { <-m.done }

// behind returns how many bytes of log are known to follow lsn.
func (m *monitor) behind(lsn pglogrepl.LSN) int64 {
	return max(0, int64(m.head.Load()-uint64(lsn)))
}

// silence returns the time since the server last answered. The monitor may have waited for an answer during only a part of it.
func (m *monitor) silence() time.Duration { return time.Since(*m.answeredAt.Load()) }

// updateCaughtUp sets caughtUpAt if the stream at the LSN at has received the whole log.
func (m *monitor) updateCaughtUp(at pglogrepl.LSN) {
	if now := time.Now(); m.caughtUpAt.Load() == nil || m.behind(at) == 0 {
		m.caughtUpAt.Store(&now)
	}
}

// run watches the server until ctx ends. at returns the LSN that the stream has reached.
func (m *monitor) run(ctx context.Context, at func() pglogrepl.LSN) {
	defer close(m.done)
	logged := ""
	for ctx.Err() == nil {
		err := m.watch(ctx, at)
		if ctx.Err() != nil {
			return
		}
		if isCode(err, "57P03") { // it is shutting down, or has restarted and no longer serves our stream
			m.abort(err)
			return
		}
		if text := err.Error(); text != logged {
			m.log.WarnContext(ctx, "monitoring the database failed; retrying", "err", err)
			logged = text
		}
		wait.For(ctx, headEvery)
	}
}

// isCode reports whether err is an error of the server with this SQLSTATE.
func isCode(err error, code string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == code
}

// watch watches the server over one connection, until that breaks.
func (m *monitor) watch(ctx context.Context, at func() pglogrepl.LSN) error {
	conn, err := connect(ctx, m.conn)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)
	last, since := at(), time.Now()
	var refreshAt, slotCheckedAt time.Time
	var refreshes wait.Share
	for {
		if time.Until(refreshAt) < headEvery/2 { // in the nearest round
			if err := m.refreshCoverage(ctx, conn); err != nil {
				return err
			}
			// Only the time for reading the catalog counts, not the wait for a lock to change the publication.
			refreshAt = time.Now().Add(max(refreshEvery, refreshes.Pause(m.reconciler.refreshTook)))
		}
		if time.Since(slotCheckedAt) >= slotEvery {
			if err := m.slot.check(ctx, conn); err != nil {
				return m.abortUnlessRetry(ctx, err)
			}
			slotCheckedAt = time.Now()
		}
		if err := m.readHead(ctx, conn); err != nil {
			return err
		}
		m.updateCaughtUp(at())
		if err := m.streamAgain(ctx, conn, at()); err != nil {
			return err
		}
		if now := at(); now != last {
			last, since = now, time.Now()
		} else if time.Since(since) >= heartbeatEvery {
			if err := heartbeat(ctx, conn); err != nil {
				return err
			}
			since = time.Now()
		}
		if !wait.For(ctx, wait.Aligned(headEvery)) {
			return ctx.Err()
		}
	}
}

// refreshCoverage calls reconciler.refresh, and ends the stream if its error demands that.
func (m *monitor) refreshCoverage(ctx context.Context, conn *pgx.Conn) error {
	limited, cancel := context.WithTimeout(ctx, coverTimeout)
	defer cancel()
	err := m.reconciler.refresh(limited, conn)
	if errors.Is(err, errStaleCache) {
		m.abort(err)
		return err
	}
	return m.abortUnlessRetry(ctx, err)
}

// abortUnlessRetry ends the stream if err is of class Wait or Stop. It returns err.
func (m *monitor) abortUnlessRetry(ctx context.Context, err error) error {
	if ctx.Err() == nil && err != nil && kafkasync.ClassOf(err) != kafkasync.Retry {
		m.abort(err)
	}
	return err
}

// readHead reads the end of the server's log.
func (m *monitor) readHead(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	head, err := askLSN(ctx, conn, "reading the current WAL position", "pg_current_wal_lsn()")
	if err != nil {
		return err
	}
	m.head.Store(uint64(head))
	now := time.Now()
	m.answeredAt.Store(&now)
	return nil
}

// heartbeat writes a transaction that contains only a logical message, so that the
// position of an idle database moves, and the server can drop log that other databases
// and its own maintenance have written. The message must be transactional: the slot
// does not move for a non-transactional one (PeerDB #3904).
func heartbeat(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	_, err := emit(ctx, conn, "")
	return err
}

// emit writes a transaction with a logical message, which the decoder ignores. The LSN that it returns lies before the commit.
func emit(ctx context.Context, conn *pgx.Conn, content string) (pglogrepl.LSN, error) {
	return askLSN(ctx, conn, "writing the heartbeat", "pg_logical_emit_message(true, 'kafkasync', $1::text)", content)
}

const (
	watchdogEvery = time.Second
	// probeAfter is the silence after which the watchdog tries a new connection. A live server
	// answers within half of this time, on the stream or to the monitor.
	probeAfter = 5 * time.Second
	// giveUpAfter is the silence after which the stream ends if the server does not answer a new connection either.
	giveUpAfter = 10 * time.Second
)

// watchdog ends a stream whose server cannot be reached any more although no connection breaks, as when a network
// drops packets. A walsender that decodes a huge transaction is as silent, but must not be given up: its server
// still answers the monitor, or a new connection.
type watchdog struct {
	conn    *pgx.ConnConfig
	server  net.Addr
	node    string
	silence func() time.Duration // since the server last sent something on any open connection
	abort   func(error)          // ends the stream
	done    chan struct{}
}

// wait returns when run has ended.
func (w *watchdog) wait() { <-w.done }

// run watches the server until ctx ends.
func (w *watchdog) run(ctx context.Context) {
	defer close(w.done)
	for wait.For(ctx, wait.Aligned(watchdogEvery)) {
		if w.silence() < probeAfter {
			continue
		}
		err := reach(ctx, w.conn)
		if silent := w.silence(); !answered(err) && silent >= giveUpAfter && ctx.Err() == nil {
			w.abort(w.fault(silent, err))
			return
		}
	}
}

// answered reports whether the server has answered a new connection, even with a refusal. A standby that answers in place of the primary does not count.
func answered(err error) bool {
	var refusal *pgconn.PgError
	return err == nil || errors.As(err, &refusal)
}

// fault returns the Fault for a server that has been silent for that long; err is the error of the new connection.
func (w *watchdog) fault(silent time.Duration, err error) error {
	to := ""
	if w.node != "" {
		to = " to node " + w.node
	}
	var known *kafkasync.Fault
	if errors.As(err, &known) {
		err = known.Err // without the advice in it: Fix below replaces it
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, Unreachable: true, Err: err,
		What: fmt.Sprintf("the server at %s does not respond%s: it has sent nothing for %s, and accepts no new connection", w.server, to, silent.Round(time.Second)),
		Fix:  "check the network between this machine and the server (in a cluster, another node takes over if it can reach the server)",
	}
}

// reach opens a new connection and pings the server.
func reach(ctx context.Context, to *pgx.ConnConfig) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)
	return classify(conn.Ping(ctx), "pinging the server")
}

// decodes reports whether the walsender with this process id is busy, not waiting for log or for us. While it decodes a huge transaction, it
// may neither send nor answer anything for a long time. If only its connection to us is dead, it has ended, or waits for us.
func decodes(ctx context.Context, to *pgx.ConnConfig, pid uint32) (busy bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return false, err
	}
	defer hangUp(ctx, conn)
	err = conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1::bigint AND coalesce(wait_event_type, '') NOT IN ('Activity', 'Client'))", pid).Scan(&busy)
	return busy, classify(err, "checking whether the server is decoding its WAL")
}

// Reach returns nil if the server accepts a new connection and answers before ctx ends. It accepts the same servers as a run
// does. If the URL lists several servers, they share the time.
func (s *Source) Reach(ctx context.Context) error {
	to := s.conn.Copy()
	if until, ok := ctx.Deadline(); ok {
		shareTime(to, time.Until(until))
	}
	err := reach(ctx, to)
	var known *kafkasync.Fault
	if answered(err) || errors.As(err, &known) {
		return err
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not respond", Unreachable: true, Err: oneLine{err}}
}
