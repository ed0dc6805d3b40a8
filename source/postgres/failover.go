package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

const formerPrimaryNotedFor = time.Hour

// failoverState is what a Source remembers across streams about the servers of its database.
type failoverState struct {
	dialer   *server.Dialer
	selector source.Selector
	log      *slog.Logger

	published source.ReadAhead[server.Position]
	previous  atomic.Pointer[net.Addr] // of the last stream
	shutDown  atomic.Bool              // its server has ended it to shut down
	promoted  atomic.Pointer[time.Time]
}

// streamWarnings are the problems that do not end the open stream.
type streamWarnings struct {
	hosts    atomic.Pointer[[]kafkasync.Fault] // see slot.HostWatch
	withheld atomic.Pointer[kafkasync.Fault]   // see monitor.explainSilence
	unsafe   atomic.Pointer[kafkasync.Fault]   // see monitor.stopConfirmGate
}

// Warnings implements source.Warner.
func (s *Source) Warnings() (problems []kafkasync.Fault, notes []string) {
	warnings := &s.opener.warnings
	for _, f := range []*kafkasync.Fault{warnings.withheld.Load(), warnings.unsafe.Load(), s.slot.RetentionWarning()} {
		if f != nil {
			problems = append(problems, *f)
		}
	}
	if found := warnings.hosts.Load(); found != nil {
		problems = append(problems, *found...)
	}

	if at := s.failover.promoted.Load(); at != nil && time.Since(*at) < formerPrimaryNotedFor {
		notes = append(notes, fmt.Sprintf("the former primary may still retain WAL for its slot %s: "+
			"drop the slot there unless it is synchronized, or list all servers in source.postgres.url", s.slot.Name))
	}
	return problems, notes
}

// noteServer records the address of the server that the pipeline reads; nil if it is unknown.
func (f *failoverState) noteServer(address *net.Addr) {
	f.previous.Store(address)
	f.shutDown.Store(false)
}

// noteFormerPrimary is called after a promotion. With one host, slot.HostWatch cannot see other
// servers.
func (f *failoverState) noteFormerPrimary() {
	if !server.IsMultiHost(f.dialer.Settings) {
		f.promoted.Store(new(time.Now()))
	}
}

// markIfSlotCannotCome sets LostError.Final in the error for a missing slot, if the server is
// certainly the successor: a promoted clone has no slot either, but its original is still writable.
func (f *failoverState) markIfSlotCannotCome(ctx context.Context, err error, conn *pgx.Conn, own server.Identity, at server.Position) {
	lost, ok := errors.AsType[*source.LostError](err)
	if !ok || lost.Final || own.Timeline <= at.Timeline {
		return
	}

	settings := f.dialer.Settings
	var others []*pgx.ConnConfig
	if server.IsMultiHost(settings) {
		for _, host := range server.DistinctHosts(settings) {
			others = append(others, server.ConfigForSingleHost(settings, host))
		}
	} else if previous := f.previous.Load(); previous != nil && (*previous).String() != conn.PgConn().Conn().RemoteAddr().String() {
		same := server.ConfigForSingleHost(settings, server.DistinctHosts(settings)[0])
		same.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return server.Dial(ctx, (*previous).Network(), (*previous).String())
		}
		others = append(others, same)
	} else if !f.shutDown.Load() {
		return // the previous server is unknown, or hidden behind a proxy
	}

	if h, err := slot.ReadHistory(ctx, f.dialer); err != nil || h.Server.Timeline != own.Timeline || !h.Has(at) {
		return
	}

	mayBeWritable := func(to *pgx.ConnConfig) bool {
		writable := false
		err := server.Visit(ctx, to, own, func(_ context.Context, _ *pgx.Conn, id server.Identity) error {
			writable = id.Writable
			return nil
		})
		return writable || err != nil && server.Responded(err) && !server.HasSQLState(err, server.CannotConnectNow)
	}

	lost.Final = !slices.ContainsFunc(others, mayBeWritable) && ctx.Err() == nil
}

// requireContinuity acts on what the server proves, and returns nil if the stream may open.
func (f *failoverState) requireContinuity(ctx context.Context, h slot.History, slotState *slot.State, at server.Position, memory source.PipelineState) error {
	p := slot.Progress{Checkpoint: at}
	p.Earlier, _ = server.ParsePosition(memory.PositionMinutesAgo()) // zero if there is none
	if published, known := f.published.Begin(memory); known {
		p.Published = published
	}

	verdict := h.Prove(slotState, p)
	if verdict.Continuity == source.Related && h.Server.LSN < at.LSN {
		if err := recordGapsForTruncatedWAL(ctx, memory, at); err != nil {
			return err
		}
	}
	if err := verdict.Apply(ctx, memory, f.selector, at.Encode()); err != nil {
		return err
	}

	if !h.Has(p.Published) {
		f.published.Set(h.Server) // another node may have published everything so far
	}
	if h.Server.Timeline == at.Timeline {
		return nil
	}

	f.noteFormerPrimary()
	about := []any{
		"slot", slotState.Name, "timeline", h.Server.Timeline, "switch", h.End(at.Timeline).String(),
		"checkpoint", string(at.Encode()), "start", string(h.ResumeAt(at).Encode()),
	}

	switch {
	case verdict.Continuity == source.Continuous:
		f.log.InfoContext(ctx, "a standby was promoted; reading resumes on the new primary", about...)
	case h.Has(at) && p.Published == server.Position{}:
		f.log.InfoContext(ctx, "a standby was promoted, and may lack the last changes that an earlier leader published; they will be repaired", about...)
	default:
		f.log.WarnContext(ctx, "the failover lost changes that were already published: "+
			"the new primary had not received the end of the old primary's WAL. Their rows will be repaired", about...)
	}
	return nil
}

// recordGapsForTruncatedWAL records a gap for every captured table, when the server's WAL ends
// before the checkpoint, as after a restore. This cannot wait: new writes soon extend the WAL past
// the checkpoint, and a restarted pipeline would then resume without noticing the loss.
func recordGapsForTruncatedWAL(ctx context.Context, memory source.PipelineState, at server.Position) error {
	const cause = "the server's WAL ends before the position that was already read: " +
		"the server was restored to an earlier point, or lost the end of its WAL"

	covered := memory.CapturedTables()
	gaps := slicesx.Map(covered, func(c source.Coverage) source.Gap {
		return source.Gap{Table: c.Table, To: at.Encode(), Cause: cause}
	})
	return memory.SaveCapturedTables(ctx, covered, gaps)
}
