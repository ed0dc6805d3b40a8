package slot

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Postgres does not record whose a slot is, nor which publication it is read with. Advancing or
// dropping another program's slot loses that program's changes without any error. So a pipeline
// claims its slot in Raft before it creates the slot, and touches no other.

// Claim records that the configured slot on a server is the pipeline's own.
func (s *Slot) Claim(ctx context.Context, memory source.PipelineState, system string) error {
	claim := source.SlotClaim{Name: s.Name, Server: system}
	if memory.SlotClaim() == claim {
		return nil
	}
	return memory.SaveSlotClaim(ctx, claim)
}

// isOwn reports whether the configured slot has the name that the pipeline claimed, or last read.
// There is neither after recover --adopt-slot. A stored state may have no claim.
func (s *Slot) isOwn(memory source.PipelineState) bool {
	claimed := memory.SlotClaim().Name
	read := StoredName(memory)
	return claimed == "" && read == "" || claimed == s.Name || read == s.Name
}

// IsOwnBeforeStart is isOwn for a pipeline without a position, which would name its server.
func (s *Slot) IsOwnBeforeStart(memory source.PipelineState, system string) bool {
	claimedOn := cmp.Or(memory.SlotClaim().Server, system)
	return memory.ServerSetupStarted() && claimedOn == system && s.isOwn(memory)
}

// RequireNamedAsBefore returns a Fault if the config file of a pipeline that has run now names
// another slot, which exists. slot may be nil.
func (s *Slot) RequireNamedAsBefore(slot *State, memory source.PipelineState) error {
	if slot == nil || s.isOwn(memory) {
		return nil
	}

	return server.FirstFault(s.RequireCompatible(slot), ForeignFault(slot, LastName(memory)))
}

// LastName returns the name of the slot that the pipeline last read, or else claimed, or "".
func LastName(memory source.PipelineState) string {
	return cmp.Or(StoredName(memory), memory.SlotClaim().Name)
}

// RequireOwn returns a Fault if the slot exists, but the pipeline did not create it on this server.
func (s *Slot) RequireOwn(ctx context.Context, conn *pgx.Conn, at source.Position, memory source.PipelineState) error {
	slot, err := s.Find(ctx, conn)
	if err != nil || slot == nil {
		return err
	}
	if err := s.RequireNamedAsBefore(slot, memory); err != nil {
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
		return ForeignFault(slot, "")
	}
	return nil
}

// IsMadeForUsByPatroni reports whether a slot that the pipeline has not claimed is a permanent slot
// of Patroni that nobody has read. Only kafkasync would read a slot of that name, and would have
// created the publication first.
func (s *Slot) IsMadeForUsByPatroni(facts *server.Facts, slot *State, hasPublication bool) bool {
	return facts.Patroni && slot.Name == DefaultName(s.pipeline) &&
		slot.ActivePID == 0 && !hasPublication && s.RequireUsable(slot) == nil
}

// ForeignFault returns the Fault for a slot that the pipeline has not created. before is the
// slot that the pipeline has read so far, or "".
func ForeignFault(slot *State, before string) *kafkasync.Fault {
	reader := ""
	if slot.ActivePID != 0 {
		reader = fmt.Sprintf(" (read by process %d, %s)", slot.ActivePID, slot.Application)
	}

	rename := server.FixOtherSlot
	if before != "" {
		rename = "set source.postgres.slot back to " + before + ", to resume without data loss"
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("there is already a replication slot %s%s, which this pipeline did not create", slot.Name, reader),
		Risk:  "another program may need the slot; changes that were already read from the slot would not be published",
	}).WithFix(step.Prose(rename) + "; or, if the slot is from an earlier installation of this pipeline: " +
		step.Command("kafkasync recover "+faults.Pipeline+" --adopt-slot") + " (records a gap for each table)" +
		"; or, if nobody needs the slot: " + step.SQL("SELECT pg_drop_replication_slot("+server.QuoteText(slot.Name)+");"))
}

// Drop drops the slot if it exists, unless it is incompatible or has another reader.
func (s *Slot) Drop(ctx context.Context, conn *pgx.Conn) error {
	slot, err := s.Find(ctx, conn)
	s.existedAtLastDrop.Store(slot != nil)
	if err != nil || slot == nil {
		return err
	}
	if err := s.RequireCompatible(slot); err != nil {
		return err
	}

	// Closing a stream waits only server.CloseTimeout for the end of its walsender.
	if s.lastWalsender.Load().holds(slot) {
		if err := s.terminateWalsender(ctx, conn, slot); err != nil {
			return err
		}
	} else if slot.ActivePID != 0 {
		return slot.InUseFault("")
	}

	return dropIfInactive(ctx, conn, slot.Name)
}

func dropIfInactive(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NULL", name)
	return server.Classify(err, "dropping slot "+name)
}

// WasFoundByLastDrop reports whether the slot existed at the last call of Drop.
func (s *Slot) WasFoundByLastDrop() bool { return s.existedAtLastDrop.Load() }

// DefaultName returns the default slot and publication name for a pipeline.
func DefaultName(pipeline string) string { return "kafkasync_" + pipeline }

// InactiveOthers returns the database's inactive pgoutput slots, except for this one and the slots
// of the other pipelines in the config file.
func (s *Slot) InactiveOthers(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	names, err := server.Collect(ctx, conn, pgx.RowTo[string], `SELECT slot_name FROM pg_replication_slots
		WHERE plugin = 'pgoutput' AND database = current_database() AND NOT temporary AND active_pid IS NULL
		  AND slot_name <> ALL ($1::text[]) ORDER BY 1`, append([]string{s.Name}, s.configured...))
	return names, server.Classify(err, "listing inactive slots")
}
