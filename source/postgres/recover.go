package postgres

import (
	"cmp"
	"context"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// RecoverFromLogLoss implements source.Repairable. It never drops a readable slot. If the slot's
// position differs from the pipeline's, as after a failover or a restore, streaming resumes at the
// slot's position. If the slot's WAL cannot be decoded, the slot is advanced to the end of the WAL.
//
// RecoverFromLogLoss does not change the stored list of captured tables. If the publication had to
// be created again, the next run detects that by comparing it with that list.
func (s *Source) RecoverFromLogLoss(ctx context.Context, from, earlier source.Position, memory source.PipelineState) (_ source.Position, err error) {
	defer func() { err = faults.WithPipelineName(err, s.pipeline) }()
	replication, err := s.dialer.ConnectReplication(ctx)
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, replication)
	h, err := queryHistory(ctx, replication)
	if err != nil {
		return "", err
	}
	head := h.server
	conn, err := server.Connect(ctx, server.PinToPosition(s.dialer.Settings, head))
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, conn)
	slot, err := s.slot.find(ctx, conn)
	if err != nil {
		return "", err
	}
	if err := s.slot.requireSlotNamedAsBefore(slot, memory); err != nil {
		return "", err
	}
	if from == "" { // the slot was lost before the pipeline had a position
		return "", s.slot.dropSlot(ctx, conn)
	}
	var p progress
	if p.checkpoint, err = server.ParseCheckpoint(from); err != nil {
		return "", err
	}
	if p.earlier, err = server.ParseCheckpoint(earlier); err != nil {
		return "", err
	}
	if err := cmp.Or(h.requireTimeline(nil, p.checkpoint), h.requireTimeline(nil, p.earlier), h.requireRecentCopy(p)); err != nil {
		return "", err
	}
	if slot != nil {
		if err := s.slot.requireCompatibleSlot(slot); err != nil {
			return "", err
		}
	}
	found, err := s.publisher.tablesToPublishAtFirstStart(ctx, conn, memory.CapturedTables())
	if err != nil {
		return "", err
	}
	if err := s.publisher.ensurePublication(ctx, conn, found, memory.CapturedTables()); err != nil {
		return "", err
	}
	if slot != nil && slot.whyUnreadable() == "" {
		head.LSN, err = s.setup.findResumeLSNOnExistingSlot(ctx, conn, h, slot, p, memory)
		if err == nil || server.LostWALFault(err) == nil {
			return head.Encode(), err
		}
	}
	if err := s.slot.dropSlot(ctx, conn); err != nil {
		return "", err
	}
	if head.Timeline > p.checkpoint.Timeline {
		s.failover.noteFormerPrimary()
	}
	if err := s.slot.claimSlot(ctx, memory, head.System); err != nil {
		return "", err
	}
	head.LSN, err = s.slot.createSlotReportingBlockers(ctx, conn, replication)
	return head.Encode(), err
}

// findResumeLSNOnExistingSlot returns the LSN at which to resume on a slot that has not been
// invalidated.
func (s *setup) findResumeLSNOnExistingSlot(ctx context.Context, conn *pgx.Conn, h history, slot *slotState, p progress, memory source.PipelineState) (pglogrepl.LSN, error) {
	if err := s.slot.evictStaleWalsender(ctx, conn, slot, p.checkpoint, memory); err != nil {
		return 0, err
	}
	if h.prove(slot, p).Continuity == source.Related {
		return slot.ConfirmedFlush, nil
	}
	return s.slot.advanceSlot(ctx, conn)
}
