package postgres

import (
	"cmp"
	"context"
	"fmt"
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
	h, err := queryHistory(ctx, replication)
	if err != nil {
		return "", err
	}
	server := h.server
	conn, err := connect(ctx, pinToServer(s.conn, server))
	if err != nil {
		return "", err
	}
	defer closeConn(ctx, conn)
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	if err != nil {
		return "", err
	}
	if err := s.requireSlotNamedAsBefore(slot, memory); err != nil {
		return "", err
	}
	if from == "" { // the slot was lost before the pipeline had a position
		return "", s.dropSlot(ctx, conn)
	}
	var p progress
	if p.checkpoint, err = parseCheckpoint(from); err != nil {
		return "", err
	}
	if p.earlier, err = parseCheckpoint(earlier); err != nil {
		return "", err
	}
	if err := cmp.Or(h.requireTimeline(nil, p.checkpoint), h.requireTimeline(nil, p.earlier), h.requireRecentCopy(p)); err != nil {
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
		server.lsn, err = s.findResumeLSNOnExistingSlot(ctx, conn, h, slot, p, memory)
		if err == nil || lostWALFault(err) == nil {
			return server.position(), err
		}
	}
	if err := s.dropSlot(ctx, conn); err != nil {
		return "", err
	}
	if server.timeline > p.checkpoint.timeline {
		s.noteFormerPrimary()
	}
	if err := s.claimSlot(ctx, memory, server.system); err != nil {
		return "", err
	}
	server.lsn, err = s.createSlotReportingBlockers(ctx, conn, replication)
	return server.position(), err
}

// findResumeLSNOnExistingSlot returns the LSN at which to resume on a slot that has not been
// invalidated.
func (s *Source) findResumeLSNOnExistingSlot(ctx context.Context, conn *pgx.Conn, h history, slot *slotState, p progress, memory source.PipelineState) (pglogrepl.LSN, error) {
	if err := s.evictStaleWalsender(ctx, conn, slot, p.checkpoint, memory); err != nil {
		return 0, err
	}
	if h.prove(slot, p).Continuity == source.Related {
		return slot.ConfirmedFlush, nil
	}
	return s.advanceSlot(ctx, conn)
}
