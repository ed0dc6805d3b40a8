package slot

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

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
	if s.lastWalsender.Load().holds(slot) { // closing a stream waits only server.CloseTimeout for its end
		if err := s.terminateWalsender(ctx, conn, slot); err != nil {
			return err
		}
	} else if slot.ActivePID != 0 {
		return slot.InUseFault("")
	}
	_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NULL", slot.Name)
	return server.Classify(err, "dropping slot "+slot.Name)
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
