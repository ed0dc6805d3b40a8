package postgres

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// tableReleaser is implemented by a table selector that also captures tables without a config rule,
// because the SQL query of a store reads them.
type tableReleaser interface {
	// IsNoLongerNeededByStores reports whether a table was captured only because the query of a
	// store read it, and no such query does any more.
	IsNoLongerNeededByStores(table string) bool
}

// unpublishUnneededTables removes from the publication the tables that were added only for a
// store's query and that no store needs any more. The user did not ask to publish these tables, and
// so would not remove them.
//
// A table stays if another program may use the publication, or if the statement fails. The only
// cost is that the server keeps decoding the table's rows.
func (ct *captureTracker) unpublishUnneededTables(ctx context.Context, conn *pgx.Conn, p *publication) {
	rules, ok := ct.source.selector.(tableReleaser)
	if !ok {
		return
	}
	// The captured tables would lack a member that still waits for older transactions.
	for _, m := range p.Members {
		if !rules.IsNoLongerNeededByStores(m.Name) {
			continue
		}
		var foreign bool
		var slots []string
		err := conn.QueryRow(ctx, publicationUsersSQL, p.Name).Scan(&foreign, &slots)
		if err == nil && !foreign && !slices.ContainsFunc(slots, func(slot string) bool { return slot != ct.source.cfg.Slot }) {
			err = execPublicationDDL(ctx, conn, dropFromPublicationSQL(p.Name, quoteTable(m.Name)))
		}
		if err != nil {
			ct.source.log.InfoContext(ctx, "a table could not be removed from the publication, although no store depends on the table",
				"table", m.Name, "err", err)
		}
	}
}
