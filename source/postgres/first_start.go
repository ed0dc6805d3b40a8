package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// setup creates and drops what a pipeline keeps on the server: its publication and its slot.
type setup struct {
	pipeline  string
	dialer    *server.Dialer
	slot      *slot.Slot
	publisher *capture.Publisher
}

// PrepareFirstStart creates the publication, then the slot. The order matters: decoding reads the
// catalog as of each change, so it would not find a publication created after the slot. Creating
// the slot waits for all open transactions; check P27 lists them.
func (s *Source) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (_ source.Position, err error) {
	defer func() { err = faults.WithPipelineName(err, s.pipeline) }()

	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, conn)

	facts, err := server.Inspect(ctx, conn)
	if err != nil {
		return "", err
	}
	if err := server.FirstFault(facts.RequireVersion(), facts.RequireLogicalWAL()); err != nil {
		return "", err
	}

	slotState, err := s.slot.Find(ctx, conn)
	if err != nil {
		return "", err
	}
	// Check this first, to avoid creating a publication without a slot.
	if err := server.FirstFault(facts.RequireFreeSlotAndSender(slotState != nil)); err != nil {
		return "", err
	}

	id, err := server.Identify(ctx, conn.PgConn())
	if err != nil {
		return "", err
	}

	unclaimed := slotState != nil && !s.slot.IsOwnBeforeStart(memory, id.System)
	if unclaimed {
		if err := s.setup.requireAdoptableSlot(ctx, conn, &facts, slotState); err != nil {
			return "", err
		}
	}

	found, err := s.publisher.TablesToPublishAtFirstStart(ctx, conn, memory.CapturedTables())
	if err != nil {
		return "", err
	}

	// The claim comes first: a setup without a claim is taken for an operator's adoption.
	if err := s.slot.Claim(ctx, memory, id.System); err != nil {
		return "", err
	}
	if !memory.ServerSetupStarted() {
		if err := memory.MarkServerSetupStarted(ctx); err != nil {
			return "", err
		}
	}

	if slotState != nil && !unclaimed {
		return s.setup.adoptSlot(ctx, conn, slotState, memory)
	}
	return s.setup.publishAndStartSlot(ctx, conn, found, unclaimed, memory)
}

// publishAndStartSlot creates the publication, and then creates the slot, or advances it if it
// exists.
func (s *setup) publishAndStartSlot(ctx context.Context, conn *pgx.Conn, found []catalog.Table, exists bool, memory source.PipelineState) (source.Position, error) {
	replication, err := s.dialer.ConnectReplication(ctx)
	if err != nil {
		return "", err
	}
	defer server.Close(ctx, replication)

	head, err := server.IdentifySystem(ctx, replication)
	if err != nil {
		return "", err
	}

	if err := s.publisher.Ensure(ctx, conn, found, memory.CapturedTables()); err != nil {
		return "", err
	}

	// Store the list of captured tables before creating the slot. If this run crashes and a table
	// is published before the next run, that table is missing from the list. The next run then
	// treats the table as new, which is correct because the slot may lack its earlier changes.
	if err := s.publisher.SaveInitialCapturedTables(ctx, conn, memory, found, head); err != nil {
		return "", err
	}

	if exists {
		head.LSN, err = s.slot.AdvancePastOpenTransactions(ctx, conn)
	} else {
		head.LSN, err = s.slot.Create(ctx, conn, replication)
	}
	return head.Encode(), err
}

// adoptSlot takes over an existing slot and returns its position. If an interrupted
// PrepareFirstStart left the slot behind, the list of captured tables is already stored. If the
// operator ran `recover --adopt-slot`, there is no list yet, and adoptSlot stores one.
func (s *setup) adoptSlot(ctx context.Context, conn *pgx.Conn, slotState *slot.State, memory source.PipelineState) (source.Position, error) {
	if err := s.slot.RequireUsable(slotState); err != nil {
		return "", err
	}
	if slotState.ConfirmedFlush == 0 {
		return "", faults.NewRetryableFault(fmt.Sprintf("the replication slot %s is still being created: Postgres is waiting for open transactions to end", slotState.Name),
			"wait for the open transactions to end, or terminate them (see pg_stat_activity and pg_prepared_xacts)")
	}

	h, err := slot.ReadHistory(ctx, s.dialer)
	if err != nil {
		return "", err
	}
	at := h.Server.WithLSN(slotState.ConfirmedFlush)
	if len(memory.CapturedTables()) > 0 {
		return at.Encode(), nil
	}
	return at.Encode(), s.publisher.SaveTablesAsNotYetCaptured(ctx, conn, memory, at)
}

// requireAdoptableSlot returns a Fault unless the first start may take a slot that already exists.
func (s *setup) requireAdoptableSlot(ctx context.Context, conn *pgx.Conn, facts *server.Facts, slotState *slot.State) error {
	p, err := s.publisher.Find(ctx, conn)
	if err != nil || s.slot.IsMadeForUsByPatroni(facts, slotState, p != nil) {
		return err
	}
	return server.FirstFault(s.slot.RequireCompatible(slotState), slot.ForeignFault(slotState, ""))
}

// NotifyBlocked implements source.BlockNotifier. Other sessions can block the creation of the slot.
func (s *Source) NotifyBlocked(notify func(error)) { s.slot.Blocked = notify }
