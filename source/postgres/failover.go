package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	hostCheckInterval = 15 * time.Second
	// staleSlotNamedAfter leaves tools that copy slots the time to advance them after a promotion.
	staleSlotNamedAfter   = 30 * time.Second
	staleSlotDroppedAfter = 10 * time.Minute
	formerPrimaryNotedFor = time.Hour
	// maxRefusedHostPause is the longest pause between the checks of a host that refuses the login.
	maxRefusedHostPause = 10 * time.Minute
)

// failoverState is what a Source remembers across streams about the servers of its database.
type failoverState struct {
	published source.ReadAhead[walPosition]
	previous  atomic.Pointer[net.Addr] // of the last stream
	shutDown  atomic.Bool              // its server has ended it to shut down
	promoted  atomic.Pointer[time.Time]

	hosts    atomic.Pointer[[]kafkasync.Fault] // see hostWatch
	withheld atomic.Pointer[kafkasync.Fault]   // see monitor.explainSilence
	unsafe   atomic.Pointer[kafkasync.Fault]   // see monitor.stopConfirmGate
}

// Warnings implements source.Warner.
func (s *Source) Warnings() (problems []kafkasync.Fault, notes []string) {
	for _, f := range []*kafkasync.Fault{s.failover.withheld.Load(), s.failover.unsafe.Load()} {
		if f != nil {
			problems = append(problems, *f)
		}
	}
	if found := s.failover.hosts.Load(); found != nil {
		problems = append(problems, *found...)
	}
	if at := s.failover.promoted.Load(); at != nil && time.Since(*at) < formerPrimaryNotedFor {
		notes = append(notes, fmt.Sprintf("the former primary may still retain WAL for its slot %s: "+
			"drop the slot there unless it is synchronized, or list all servers in source.postgres.url", s.cfg.Slot))
	}
	return problems, notes
}

// noteFormerPrimary is called after a promotion. With one host, hostWatch cannot see other servers.
func (s *Source) noteFormerPrimary() {
	if !isMultiHost(s.conn) {
		s.failover.promoted.Store(new(time.Now()))
	}
}

// visit calls do with a connection to a server, unless that server is own.
func visit(ctx context.Context, to *pgx.ConnConfig, own identity, do func(context.Context, *pgx.Conn, identity) error) error {
	var id identity
	conn, err := wait.RetryOnTimeout(ctx, standbyTimeout, func(ctx context.Context) (*pgx.Conn, error) {
		conn, err := login(ctx, to)
		if err != nil {
			return nil, err
		}

		if id, err = identify(ctx, conn.PgConn()); err != nil {
			closeConn(ctx, conn)
			return nil, err
		}
		return conn, nil
	})
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)

	if id.is(own) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	return do(ctx, conn, id)
}

// markIfSlotCannotCome sets LostError.Final in the error for a missing slot, if the server is
// certainly the successor: a promoted clone has no slot either, but its original is still writable.
func (s *Source) markIfSlotCannotCome(ctx context.Context, err error, conn *pgx.Conn, own identity, at walPosition) {
	lost, ok := errors.AsType[*source.LostError](err)
	if !ok || lost.Final || own.timeline <= at.timeline {
		return
	}
	var others []*pgx.ConnConfig
	if isMultiHost(s.conn) {
		for _, host := range distinctHosts(s.conn) {
			others = append(others, configForSingleHost(s.conn, host))
		}
	} else if previous := s.failover.previous.Load(); previous != nil && (*previous).String() != conn.PgConn().Conn().RemoteAddr().String() {
		same := configForSingleHost(s.conn, distinctHosts(s.conn)[0])
		same.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, (*previous).Network(), (*previous).String())
		}
		others = append(others, same)
	} else if !s.failover.shutDown.Load() {
		return // the previous server is unknown, or hidden behind a proxy
	}
	if h, err := s.connectAndQueryHistory(ctx); err != nil || h.server.timeline != own.timeline || !h.has(at) {
		return
	}
	lost.Final = !slices.ContainsFunc(others, func(to *pgx.ConnConfig) bool {
		writable := false
		err := visit(ctx, to, own, func(_ context.Context, _ *pgx.Conn, id identity) error {
			writable = id.writable
			return nil
		})
		return writable || err != nil && serverResponded(err) && !hasSQLState(err, "57P03")
	}) && ctx.Err() == nil
}

// hostWatch checks the URL's other servers while a stream is open, for a newer primary and for a
// slot that was left behind.
type hostWatch struct {
	source     *Source
	own        identity
	promotedAt pglogrepl.LSN
	flushed    func() pglogrepl.LSN // the position of the slot that is being read
	staleSince map[string]time.Time // by host
	refusals   map[string]refusal   // by host
}

// refusal is the backoff for a host that refuses the login.
type refusal struct {
	at    time.Time
	pause time.Duration
}

// visit is like the function visit, but backs off from a host that refuses the login. It ignores
// other errors: a host that is down retains no new WAL, and takes no writes.
func (w *hostWatch) visit(ctx context.Context, host string, now time.Time, do func(context.Context, *pgx.Conn, identity) error) {
	last := w.refusals[host]
	if now.Sub(last.at) < last.pause {
		return
	}

	err := visit(ctx, configForSingleHost(w.source.conn, host), w.own, do)
	if !isLoginRefused(err) {
		delete(w.refusals, host)
		return
	}

	if w.refusals == nil {
		w.refusals = map[string]refusal{}
	}
	pause := 2 * max(last.pause, hostCheckInterval)
	w.refusals[host] = refusal{at: now, pause: min(pause, maxRefusedHostPause)}
}

func (w *hostWatch) run(ctx context.Context) {
	defer w.source.failover.hosts.Store(nil)
	for isMultiHost(w.source.conn) && wait.For(ctx, hostCheckInterval) {
		w.source.failover.hosts.Store(new(w.check(ctx, time.Now())))
	}
}

func (w *hostWatch) check(ctx context.Context, now time.Time) (found []kafkasync.Fault) {
	before := w.staleSince
	w.staleSince = map[string]time.Time{}
	for _, host := range distinctHosts(w.source.conn) {
		w.visit(ctx, host, now, func(ctx context.Context, conn *pgx.Conn, id identity) error {
			if id.system != w.own.system {
				return nil
			}
			if id.writable && id.timeline > w.own.timeline {
				found = append(found, *newerPrimaryFault(host))
			}
			slot, err := w.findStaleSlot(ctx, conn)
			if slot == nil {
				return err
			}
			since, known := before[host]
			if !known {
				since = now
			}
			if now.Sub(since) >= staleSlotDroppedAfter {
				if _, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", slot.Name); err == nil {
					w.source.log.InfoContext(ctx, "dropped the slot that a former primary had kept", "slot", slot.Name, "server", host)
					return nil
				}
			}
			if w.staleSince[host] = since; now.Sub(since) >= staleSlotNamedAfter {
				found = append(found, staleSlotFault(slot, host, err))
			}
			return nil
		})
	}
	return found
}

// findStaleSlot returns a standby's slot with our name, if it has not moved since the promotion
// although our slot and the standby have. Patroni's live copies have our name too.
func (w *hostWatch) findStaleSlot(ctx context.Context, conn *pgx.Conn) (*slotState, error) {
	slot, err := findSlot(ctx, conn, w.source.cfg.Slot)
	if slot == nil || slot.ActivePID != 0 || slot.Synced || w.source.requireCompatibleSlot(slot) != nil ||
		w.promotedAt == 0 || slot.ConfirmedFlush > w.promotedAt || w.flushed() <= w.promotedAt {
		return nil, err
	}
	replayed, err := queryLSN(ctx, conn, "reading the standby's position", "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE '0/0' END")
	if replayed <= w.promotedAt {
		return nil, err
	}
	return slot, nil
}

func staleSlotFault(slot *slotState, host string, dropErr error) kafkasync.Fault {
	drop := fmt.Sprintf("SELECT pg_drop_replication_slot(%s); -- on %s", quoteText(slot.Name), host)
	f := kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the standby %s still has the slot %s from before the last promotion", host, slot.Name),
		Risk: fmt.Sprintf("disk space on that server, which retains %s of WAL for the slot", formatBytes(slot.Retained)),
		Fix:  "wait: kafkasync drops the slot after ten minutes; or run: " + drop,
	}
	if dropErr != nil {
		f.What, f.Fix = fmt.Sprintf("%s, and dropping it failed: %s", f.What, oneLineError{dropErr}), drop
	}
	return f
}

func newerPrimaryFault(host string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server %s was promoted, but the former primary still accepts writes, and is the one that is read", host),
		Risk: "changes on the promoted server are not published",
		Fix:  "stop the former primary, or make it read-only; or remove the wrong server from source.postgres.url",
	}
}

// explainSilence warns if the server withholds its WAL until a standby has it, and that standby is
// gone. It is called while the stream's position does not move.
func (m *monitor) explainSilence(ctx context.Context, conn *pgx.Conn, at pglogrepl.LSN) error {
	s := m.slot.source
	if m.lagBytes(at) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	if slot == nil || !slot.Failover {
		return err
	}
	_, listed, err := physicalSlots(ctx, conn)
	var fault *kafkasync.Fault
	before := m.walEndAtSilence
	m.walEndAtSilence = pglogrepl.LSN(m.walEnd.Load())
	for _, name := range listed {
		standby, err := findSlot(ctx, conn, name)
		if err != nil {
			return err
		}
		// The slot of a standby that has vanished stays active until wal_sender_timeout.
		if standby == nil || standby.ActivePID == 0 || standby.Restart < before {
			fault = &kafkasync.Fault{
				Class: kafkasync.Wait, What: "the server sends no changes, because synchronized_standby_slots names " + name + ", whose standby is down or behind",
				Fix: "start that standby, or remove its slot from synchronized_standby_slots on the primary",
			}
		}
	}
	s.failover.withheld.Store(fault)
	return err
}

// stopConfirmGate is called when the monitor fails with err.
func (m *monitor) stopConfirmGate(ctx context.Context, err error) {
	if again := m.gatePoller.stop(ctx); !again {
		return
	}

	_, cause := kafkasync.FaultOf(err)
	m.slot.source.failover.unsafe.Store(&kafkasync.Fault{
		Class: kafkasync.Wait, Risk: "disk space on the database server, which retains all WAL meanwhile", Fix: cause.Fix,
		What: "the slot does not advance, because the monitoring connection fails: " + cause.Summary(),
	})
}
