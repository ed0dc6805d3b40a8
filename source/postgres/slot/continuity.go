package slot

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const fixAdoptSlot = "kafkasync recover " + faults.Pipeline + " --adopt-slot # skips the missing changes and resumes at the slot's position; " +
	"the affected tables are then resent, unless backfills are disabled"

// History is the WAL that a server has: its current position, and the timelines that lead to it.
type History struct {
	Server    server.Position
	ancestors []timelineAncestor
	// unreadable is why the ancestors are unknown. Postgres runs without its history file, and so
	// can a pipeline whose checkpoint is on the server's timeline.
	unreadable error
}

// QueryHistory reads the History of the server behind a replication connection.
func QueryHistory(ctx context.Context, replication *pgconn.PgConn) (h History, err error) {
	if h.Server, err = server.IdentifySystem(ctx, replication); err == nil && h.Server.Timeline > 1 {
		h.ancestors, h.unreadable = queryTimelineHistory(ctx, replication, h.Server.Timeline)
	}
	return h, err
}

// ReadHistory calls QueryHistory on a temporary replication connection.
func ReadHistory(ctx context.Context, dialer *server.Dialer) (History, error) {
	replication, err := dialer.ConnectReplication(ctx)
	if err != nil {
		return History{}, err
	}
	defer server.Close(ctx, replication)

	return QueryHistory(ctx, replication)
}

// End returns the LSN up to which the server has the WAL of a timeline, or 0 if it has none of it.
func (h History) End(timeline int32) pglogrepl.LSN {
	if timeline == h.Server.Timeline {
		return h.Server.LSN
	}
	if i := slices.IndexFunc(h.ancestors, func(a timelineAncestor) bool { return a.timeline == timeline }); i >= 0 {
		return h.ancestors[i].end
	}
	return 0
}

// Has reports whether the server has the WAL up to p.
func (h History) Has(p server.Position) bool {
	return p.System == h.Server.System && p.LSN <= h.End(p.Timeline)
}

// PromotedAt returns the LSN at which the server's timeline began; 0 for the first timeline.
func (h History) PromotedAt() pglogrepl.LSN {
	if len(h.ancestors) == 0 {
		return 0
	}
	return h.ancestors[len(h.ancestors)-1].end
}

// ResumeAt returns where to read on. Past a fork, two timelines have different commits at the same
// LSNs, so a later checkpoint would skip commits. The slot may be much older, as on a former
// primary, and the catalog rows that its changes need may be gone.
func (h History) ResumeAt(checkpoint server.Position) server.Position {
	return h.Server.WithLSN(min(checkpoint.LSN, h.End(checkpoint.Timeline)))
}

// Progress is what a server has to continue. Only the checkpoint is always known.
type Progress struct {
	Checkpoint server.Position
	Earlier    server.Position // see source.CaptureState.PositionMinutesAgo
	Published  server.Position // see source.ReadAhead
}

// Prove returns what the server's history and its slot prove.
func (h History) Prove(slot *State, p Progress) source.Verdict {
	at := p.Checkpoint
	end := h.End(p.Checkpoint.Timeline)
	if err := h.RequireTimeline(slot, at); err != nil {
		return source.Verdict{Err: err}
	}

	promoted := h.Server.Timeline > at.Timeline
	related := func(risk string, fix step.List, format string, args ...any) source.Verdict {
		fault := server.StopFault(risk, fix, format, args...).WithKind(faultkind.NeedsRecovery)
		return source.Verdict{Continuity: source.Related, Err: source.WrapInLostError(fault)}
	}
	const skipped, readBefore = "changes between the checkpoint and the slot's position are not published",
		"another client has read the slot, or the slot was recreated"

	switch {
	case !promoted && end < at.LSN:
		return related("changes made after the restore point were published, but are no longer in the database", step.Command(faults.NewSlot),
			"the server's WAL ends before the pipeline's checkpoint at %s: the server was restored to an earlier point", at.LSN)
	case !promoted && slot.ConfirmedFlush > at.LSN:
		return related(skipped, step.Command(fixAdoptSlot), "the replication slot %s has moved to %s, beyond the pipeline's checkpoint at %s: "+readBefore,
			slot.Name, slot.ConfirmedFlush, at.LSN)
	case slot.ConfirmedFlush > at.LSN:
		return related(skipped, step.Command(fixAdoptSlot), "the server was promoted to timeline %d, and its replication slot %s is at %s, "+
			"beyond the pipeline's checkpoint at %s on timeline %d: "+readBefore, h.Server.Timeline, slot.Name, slot.ConfirmedFlush, at.LSN, at.Timeline)
	case slot.ConfirmedFlush > end:
		return related(skipped, step.Command(fixAdoptSlot), "the server's history branched off from timeline %d at %s, "+
			"but the replication slot %s has moved past that point, to %s: "+readBefore, at.Timeline, end, slot.Name, slot.ConfirmedFlush)
	case !promoted, h.Has(p.Published):
		return source.Verdict{Continuity: source.Continuous, Moved: promoted}
	}

	if err := h.RequireRecentCopy(p); err != nil {
		return source.Verdict{Err: err}
	}
	return source.Verdict{Continuity: source.Forked}
}

// RequireTimeline returns a Fault unless the server is on the checkpoint's timeline, or on one that
// descends from it. slot may be nil.
func (h History) RequireTimeline(slot *State, at server.Position) error {
	switch {
	case h.Server.System != at.System:
		return systemIDMismatchFault(h.Server.System, slot, at)
	case h.Server.Timeline < at.Timeline:
		return server.StopFault(fmt.Sprintf("the changes written on timeline %d are missing from this server", at.Timeline),
			"stop this server and point source.postgres.url at the current primary; or, to stay on this server, run: "+step.Command(faults.NewSlot),
			"the server is on timeline %d, but the pipeline's checkpoint at %s is on timeline %d: "+
				"the server is the old primary from before a failover, or was restored to an earlier point",
			h.Server.Timeline, at.LSN, at.Timeline)
	case h.Server.Timeline > at.Timeline && server.HasSQLState(h.unreadable, "58P01"):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait, Risk: "disk space on the database server, which retains all WAL meanwhile",
			What: fmt.Sprintf("the server has no file pg_wal/%08X.history, so it cannot show that its timeline %d continues timeline %d, "+
				"the timeline of the pipeline's checkpoint", h.Server.Timeline, h.Server.Timeline, at.Timeline),
		}).WithFix("copy the file from the WAL archive or from a standby; or skip the unread changes: " +
			step.Command("kafkasync recover "+faults.Pipeline+" --new-slot --accept-gap"))
	case h.Server.Timeline > at.Timeline && h.unreadable != nil:
		return h.unreadable
	case h.End(at.Timeline) == 0:
		return server.StopFault("changes made since the two timelines diverged may be lost",
			step.Prose(fmt.Sprintf("point source.postgres.url at a server that has followed timeline %d; or, to stay on this server, run: ", at.Timeline))+
				step.Command(faults.NewSlot),
			"the server is on timeline %d, which does not descend from timeline %d, "+
				"the timeline of the pipeline's checkpoint", h.Server.Timeline, at.Timeline)
	}
	return nil
}

// RequireRecentCopy returns a Fault if a server that has the checkpoint's timeline lacks the
// position of some minutes ago. A position on an older timeline needs no proof: the server has all
// that an earlier failover has left of it.
func (h History) RequireRecentCopy(p Progress) error {
	if p.Earlier.Timeline < p.Checkpoint.Timeline || h.Has(p.Earlier) {
		return nil
	}
	return server.StopFault("changes since the checkpoint are not published",
		"point source.postgres.url at the previous server; or, to stay on this server, run: "+step.Command(faults.NewSlot),
		"the server on timeline %d never received the WAL at %s, which the pipeline has already read: "+
			"the server is an older copy of the database", h.Server.Timeline, p.Earlier.Encode())
}
