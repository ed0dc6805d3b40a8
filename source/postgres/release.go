package postgres

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// releasing is implemented by a selector that captures tables for stores, without a rule.
type releasing interface {
	// Releases reports whether a table was captured only for stores, and is not needed any more.
	Releases(table string) bool
}

// release takes the tables out of the publication whose coverage has ended because no store needs them. Nobody has asked for them to
// be published, so nobody would remove them. A table stays if another program may read the publication, or if the statement fails:
// that costs the server only the decoding of its rows.
func (k *reconciler) release(ctx context.Context, conn *pgx.Conn, before []source.Coverage) {
	rules, ok := k.source.selector.(releasing)
	if !ok {
		return
	}
	name := k.source.cfg.Publication
	for _, c := range before {
		if _, dropped := c.Dropped(); dropped || !rules.Releases(c.Table) {
			continue
		}
		var foreign bool
		var slots []string
		err := conn.QueryRow(ctx, sharedSQL, name).Scan(&foreign, &slots)
		if err == nil && !foreign && !slices.ContainsFunc(slots, func(slot string) bool { return slot != k.source.cfg.Slot }) {
			err = execute(ctx, conn, dropTable(name, quoteTable(c.Table)))
		}
		if err != nil {
			k.source.log.InfoContext(ctx, "a table could not be removed from the publication, although no store depends on the table",
				"table", c.Table, "err", err)
		}
	}
}
