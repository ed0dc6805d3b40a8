package postgres

import (
	"bytes"
	"cmp"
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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	walPollInterval    = time.Second
	heartbeatEvery     = 10 * time.Second
	queryTimeout       = 5 * time.Second
	catalogPollTimeout = 30 * time.Second // adding a table waits for locks
	refusedLoginPause  = 10 * time.Second // as long as between the restarts of a pipeline
)

// monitor polls the server on its own connection while a stream is open. It reads the end of the
// WAL and the slot's state, looks for new, changed and dropped tables, and writes heartbeats while
// the stream's position is not advancing. The stream goes on without the monitor, although the
// slot stands still. So the monitor logs each error once, and retries.
type monitor struct {
	conn *pgx.ConnConfig
	log  *slog.Logger
	// abort ends the stream. One reason to do so is to let the server shut down. A stopping server
	// waits until we have received all its WAL, which cannot happen while Kafka is unavailable. The
	// server does not time out the connection either, because we keep sending feedback.
	abort            func(error)
	tracker          *captureTracker
	slot             *slotWatch
	gatePoller       *gatePoller
	horizon          *horizonWatch
	withoutStreaming bool // pgoutput's streaming option is off
	walEnd           atomic.Uint64
	walEndAtSilence  pglogrepl.LSN // walEnd at the last call of explainSilence
	clock            source.Clock
	// caughtUpAt is when the stream was last at the end of the WAL, or zero if it never was. It is
	// nil before the first poll.
	caughtUpAt atomic.Pointer[time.Time]
	// answeredAt is when the server last answered. It starts as the time at which the stream was
	// opened.
	answeredAt atomic.Pointer[time.Time]
}

// lagBytes returns how many bytes of WAL are known to follow lsn.
func (m *monitor) lagBytes(lsn pglogrepl.LSN) int64 {
	return max(0, int64(m.walEnd.Load()-uint64(lsn)))
}

// timeSinceResponse returns the time since the server last answered the monitor, including the
// pause between two polls.
func (m *monitor) timeSinceResponse() time.Duration { return time.Since(*m.answeredAt.Load()) }

// updateCaughtUpTime sets caughtUpAt to the current time if the stream has reached the end of the
// WAL. A new stream does not count as caught up, or each reconnect would reset the lag.
func (m *monitor) updateCaughtUpTime(streamLSN pglogrepl.LSN) {
	m.caughtUpAt.CompareAndSwap(nil, &time.Time{})
	if m.lagBytes(streamLSN) == 0 {
		m.caughtUpAt.Store(new(time.Now()))
	}
}

// pollServerUntilCanceled watches the server until ctx ends. streamLSN returns the LSN that the
// stream has reached.
func (m *monitor) pollServerUntilCanceled(ctx context.Context, streamLSN func() pglogrepl.LSN) {
	defer m.slot.source.failover.withheld.Store(nil)
	defer m.slot.source.failover.unsafe.Store(nil)

	logged, pause := "", walPollInterval
	for ctx.Err() == nil {
		err := m.pollUntilError(ctx, streamLSN)
		if ctx.Err() != nil {
			return
		}
		m.stopConfirmGate(ctx, err)
		if hasSQLState(err, "57P03") {
			// The server is shutting down, or has restarted and no longer serves our stream.
			m.abort(err)
			return
		}
		if text := err.Error(); text != logged {
			m.log.WarnContext(ctx, "monitoring the database failed; retrying", "err", err)
			logged = text
		}

		pause = min(2*pause, refusedLoginPause)
		if !isLoginRefused(err) {
			pause = walPollInterval
		}
		wait.For(ctx, pause)
	}
}

// isLoginRefused reports whether the server has refused the credentials. Repeating that too often
// can lock an LDAP account.
func isLoginRefused(err error) bool {
	return hasSQLState(err, "28P01") || hasSQLState(err, "28000")
}

// hasSQLState reports whether err is a server error with the given SQLSTATE.
func hasSQLState(err error, code string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == code
}

// pollUntilError polls the server until the connection fails.
func (m *monitor) pollUntilError(ctx context.Context, at func() pglogrepl.LSN) error {
	conn, err := connect(ctx, m.conn)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	last, since := at(), time.Now()
	var refreshAt, slotCheckedAt time.Time
	var refreshes wait.DutyCycle
	for {
		if err := m.gatePoller.poll(ctx, conn); err != nil {
			return err
		}
		m.slot.source.failover.unsafe.Store(nil)
		if err := observeClock(ctx, conn, &m.clock); err != nil {
			return err
		}
		if time.Until(refreshAt) < walPollInterval/2 { // round to the nearest poll
			if err := m.refreshCapturedTables(ctx, conn); err != nil {
				return err
			}
			// The longer the catalog took to read, the longer the pause before the next poll. Time
			// spent waiting for a lock to change the publication is not counted.
			refreshAt = time.Now().Add(max(catalogPollInterval, refreshes.NextPause(m.tracker.refreshTook)))
		}
		if time.Since(slotCheckedAt) >= slotCheckInterval {
			if err := m.slot.check(ctx, conn); err != nil {
				return m.abortUnlessRetryable(ctx, err)
			}
			slotCheckedAt = time.Now()
		}
		if err := m.refreshEndOfWAL(ctx, conn); err != nil {
			return err
		}
		m.updateCaughtUpTime(at())
		if err := m.horizon.observe(ctx, conn); err != nil {
			return err
		}
		if err := m.reenableStreaming(ctx, conn, at()); err != nil {
			return err
		}
		if now := at(); now != last {
			last, since = now, time.Now()
			m.slot.source.failover.withheld.Store(nil)
		} else if time.Since(since) >= heartbeatEvery {
			if err := cmp.Or(m.explainSilence(ctx, conn, now), writeHeartbeat(ctx, conn)); err != nil {
				return err
			}
			since = time.Now()
		}
		if err := m.gatePoller.pollOnCheckpoints(ctx, conn, wait.ClockAlignedPause(walPollInterval)); err != nil {
			return err
		}
	}
}

// refreshCapturedTables polls the catalog for changes to the tables and the publication. It ends
// the stream if that fails with an error that is not retryable.
func (m *monitor) refreshCapturedTables(ctx context.Context, conn *pgx.Conn) error {
	limited, cancel := context.WithTimeout(ctx, catalogPollTimeout)
	defer cancel()
	err := m.tracker.pollCatalog(limited, conn)
	if errors.Is(err, errStaleCache) {
		m.abort(err)
		return err
	}
	return m.abortUnlessRetryable(ctx, err)
}

// abortUnlessRetryable ends the stream unless the error is transient. Errors of the classes
// kafkasync.Wait and kafkasync.Stop are not transient: they last until someone intervenes. The
// error is returned unchanged.
func (m *monitor) abortUnlessRetryable(ctx context.Context, err error) error {
	if ctx.Err() == nil && err != nil && kafkasync.ClassOf(err) != kafkasync.Retry {
		m.abort(err)
	}
	return err
}

// refreshEndOfWAL queries the end of the server's WAL, and updates walEnd and answeredAt.
func (m *monitor) refreshEndOfWAL(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	head, err := queryLSN(ctx, conn, "reading the current WAL position", "pg_current_wal_lsn()")
	if err != nil {
		return err
	}
	m.walEnd.Store(uint64(head))
	now := time.Now()
	m.answeredAt.Store(&now)
	return nil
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

const (
	watchdogEvery = time.Second
	// probeAfter is how long the server may be silent on all connections before the watchdog tries
	// a new connection. A healthy server sends a replication message, or answers the monitor,
	// within half this time.
	probeAfter = 5 * time.Second
	// giveUpAfter is how long the server may be silent before the watchdog ends the stream,
	// provided that a new connection gets no answer either.
	giveUpAfter = 10 * time.Second
)

// watchdog ends the stream if the server becomes unreachable while the connections stay open, as
// when the network drops packets. Silence on the stream is not enough, because a walsender is also
// silent while it decodes a huge transaction. In that case the server still answers the monitor or
// a new connection, and the stream stays open.
type watchdog struct {
	conn    *pgx.ConnConfig
	server  net.Addr
	node    string
	silence func() time.Duration // since the server last sent something on any open connection
	abort   func(error)          // ends the stream
}

// run watches the server until ctx ends.
func (w *watchdog) run(ctx context.Context) {
	for wait.For(ctx, wait.ClockAlignedPause(watchdogEvery)) {
		if w.silence() < probeAfter {
			continue
		}
		err := ping(ctx, w.conn)
		if silent := w.silence(); !serverResponded(err) && silent >= giveUpAfter && ctx.Err() == nil {
			w.abort(w.unreachableFault(silent, err))
			return
		}
		if isLoginRefused(err) {
			wait.For(ctx, refusedLoginPause)
		}
	}
}

// serverResponded reports whether the server responded to a new connection, even with an error. A
// standby that responds instead of the primary does not count.
func serverResponded(err error) bool {
	return err == nil || errors.As(err, new(*pgconn.PgError))
}

// unreachableFault returns the Fault for a server that has been silent for the given duration, and
// that the watchdog then failed to connect to. err is the error of that connection attempt.
func (w *watchdog) unreachableFault(silent time.Duration, err error) error {
	to := ""
	if w.node != "" {
		to = " to node " + w.node
	}
	if known, ok := errors.AsType[*kafkasync.Fault](err); ok {
		err = known.Err // drop its advice, which Fix below replaces
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, Unreachable: true, Err: err,
		What: fmt.Sprintf("the server at %s does not respond%s: it has sent nothing for %s, and accepts no new connection", w.server, to, silent.Round(time.Second)),
		Fix:  "check the network between this machine and the server (in a cluster, another node takes over if it can reach the server)",
	}
}

// ping opens a new connection and pings the server.
func ping(ctx context.Context, to *pgx.ConnConfig) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	payload := bytes.Repeat([]byte("x"), source.ProbeBytes)
	return classifyError(conn.PgConn().ExecParams(ctx, "SELECT $1::text", [][]byte{payload}, nil, nil, nil).Read().Err, "pinging the server")
}

// isWalsenderDecoding reports whether the walsender with this PID is busy, rather than waiting for
// WAL or for us. This tells two causes of a silent stream apart. A walsender that is decoding a
// huge transaction is busy. A walsender whose connection is broken has exited, or is waiting for
// us.
func isWalsenderDecoding(ctx context.Context, to *pgx.ConnConfig, pid uint32) (bool, error) {
	return isBackendBusy(ctx, to, pid, "coalesce(wait_event_type, '') NOT IN ('Activity', 'Client')")
}

// isBackendBusy reports whether a backend's row in pg_stat_activity meets the condition.
func isBackendBusy(ctx context.Context, to *pgx.ConnConfig, pid uint32, condition string) (busy bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := connect(ctx, to)
	if err != nil {
		return false, err
	}
	defer closeConn(ctx, conn)
	err = conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1::bigint AND "+condition+")", pid).Scan(&busy)
	return busy, classifyError(err, "checking whether the server is busy")
}

// CheckReachable returns nil if the server accepts a new connection and answers before ctx is done.
// If the URL lists several servers, it chooses among them as the pipeline does, and divides the
// timeout among them.
func (s *Source) CheckReachable(ctx context.Context) error {
	to := s.conn.Copy()
	if until, ok := ctx.Deadline(); ok {
		splitTimeoutAmongHosts(to, time.Until(until))
	}
	err := ping(ctx, to)
	if serverResponded(err) || errors.As(err, new(*kafkasync.Fault)) {
		return err
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not respond", Unreachable: true, Err: oneLineError{err}}
}
