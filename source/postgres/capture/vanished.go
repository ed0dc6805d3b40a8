package capture

import (
	"context"
	"maps"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// markDrops records in after which of the tables that have just lost their entry in the inventory
// no longer exist. The others were renamed, or have become partitions.
func (tr *Tracker) markDrops(ctx context.Context, conn *pgx.Conn, before, after []source.Coverage) error {
	formerIDs := map[string]string{}
	for _, c := range before {
		if !c.IsDropped() {
			formerIDs[c.Table] = c.ID
		}
	}

	vanished := map[int]uint32{} // the OIDs, by index in after
	var oids []uint32
	for i, c := range after {
		if c.IsDropped() && formerIDs[c.Table] != "" {
			vanished[i] = parseOIDFromCapturedTableID(formerIDs[c.Table])
			oids = append(oids, vanished[i])
		}
	}
	if len(oids) == 0 {
		return nil
	}

	rows, _ := conn.Query(ctx, `SELECT oid FROM pg_class WHERE oid = ANY($1::oid[])`, oids) // CollectRows returns the error
	found, err := pgx.CollectRows(rows, pgx.RowTo[uint32])
	if err != nil {
		return server.Classify(err, "checking which tables were dropped")
	}

	exists := slicesx.Set(found)
	for i, oid := range vanished {
		switch {
		case oid == 0, !exists[oid] && tr.OnNewTimeline:
			after[i] = withDropState(after[i], source.DropUnproven)
		case !exists[oid]:
			after[i] = withDropState(after[i], source.DropDue)
		}
	}
	return nil
}

// withDropState sets the state of a table that has just been marked as dropped.
func withDropState(c source.Coverage, state source.DropState) source.Coverage {
	return c.WithDrop(source.Drop{At: c.Drop().At, State: state, PrimaryKey: primaryKeyOf(c.ID)})
}

// forgetVanishedTables frees what State holds for the tables that are neither in the inventory nor
// in the list of captured tables.
func (tr *Tracker) forgetVanishedTables(inv *tableInventory, captured []source.Coverage, endOfWAL pglogrepl.LSN) {
	present := make(map[uint32]bool, len(inv.entries))
	for i := range inv.entries {
		present[inv.entries[i].OID] = true
	}
	for _, c := range captured {
		present[parseOIDFromCapturedTableID(c.ID)] = true
	}

	tr.keys.forgetAllBut(present, endOfWAL, tr.ConfirmedLSN())
	maps.DeleteFunc(tr.originalNames, func(oid uint32, _ string) bool { return !present[oid] })
	maps.DeleteFunc(tr.reconnectAt, func(membership string, _ pglogrepl.LSN) bool {
		return !present[parseOIDFromCapturedTableID(membership)]
	})
}
