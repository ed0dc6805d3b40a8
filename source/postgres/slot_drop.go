package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

func (s *Source) dropSlot(ctx context.Context, conn *pgx.Conn) error {
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	s.slotExistedAtLastDrop.Store(slot != nil)
	if err != nil || slot == nil {
		return err
	}
	if err := s.requireCompatibleSlot(slot); err != nil {
		return err
	}
	if s.lastWalsender.Load().holds(slot) { // closing a stream waits only closeTimeout for its end
		if err := s.terminateWalsender(ctx, conn, slot); err != nil {
			return err
		}
	} else if slot.ActivePID != 0 {
		return slot.slotInUseFault("")
	}
	_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NULL", slot.Name)
	return classifyError(err, "dropping slot "+slot.Name)
}

// defaultSlotName returns the default slot and publication name for a pipeline.
func defaultSlotName(pipeline string) string { return "kafkasync_" + pipeline }

// inactiveSlots returns the database's inactive pgoutput slots, except for ownSlot and the slots of
// the other pipelines in the config file.
func inactiveSlots(ctx context.Context, conn *pgx.Conn, ownSlot string, configuredSlots []string) ([]string, error) {
	rows, _ := conn.Query(ctx, `SELECT slot_name FROM pg_replication_slots
		WHERE plugin = 'pgoutput' AND database = current_database() AND NOT temporary AND active_pid IS NULL
		  AND slot_name <> ALL ($1::text[]) ORDER BY 1`, append([]string{ownSlot}, configuredSlots...))
	names, err := pgx.CollectRows(rows, pgx.RowTo[string]) // includes Query's error
	return names, classifyError(err, "listing inactive slots")
}
