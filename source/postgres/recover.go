package postgres

import (
	"cmp"
	"context"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// RecoverFromLogLoss implements source.Repairable. It never drops a slot that it can read. If its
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

	h, err := slot.QueryHistory(ctx, replication)
	if err != nil {
		return "", err
	}

	head := h.Server
	conn, err := server.Connect(ctx, server.PinToPosition(s.dialer.Settings, head))
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, conn)

	slotState, err := s.slot.Find(ctx, conn)
	if err != nil {
		return "", err
	}
	if err := s.slot.RequireNamedAsBefore(slotState, memory); err != nil {
		return "", err
	}

	if from == "" { // the slot was lost before the pipeline had a position
		return "", s.slot.Drop(ctx, conn)
	}

	var p slot.Progress
	if p.Checkpoint, err = server.ParseCheckpoint(from); err != nil {
		return "", err
	}
	if p.Earlier, err = server.ParseCheckpoint(earlier); err != nil {
		return "", err
	}
	if err := cmp.Or(h.RequireTimeline(nil, p.Checkpoint), h.RequireTimeline(nil, p.Earlier), h.RequireRecentCopy(p)); err != nil {
		return "", err
	}

	slotState, former, err := s.setup.separateFormerSlot(ctx, conn, slotState, memory, p.Checkpoint, head.System)
	if err != nil {
		return "", err
	}

	found, err := s.publisher.TablesToPublishAtFirstStart(ctx, conn, memory.CapturedTables())
	if err != nil {
		return "", err
	}
	if err := s.publisher.Ensure(ctx, conn, found, memory.CapturedTables()); err != nil {
		return "", err
	}

	if slotState != nil && slotState.WhyUnreadable() == "" {
		head.LSN, err = s.setup.findResumeLSNOnExistingSlot(ctx, conn, h, slotState, p, memory)
		if err == nil || server.LostWALFault(err) == nil {
			return head.Encode(), err
		}
	}

	if err := s.setup.makeRoomForSlot(ctx, conn, former, memory, head.System); err != nil {
		return "", err
	}
	if head.Timeline > p.Checkpoint.Timeline {
		s.failover.noteFormerPrimary()
	}

	head.LSN, err = s.slot.Create(ctx, conn, replication)
	return head.Encode(), err
}

// separateFormerSlot returns the slot that the pipeline can read, and the one that it has left
// behind. found is the slot of the configured name. Each may be nil.
func (s *setup) separateFormerSlot(
	ctx context.Context, conn *pgx.Conn, found *slot.State, memory source.PipelineState, checkpoint server.Position, system string,
) (current, former *slot.State, err error) {
	former, err = s.slot.FindFormer(ctx, conn, memory, checkpoint, system)
	if err != nil || found == nil || former != nil && former.Name == found.Name {
		return nil, former, err
	}
	return found, former, server.FirstFault(s.slot.RequireCompatible(found))
}

// makeRoomForSlot drops the pipeline's slots, and claims the configured name. The claim comes last,
// because it replaces the name of the former slot.
func (s *setup) makeRoomForSlot(ctx context.Context, conn *pgx.Conn, former *slot.State, memory source.PipelineState, system string) error {
	if err := s.slot.DropFormer(ctx, conn, former); err != nil {
		return err
	}
	if err := s.slot.Drop(ctx, conn); err != nil {
		return err
	}
	return s.slot.Claim(ctx, memory, system)
}

// findResumeLSNOnExistingSlot returns the LSN at which to resume on a slot that has not been
// invalidated.
func (s *setup) findResumeLSNOnExistingSlot(ctx context.Context, conn *pgx.Conn, h slot.History, slotState *slot.State, p slot.Progress, memory source.PipelineState) (pglogrepl.LSN, error) {
	if err := s.slot.EvictStaleWalsender(ctx, conn, slotState, p.Checkpoint, memory); err != nil {
		return 0, err
	}
	if h.Prove(slotState, p).Continuity == source.Related {
		return slotState.ConfirmedFlush, nil
	}
	return s.slot.Advance(ctx, conn)
}
