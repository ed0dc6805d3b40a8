package postgres

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

var _ source.SlotAdopter = (*Source)(nil)

// AdoptSlotWithoutGap implements source.SlotAdopter.
func (s *Source) AdoptSlotWithoutGap(ctx context.Context, memory source.PipelineState) (_ source.Position, err error) {
	defer func() { err = faults.WithPipelineName(err, s.pipeline) }()

	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, conn)

	slotState, err := s.slot.FindUsable(ctx, conn, server.Position{}, "")
	if err != nil {
		return "", err
	}
	if slotState.ActivePID != 0 {
		return "", slotState.InUseFault("")
	}

	h, err := slot.ReadHistory(ctx, s.dialer)
	if err != nil {
		return "", err
	}
	covered, err := s.publisher.BindTablesByName(ctx, conn, memory.CapturedTables())
	if err != nil {
		return "", err
	}

	if err := s.slot.Claim(ctx, memory, h.Server.System); err != nil {
		return "", err
	}
	if err := memory.SaveCapturedTables(ctx, covered, nil); err != nil {
		return "", err
	}

	memory.SetSourceSpecificState(source.Position(s.slot.Name))
	return h.Server.WithLSN(slotState.ConfirmedFlush).Encode(), nil
}
