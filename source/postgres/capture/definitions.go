package capture

import (
	"context"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/migration"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// trackDefinitions tells the migration.Watch which tables need a definition. A table whose capture
// is interrupted is resent anyway, and one that stores only join has no messages.
func (ct *Tracker) trackDefinitions(ctx context.Context, conn *pgx.Conn, covered []source.Coverage) error {
	tables := make(map[uint32]migration.Table, len(covered))
	for _, c := range covered {
		if c.Until == "" && !source.IsCapturedOnlyForStores(ct.selector, c.Table) {
			_, key := decodeCapturedTableID(c.ID)
			tables[parseOIDFromCapturedTableID(c.ID)] = migration.Table{Name: c.Table, PrimaryKey: key}
		}
	}
	return ct.Migrations.Track(ctx, conn, tables)
}

// readDefinitions lets the migration.Watch look at the catalog, and adds the cost to RefreshTook.
func (ct *Tracker) readDefinitions(ctx context.Context, conn *pgx.Conn, snapshot server.Snapshot, inv *tableInventory) error {
	began := time.Now()
	err := ct.Migrations.Read(ctx, conn, migration.Catalog{Snapshot: snapshot, Version: inv.version, Storage: inv.storage})
	ct.RefreshTook += time.Since(began) / readingDiscount
	return err
}

// PositionLimit returns the LSN that the stream's position must not pass yet, because a poll has
// still to store what the changes there mean.
func (ct *Tracker) PositionLimit() pglogrepl.LSN {
	return min(ct.Names.PositionLimit(), ct.writes.PositionLimit())
}
