package slot

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// FindFormer returns the pipeline's own slot if the pipeline can no longer read it, or else nil.
// That happens if the config file names another slot, or if the URL's database is another one, as
// after two have swapped their names. Such a slot would retain the WAL of the whole server.
//
// checkpoint is the pipeline's, and system identifies the server of conn.
func (s *Slot) FindFormer(ctx context.Context, conn *pgx.Conn, memory source.PipelineState, checkpoint server.Position, system string) (*State, error) {
	name := LastName(memory)
	ofOtherPipeline := name != s.Name && slices.Contains(s.configured, name)
	if name == "" || ofOtherPipeline || checkpoint.System != system {
		return nil, nil
	}

	slot, err := Find(ctx, conn, name)
	if err != nil || slot == nil {
		return nil, err
	}

	// The pipeline confirms nothing past its checkpoint, so another program has read such a slot.
	isTakenOver := slot.Plugin != "pgoutput" || slot.ActivePID != 0 || slot.ConfirmedFlush > checkpoint.LSN
	if isTakenOver || name == s.Name && slot.Database == s.database {
		return nil, nil
	}
	return slot, nil
}

// DropFormer drops the result of FindFormer, which may be nil.
func (s *Slot) DropFormer(ctx context.Context, conn *pgx.Conn, former *State) error {
	if former == nil {
		return nil
	}

	s.log.WarnContext(ctx, "dropping the pipeline's former slot, which would retain WAL", "slot", former.Name, "database", former.Database)
	return dropIfInactive(ctx, conn, former.Name)
}

// InactiveElsewhere returns the inactive slots with default names in the server's other databases,
// except for the slots in the config file.
func (s *Slot) InactiveElsewhere(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	names, err := server.Collect(ctx, conn, pgx.RowTo[string], `SELECT slot_name FROM pg_replication_slots
		WHERE starts_with(slot_name, $2) AND database <> current_database() AND NOT temporary AND active_pid IS NULL
		  AND slot_name <> ALL ($1::text[]) ORDER BY 1`, append([]string{s.Name}, s.configured...), DefaultName(""))
	return names, server.Classify(err, "listing inactive slots")
}
