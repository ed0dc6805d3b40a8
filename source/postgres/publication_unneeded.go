package postgres

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// tableReleaser is implemented by a selector that captures tables for stores, without a rule.
type tableReleaser interface {
	// IsNoLongerNeededByStores reports whether a table was captured only for stores, and is not
	// needed any more.
	IsNoLongerNeededByStores(table string) bool
}

// unpublishUnneededTables removes tables from the publication once no store needs them. The user
// never asked to publish them, and so would not remove them. A table stays if another program may
// use the publication, or if the statement fails; the only cost is that the server decodes its
// rows.
func (ct *coverageTracker) unpublishUnneededTables(ctx context.Context, conn *pgx.Conn, before []source.Coverage) {
	rules, ok := ct.source.selector.(tableReleaser)
	if !ok {
		return
	}
	name := ct.source.cfg.Publication
	for _, c := range before {
		if _, dropped := c.DroppedAt(); dropped || !rules.IsNoLongerNeededByStores(c.Table) {
			continue
		}
		var foreign bool
		var slots []string
		err := conn.QueryRow(ctx, sharedSQL, name).Scan(&foreign, &slots)
		if err == nil && !foreign && !slices.ContainsFunc(slots, func(slot string) bool { return slot != ct.source.cfg.Slot }) {
			err = execPublicationDDL(ctx, conn, dropFromPublicationSQL(name, quoteTable(c.Table)))
		}
		if err != nil {
			ct.source.log.InfoContext(ctx, "a table could not be removed from the publication, although no store depends on the table",
				"table", c.Table, "err", err)
		}
	}
}
