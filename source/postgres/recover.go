package postgres

import (
	"cmp"
	"context"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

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
