package capture

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/postgres/catalog"
)

// addToPublication adds new tables to the publication. A table that cannot be added is left
// uncaptured, and the reason is logged once. Failing instead would block the other tables, and
// retained WAL would fill the server's disk.
func (ct *Tracker) addToPublication(ctx context.Context, conn *pgx.Conn, inv *tableInventory, found []catalog.Table) error {
	clear(ct.uncapturable)

	registered := ct.memory.CapturedTables()
	withTopics := tablesWithAssignedTopics(registered, inv.hasTable)
	uncapturable := ct.publisher.uncapturableTables(inv.publication, withTopics, found)
	covered := capturedTableMembershipIDs(registered)

	fit := map[uint32]bool{}
	added := false
	for i := range found {
		t := &found[i]
		e := inv.byName(t.Name)
		err := uncapturable[t.Name]

		switch {
		case e == nil:
		case e.Published && covered[e.Membership]:
			// The table is already captured. If it has lost its replica identity, the application's
			// updates are failing, which only the table's owner can fix. ensureTablesInPublication
			// reports other problems.
			err = ct.publisher.requirePublishable(inv.publication, t)
		case e.Published:
			ct.uncapturable[t.Name] = err != nil
			fit[t.OID] = err == nil
		case err == nil:
			err = extendPublication(ctx, conn, inv.publication, []catalog.Table{*t})
			fit[t.OID] = err == nil
			added = added || err == nil
		default:
			err = withAddTableAdvice(err, inv.publication, t)
		}

		if err != nil && ctx.Err() != nil {
			return err
		}

		// Do not overwrite a problem that this poll has already recorded for the table, such as a
		// failed attempt to remove it from the publication.
		if err != nil && ct.problems[t.Name] == nil {
			ct.logProblem(ctx, t.Name, err)
		}
	}

	ct.Skipped.setCapturableTables(fit)
	ct.report.forgetResolved(ct.problems)

	if !added {
		return nil
	}
	now, err := readTableInventory(ctx, conn, ct.publisher.Name)
	if err != nil {
		return err
	}

	// Update the caller's inventory to show the added tables as published. The new inventory may
	// also reflect unrelated DDL. The next poll still detects that DDL, because applyCatalogChanges
	// keeps the old inventory for the comparison.
	*inv = now
	if now.publication == nil {
		return errors.New("the publication was dropped while a table was being added")
	}
	return nil
}

// logProblem records why a table is not captured, and logs the reason unless it was logged before.
func (ct *Tracker) logProblem(ctx context.Context, table string, err error) {
	ct.problems[table] = err
	if ct.report.recordIfNew(table, err.Error()) {
		ct.log.WarnContext(ctx, "a table matches a rule, but some of its changes cannot be published", "table", table, "err", err)
	}
}
