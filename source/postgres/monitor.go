package postgres

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

const (
	walPollInterval     = time.Second
	catalogPollInterval = 2 * time.Second // at least; a poll detects new tables
	slotCheckInterval   = time.Minute
	heartbeatEvery      = 10 * time.Second
	refusedLoginPause   = 10 * time.Second // as long as between the restarts of a pipeline
)

// monitor polls the server on its own connection while a stream is open. It reads the end of the
// WAL and the slot's state, looks for new, changed and dropped tables, and writes heartbeats while
// the stream's position is not advancing. The stream continues without the monitor, although the
// slot stands still. So the monitor logs each error once, and retries.
type monitor struct {
	conn *pgx.ConnConfig
	log  *slog.Logger
	// abort ends the stream. One reason to do so is to let the server shut down. A stopping server
	// waits until we have received all its WAL, which cannot happen while Kafka is unavailable. The
	// server does not time out the connection either, because we keep sending feedback.
	abort            func(error)
	tracker          *capture.Tracker
	slotName         string
	checkSlot        slot.Watch
	plugin           *plugin
	warnings         *streamWarnings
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

// positionLimit returns the LSN that the stream's position must not pass yet, because a poll has
// still to store what the changes there mean.
func (m *monitor) positionLimit() pglogrepl.LSN {
	return min(m.tracker.Names.PositionLimit(), m.tracker.Writes.PositionLimit())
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
	defer m.warnings.withheld.Store(nil)
	defer m.warnings.unsafe.Store(nil)

	logged := ""
	pause := walPollInterval
	for ctx.Err() == nil {
		err := m.pollUntilError(ctx, streamLSN)
		if ctx.Err() != nil {
			return
		}

		m.stopConfirmGate(ctx, err)
		if server.HasSQLState(err, server.CannotConnectNow) {
			// The server is shutting down, or has restarted and no longer serves our stream.
			m.abort(err)
			return
		}

		if text := err.Error(); text != logged {
			m.log.WarnContext(ctx, "monitoring the database failed; retrying", "err", err)
			logged = text
		}

		pause = min(2*pause, refusedLoginPause)
		if !server.IsLoginRefused(err) {
			pause = walPollInterval
		}
		wait.For(ctx, pause)
	}
}

// pollUntilError polls the server until the connection fails.
func (m *monitor) pollUntilError(ctx context.Context, at func() pglogrepl.LSN) error {
	conn, err := server.Connect(ctx, m.conn)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	last := at()
	since := time.Now()
	var refreshAt, slotCheckedAt time.Time
	var refreshes wait.DutyCycle

	for {
		if err := m.gatePoller.poll(ctx, conn); err != nil {
			return err
		}
		m.warnings.unsafe.Store(nil)

		if err := server.ObserveClock(ctx, conn, &m.clock); err != nil {
			return err
		}

		if time.Until(refreshAt) < walPollInterval/2 { // round to the nearest poll
			if err := m.refreshCapturedTables(ctx, conn); err != nil {
				return err
			}
			// The longer the catalog took to read, the longer the pause before the next poll. Time
			// spent waiting for a lock to change the publication is not counted.
			refreshAt = time.Now().Add(max(catalogPollInterval, refreshes.NextPause(m.tracker.RefreshTook)))
		}

		if err := m.judgeMigrations(ctx, conn, at()); err != nil {
			return err
		}

		if time.Since(slotCheckedAt) >= slotCheckInterval {
			if err := m.checkSlot(ctx, conn); err != nil {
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
			last = now
			since = time.Now()
			m.warnings.withheld.Store(nil)
		} else if time.Since(since) >= heartbeatEvery {
			if err := cmp.Or(m.explainSilence(ctx, conn, now), server.WriteHeartbeat(ctx, conn)); err != nil {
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
	limited, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()

	err := m.tracker.Poll(limited, conn)
	if errors.Is(err, capture.ErrStaleCache) || errors.Is(err, source.ErrRestart) {
		m.abort(err)
		return err
	}
	return m.abortUnlessRetryable(ctx, err)
}

// judgeMigrations records the gaps and notices of the DDL that the stream has passed.
func (m *monitor) judgeMigrations(ctx context.Context, conn *pgx.Conn, reached pglogrepl.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()
	return m.tracker.Migrations.Judge(ctx, conn, reached)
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
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	head, err := server.QueryLSN(ctx, conn, "reading the current WAL position", "pg_current_wal_lsn()")
	if err != nil {
		return err
	}

	m.walEnd.Store(uint64(head))
	m.answeredAt.Store(new(time.Now()))
	return nil
}

// explainSilence warns if the server withholds its WAL until a standby has it, and that standby is
// gone. It is called while the stream's position does not move.
func (m *monitor) explainSilence(ctx context.Context, conn *pgx.Conn, at pglogrepl.LSN) error {
	if m.lagBytes(at) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	slotState, err := slot.Find(ctx, conn, m.slotName)
	if slotState == nil || !slotState.Failover {
		return err
	}

	_, listed, err := slot.ListPhysical(ctx, conn)
	var fault *kafkasync.Fault

	before := m.walEndAtSilence
	m.walEndAtSilence = pglogrepl.LSN(m.walEnd.Load())

	for _, name := range listed {
		standby, err := slot.Find(ctx, conn, name)
		if err != nil {
			return err
		}
		// The slot of a standby that has vanished stays active until wal_sender_timeout.
		if standby == nil || standby.ActivePID == 0 || standby.Restart < before {
			fault = faults.NewRetryableFault("the server sends no changes, because synchronized_standby_slots names "+name+", whose standby is down or behind",
				"start that standby, or remove its slot from synchronized_standby_slots on the primary")
		}
	}

	m.warnings.withheld.Store(fault)
	return err
}

// stopConfirmGate is called when the monitor fails with err.
func (m *monitor) stopConfirmGate(ctx context.Context, err error) {
	if again := m.gatePoller.stop(ctx); !again {
		return
	}

	_, cause := kafkasync.FaultOf(err)
	m.warnings.unsafe.Store(&kafkasync.Fault{
		Class: kafkasync.Wait, Risk: "disk space on the database server, which retains all WAL meanwhile", Fix: cause.Fix, Steps: cause.Steps,
		What: "the slot does not advance, because the monitoring connection fails: " + cause.Summary(),
	})
}
