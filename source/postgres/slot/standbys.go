package slot

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Physical is the slot of a standby.
type Physical struct {
	Name   string
	Active bool
}

const physicalSlotsSQL = `SELECT slot_name, active FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary ORDER BY 1`

// ListPhysical returns the slots of standbys, and the names in synchronized_standby_slots.
func ListPhysical(ctx context.Context, conn *pgx.Conn) ([]Physical, []string, error) {
	found, err := server.Collect(ctx, conn, pgx.RowToStructByPos[Physical], physicalSlotsSQL)
	if err != nil {
		return nil, nil, server.Classify(err, "listing the slots of standbys")
	}
	var setting string
	if err := conn.QueryRow(ctx, "SELECT current_setting('synchronized_standby_slots')").Scan(&setting); err != nil {
		return nil, nil, server.Classify(err, "reading synchronized_standby_slots")
	}
	var listed []string
	for name := range strings.SplitSeq(setting, ",") {
		if name = strings.Trim(strings.TrimSpace(name), `"`); name != "" {
			listed = append(listed, name)
		}
	}
	return found, listed, nil
}
