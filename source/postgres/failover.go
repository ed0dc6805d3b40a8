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
	"github.com/kafkasync/kafkasync/source"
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

// requireContinuity acts on what the server proves, and returns nil if the stream may open.
func (s *Source) requireContinuity(ctx context.Context, h history, slot *slotState, at walPosition, memory source.PipelineState) error {
	p := progress{checkpoint: at}
	p.earlier, _ = parsePosition(memory.PositionMinutesAgo()) // zero if there is none
	if published, known := s.failover.published.Begin(memory); known {
		p.published = published
	}
	verdict := h.prove(slot, p)
	if verdict.Continuity == source.Related && h.server.lsn < at.lsn {
		if err := recordGapsForTruncatedWAL(ctx, memory, at); err != nil {
			return err
		}
	}
	if err := verdict.Apply(ctx, memory, s.selector, at.position()); err != nil {
		return err
	}
	if !h.has(p.published) {
		s.failover.published.Set(h.server) // another node may have published everything so far
	}
	if h.server.timeline == at.timeline {
		return nil
	}
	s.noteFormerPrimary()
	about := []any{
		"slot", slot.Name, "timeline", h.server.timeline, "switch", h.end(at.timeline).String(),
		"checkpoint", string(at.position()), "start", string(h.resumeAt(at).position()),
	}
	switch {
	case verdict.Continuity == source.Continuous:
		s.log.InfoContext(ctx, "a standby was promoted; reading resumes on the new primary", about...)
	case h.has(at) && p.published == walPosition{}:
		s.log.InfoContext(ctx, "a standby was promoted, and may lack the last changes that an earlier leader published; they will be repaired", about...)
	default:
		s.log.WarnContext(ctx, "the failover lost changes that were already published: "+
			"the new primary had not received the end of the old primary's WAL. Their rows will be repaired", about...)
	}
	return nil
}

// recordGapsForTruncatedWAL records a gap for every captured table, when the server's WAL ends
// before the checkpoint, as after a restore. This cannot wait: new writes soon extend the WAL past
// the checkpoint, and a restarted pipeline would then resume without noticing the loss.
func recordGapsForTruncatedWAL(ctx context.Context, memory source.PipelineState, at walPosition) error {
	const cause = "the server's WAL ends before the position that was already read: " +
		"the server was restored to an earlier point, or lost the end of its WAL"
	covered := memory.CapturedTables()
	gaps := make([]source.Gap, len(covered))
	for i, c := range covered {
		gaps[i] = source.Gap{Table: c.Table, To: at.position(), Cause: cause}
	}
	return memory.SaveCapturedTables(ctx, covered, gaps)
}
