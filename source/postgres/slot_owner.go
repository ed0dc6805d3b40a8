package postgres

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Postgres does not record whose a slot is, nor which publication it is read with. Advancing or
// dropping another program's slot loses that program's changes without any error. So a pipeline
// claims its slot in Raft before it creates the slot, and touches no other.

// claimSlot records that the configured slot on a server is the pipeline's own.
func (s *pipelineSlot) claimSlot(ctx context.Context, memory source.PipelineState, system string) error {
	claim := source.SlotClaim{Name: s.name, Server: system}
	if memory.SlotClaim() == claim {
		return nil
	}
	return memory.SaveSlotClaim(ctx, claim)
}

// ownsSlot reports whether the configured slot has the name that the pipeline claimed, or last
// read. There is neither after recover --adopt-slot. Earlier releases made no claim.
func (s *pipelineSlot) ownsSlot(memory source.PipelineState) bool {
	claimed, read := memory.SlotClaim().Name, storedSlotName(memory)
	return claimed == "" && read == "" || claimed == s.name || read == s.name
}

// ownsSlotBeforeStart is ownsSlot for a pipeline without a position, which would name its server.
func (s *pipelineSlot) ownsSlotBeforeStart(memory source.PipelineState, system string) bool {
	claimedOn := cmp.Or(memory.SlotClaim().Server, system)
	return memory.ServerSetupStarted() && claimedOn == system && s.ownsSlot(memory)
}

// requireSlotNamedAsBefore returns a Fault if the config file of a pipeline that has run now names
// another slot, which exists. slot may be nil.
func (s *pipelineSlot) requireSlotNamedAsBefore(slot *slotState, memory source.PipelineState) error {
	if slot == nil || s.ownsSlot(memory) {
		return nil
	}

	before := cmp.Or(storedSlotName(memory), memory.SlotClaim().Name)
	return server.FirstFault(s.requireCompatibleSlot(slot), foreignSlotFault(slot, before))
}

func (s *pipelineSlot) requireOwnSlot(ctx context.Context, conn *pgx.Conn, at source.Position, memory source.PipelineState) error {
	slot, err := s.find(ctx, conn)
	if err != nil || slot == nil {
		return err
	}
	if err := s.requireSlotNamedAsBefore(slot, memory); err != nil {
		return err
	}

	id, err := server.Identify(ctx, conn.PgConn())
	if err != nil {
		return err
	}

	createdOn := cmp.Or(memory.SlotClaim().Server, id.System)
	if at != "" {
		was, _ := server.ParsePosition(at) // zero for another kind of database
		createdOn = was.System
	}
	if createdOn != id.System {
		return foreignSlotFault(slot, "")
	}
	return nil
}

// isMadeForUsByPatroni reports whether a slot that the pipeline has not claimed is a permanent slot
// of Patroni that nobody has read. Only kafkasync would read a slot of that name, and would have
// created the publication first.
func (s *pipelineSlot) isMadeForUsByPatroni(facts *server.Facts, slot *slotState, hasPublication bool) bool {
	return facts.Patroni && slot.Name == defaultSlotName(s.pipeline) &&
		slot.ActivePID == 0 && !hasPublication && s.requireUsableSlot(slot) == nil
}

// foreignSlotFault returns the Fault for a slot that the pipeline has not created. before is the
// slot that the pipeline has read so far, or "".
func foreignSlotFault(slot *slotState, before string) *kafkasync.Fault {
	reader := ""
	if slot.ActivePID != 0 {
		reader = fmt.Sprintf(" (read by process %d, %s)", slot.ActivePID, slot.Application)
	}

	rename := server.FixOtherSlot
	if before != "" {
		rename = "set source.postgres.slot back to " + before + ", to resume without data loss"
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("there is already a replication slot %s%s, which this pipeline did not create", slot.Name, reader),
		Risk:  "another program may need the slot; changes that were already read from the slot would not be published",
		Fix: fmt.Sprintf("%s; or, if the slot is from an earlier installation of this pipeline: "+
			"kafkasync recover %s --adopt-slot (records a gap for each table); or, if nobody needs the slot: SELECT pg_drop_replication_slot(%s);",
			rename, faults.Pipeline, server.QuoteText(slot.Name)),
	}
}
