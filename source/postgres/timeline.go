package postgres

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// timelineAncestor is an entry of a timeline's history: an earlier timeline, and the LSN at which
// the next timeline branched off.
type timelineAncestor struct {
	timeline int32
	end      pglogrepl.LSN
}

// parseTimelineHistory parses a timeline's history file, and returns its ancestors, the oldest
// first. Each line holds a timeline, the LSN at which it was left, and a reason; # begins a
// comment.
func parseTimelineHistory(content []byte) ([]timelineAncestor, error) {
	var history []timelineAncestor
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			return nil, fmt.Errorf("the line %q has no LSN after the timeline ID", line)
		}
		timeline, err := strconv.ParseInt(fields[0], 10, 32)
		if err != nil || timeline < 1 {
			return nil, fmt.Errorf("in the line %q, %q is not a timeline ID", line, fields[0])
		}
		end, err := pglogrepl.ParseLSN(fields[1])
		if err != nil {
			return nil, fmt.Errorf("the line %q has an invalid LSN: %w", line, err)
		}
		if n := len(history); n > 0 && int32(timeline) <= history[n-1].timeline {
			return nil, fmt.Errorf("the timelines are out of order: %d is listed after %d", timeline, history[n-1].timeline)
		}
		history = append(history, timelineAncestor{int32(timeline), end})
	}
	return history, nil
}

// resumePosition returns the position on the server's current timeline at which to resume from the
// checkpoint `at`.
//
// If the server cannot send everything after the checkpoint, the error is a Fault that stops the
// pipeline. The error is also a source.LostError if the server may be the right one and only lacks
// some WAL. An unrelated server or an old primary does not cause a LostError.
func (s *Source) resumePosition(ctx context.Context, replication *pgconn.PgConn, server walPosition, slot *slotState, at walPosition) (walPosition, error) {
	if server.system != at.system || server.timeline <= at.timeline {
		return at, requireCheckpointInWAL(server, slot, at)
	}
	history, err := queryTimelineHistory(ctx, replication, server.timeline)
	if err != nil {
		return walPosition{}, err
	}
	end, err := timelineSwitchPoint(history, server, slot, at)
	if err != nil {
		return walPosition{}, err
	}
	start := walPosition{system: server.system, timeline: server.timeline, lsn: slot.ConfirmedFlush}
	about := []any{
		"slot", slot.Name, "timeline", server.timeline, "switch", end.String(),
		"checkpoint", string(at.position()), "start", string(start.position()),
	}
	if at.lsn > end {
		s.log.WarnContext(ctx, "the failover lost changes that were already published: "+
			"the new primary had not received the end of the old primary's WAL. The affected rows have reverted to their earlier values, "+
			"and consumers are not notified", about...)
	} else {
		s.log.InfoContext(ctx, "a standby was promoted; reading resumes on the new primary", about...)
	}
	return start, nil
}

// requireResumable returns the error that would stop the pipeline from resuming at the checkpoint,
// or nil.
func (s *Source) requireResumable(ctx context.Context, slot *slotState, at walPosition) error {
	replication, err := s.connectReplication(ctx, new(messageReader), s.application)
	if err != nil {
		return err
	}
	defer closeConn(ctx, replication)
	server, err := identifySystem(ctx, replication)
	if err == nil {
		_, err = s.resumePosition(ctx, replication, server, slot, at)
	}
	return err
}

// requireCheckpointInWAL returns an error if the server's WAL does not contain the checkpoint, or
// if the slot has moved past the checkpoint.
func requireCheckpointInWAL(server walPosition, slot *slotState, at walPosition) error {
	switch {
	case server.system != at.system:
		return systemIDMismatchFault(server.system, slot, at)
	case server.timeline < at.timeline:
		return newPipelineStoppingFault(fmt.Sprintf("the changes written on timeline %d are missing from this server", at.timeline),
			"stop this server and point source.postgres.url at the current primary; or, to stay on this server, run: "+fixNewSlot,
			"the server is on timeline %d, but the pipeline's checkpoint at %s is on timeline %d: "+
				"the server is the old primary from before a failover, or was restored to an earlier point",
			server.timeline, at.lsn, at.timeline)
	case server.lsn < at.lsn:
		return source.WrapInLostError(newPipelineStoppingFault("changes made after the restore point were published, but are no longer in the database", fixNewSlot,
			"the server's WAL ends before the pipeline's checkpoint at %s: the server was restored to an earlier point", at.lsn))
	case slot.ConfirmedFlush > at.lsn:
		return source.WrapInLostError(newPipelineStoppingFault("changes between the checkpoint and the slot's position are not published", fixAdoptSlot,
			"the replication slot %s has moved to %s, beyond the pipeline's checkpoint at %s: "+
				"another client has read the slot, or the slot was recreated", slot.Name, slot.ConfirmedFlush, at.lsn))
	}
	return nil
}

// systemIDMismatchFault returns the Fault for a server whose system identifier differs from the one
// in the checkpoint.
func systemIDMismatchFault(system string, slot *slotState, at walPosition) error {
	return newPipelineStoppingFault("changes since the checkpoint are not published", systemIDMismatchAdvice(slot),
		"the pipeline's checkpoint is from a different server: "+
			"this server has system identifier %s, but the checkpoint has %s", system, at.system)
}

// systemIDMismatchAdvice returns the fix for a server whose system identifier differs from the
// checkpoint's. slot is the pipeline's slot on that server, or nil. Since Postgres 17, pg_upgrade
// copies slots to the new server, which has a new identifier. Such a slot starts before the first
// write there, so dropping it would lose every change since the upgrade.
func systemIDMismatchAdvice(slot *slotState) string {
	const before = "if the URL is wrong, point source.postgres.url at the previous server; if "
	if slot != nil {
		return before + "you ran pg_upgrade and it copied the slot, run: " + fixAdoptSlot
	}
	return before + "this server replaces the previous one, run: " + fixNewSlot
}

// timelineSwitchPoint returns the LSN at which the server's history branched off the checkpoint's
// older timeline, as after a failover.
//
// The checkpoint may lie past this branch point, where the two timelines have different commits at
// the same LSNs. Resuming at the checkpoint would then silently skip commits of the new timeline.
// So the stream resumes at the slot's confirmed LSN instead. timelineSwitchPoint returns a Fault if
// the slot is already past the branch point or the checkpoint.
func timelineSwitchPoint(history []timelineAncestor, server walPosition, slot *slotState, at walPosition) (pglogrepl.LSN, error) {
	i := slices.IndexFunc(history, func(a timelineAncestor) bool { return a.timeline == at.timeline })
	if i < 0 {
		return 0, newPipelineStoppingFault("changes made since the two timelines diverged may be lost",
			fmt.Sprintf("point source.postgres.url at a server that has followed timeline %d; or, to stay on this server, run: %s", at.timeline, fixNewSlot),
			"the server is on timeline %d, which does not descend from timeline %d, "+
				"the timeline of the pipeline's checkpoint", server.timeline, at.timeline)
	}
	end := history[i].end
	switch {
	case slot.ConfirmedFlush > at.lsn:
		return 0, source.WrapInLostError(newPipelineStoppingFault("changes between the checkpoint and the slot's position are not published", fixAdoptSlot,
			"the server was promoted to timeline %d, and its replication slot %s is at %s, beyond the pipeline's checkpoint at %s on timeline %d: "+
				"another client has read the slot, or the slot was recreated",
			server.timeline, slot.Name, slot.ConfirmedFlush, at.lsn, at.timeline))
	case slot.ConfirmedFlush > end:
		return 0, source.WrapInLostError(newPipelineStoppingFault("changes between the checkpoint and the slot's position are not published", fixAdoptSlot,
			"the server's history branched off from timeline %d at %s, but the replication slot %s has moved past that point, to %s: "+
				"another client has read the slot, or the slot was recreated",
			at.timeline, end, slot.Name, slot.ConfirmedFlush))
	}
	return end, nil
}

// queryTimelineHistory returns the ancestors of the server's timeline.
func queryTimelineHistory(ctx context.Context, replication *pgconn.PgConn, timeline int32) ([]timelineAncestor, error) {
	answer, err := pglogrepl.TimelineHistory(ctx, replication, timeline)
	if err != nil {
		return nil, classifyError(err, "reading the history of timeline "+strconv.Itoa(int(timeline)))
	}
	history, err := parseTimelineHistory(answer.Content)
	if err != nil {
		return nil, fmt.Errorf("parsing the timeline history file %s: %w", answer.FileName, err)
	}
	return history, nil
}

// newPipelineStoppingFault returns a Fault that stops the pipeline until an operator intervenes.
// The description is formatted as by fmt.Sprintf.
func newPipelineStoppingFault(risk, fix, format string, args ...any) error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: fmt.Sprintf(format, args...), Risk: risk, Fix: fix}
}

// walPosition is a parsed source.Position: the end of a transaction in the WAL of one server, which
// is identified by system identifier and timeline. The text form is
// "7380012345678901234:1:0/16B3748".
type walPosition struct {
	system   string
	timeline int32
	lsn      pglogrepl.LSN
}

func (p walPosition) position() source.Position {
	return source.Position(p.system + ":" + strconv.Itoa(int(p.timeline)) + ":" + p.lsn.String())
}

// beginningOfSameTimeline returns the lowest possible position with the receiver's server and
// timeline.
func (p walPosition) beginningOfSameTimeline() source.Position {
	p.lsn = 1
	return p.position()
}

func parsePosition(p source.Position) (walPosition, error) {
	parts := strings.Split(string(p), ":")
	if len(parts) != 3 || parts[0] == "" {
		return walPosition{}, fmt.Errorf("position %q is invalid: expected SYSTEM_ID:TIMELINE:LSN", p)
	}
	timeline, err := strconv.ParseInt(parts[1], 10, 32)
	if err != nil || timeline < 1 {
		return walPosition{}, fmt.Errorf("position %q is invalid: %q is not a timeline ID", p, parts[1])
	}
	lsn, err := pglogrepl.ParseLSN(parts[2])
	at := walPosition{system: parts[0], timeline: int32(timeline), lsn: lsn}
	if err != nil || lsn == 0 || at.position() != p { // equal positions must be equal strings
		return walPosition{}, fmt.Errorf("position %q is invalid: %q is not an LSN", p, parts[2])
	}
	return at, nil
}

// RecoverFromLogLoss implements source.Repairable. It never drops a readable slot. If the slot's
// position differs from the pipeline's, as after a failover or a restore, streaming resumes at the
// slot's position. If the slot's WAL cannot be decoded, the slot is advanced to the end of the WAL.
//
// RecoverFromLogLoss does not change the stored list of captured tables. If the publication had to
// be created again, the next run detects that by comparing it with that list.
func (s *Source) RecoverFromLogLoss(ctx context.Context, from, earlier source.Position, memory source.PipelineState) (source.Position, error) {
	at, err := s.recoverFromLogLoss(ctx, from, earlier, memory)
	return at, s.withPipelineName(err)
}

func (s *Source) recoverFromLogLoss(ctx context.Context, from, earlier source.Position, memory source.PipelineState) (source.Position, error) {
	replication, err := s.connectReplication(ctx, new(messageReader), s.application)
	if err != nil {
		return "", err
	}
	defer closeConn(ctx, replication)
	server, err := identifySystem(ctx, replication)
	if err != nil {
		return "", err
	}
	conn, err := connect(ctx, pinToServer(s.conn, server))
	if err != nil {
		return "", err
	}
	defer closeConn(ctx, conn)
	if from == "" { // the slot was lost before the pipeline had a position
		return "", s.dropSlot(ctx, conn)
	}
	for _, p := range []source.Position{from, earlier} {
		if err := requireDescendantTimeline(ctx, replication, server, p, p == earlier); err != nil {
			return "", err
		}
	}
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	if err != nil {
		return "", err
	}
	if slot != nil {
		if err := s.requireCompatibleSlot(slot); err != nil {
			return "", err
		}
	}
	found, err := s.tablesToPublishAtFirstStart(ctx, conn, memory.CapturedTables())
	if err != nil {
		return "", err
	}
	if err := s.ensurePublication(ctx, conn, tablesToPublishBeforeSlot(found, memory.CapturedTables())); err != nil {
		return "", err
	}
	if slot != nil && slot.whyUnreadable() == "" {
		server.lsn, err = s.findResumeLSNOnExistingSlot(ctx, conn, replication, slot, server, from, memory)
		if err == nil || lostWALFault(err) == nil {
			return server.position(), err
		}
	}
	if err := s.dropSlot(ctx, conn); err != nil {
		return "", err
	}
	server.lsn, err = s.createSlotReportingBlockers(ctx, conn, replication)
	return server.position(), err
}

// findResumeLSNOnExistingSlot returns the LSN at which to resume on a slot that has not been
// invalidated.
func (s *Source) findResumeLSNOnExistingSlot(ctx context.Context, conn *pgx.Conn, replication *pgconn.PgConn, slot *slotState, server walPosition, from source.Position, memory source.PipelineState) (pglogrepl.LSN, error) {
	at, err := parseCheckpoint(from)
	if err != nil {
		return 0, err
	}
	if err := s.evictStaleWalsender(ctx, conn, slot, at, memory); err != nil {
		return 0, err
	}
	if _, err := s.resumePosition(ctx, replication, server, slot, at); source.IsLostLog(err) {
		return slot.ConfirmedFlush, nil
	} else if err != nil {
		return 0, err
	}
	return queryLSN(ctx, conn, "moving slot "+slot.Name+" to the end of the WAL", "SELECT end_lsn FROM pg_replication_slot_advance($1, pg_current_wal_lsn())", slot.Name)
}

// requireDescendantTimeline returns an error unless the server is on the timeline of position p, or
// on a later timeline that descends from it. If `reached` is true, the server must also have the
// WAL of p's timeline up to p.
func requireDescendantTimeline(ctx context.Context, replication *pgconn.PgConn, server walPosition, p source.Position, reached bool) error {
	at, err := parseCheckpoint(p)
	if err != nil {
		return err
	}
	end := server.lsn
	switch {
	case server.system != at.system:
		return systemIDMismatchFault(server.system, nil, at)
	case server.timeline < at.timeline:
		return requireCheckpointInWAL(server, &slotState{}, at)
	case server.timeline > at.timeline:
		history, err := queryTimelineHistory(ctx, replication, server.timeline)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(history, func(a timelineAncestor) bool { return a.timeline == at.timeline })
		if end = 0; i >= 0 {
			end = history[i].end
		}
	}
	if reached && end < at.lsn || end == 0 {
		return newPipelineStoppingFault("changes since the checkpoint are not published", "point source.postgres.url at the previous server; or, to stay on this server, run: "+fixNewSlot,
			"the server on timeline %d never received the WAL at %s, which the pipeline has already read: "+
				"the server is an older copy of the database", server.timeline, p)
	}
	return nil
}
