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
func (tr *Tracker) addToPublication(ctx context.Context, conn *pgx.Conn, inv *tableInventory, found []catalog.Table) error {
	clear(tr.uncapturable)
	found = tr.publisher.WithoutExtensionTables(inv.publication, found)

	registered := tr.memory.CapturedTables()
	withTopics := tablesWithAssignedTopics(registered, inv.hasTable)
	uncapturable := tr.publisher.uncapturableTables(inv.publication, withTopics, found)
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
			err = tr.publisher.requirePublishable(inv.publication, t)
		case e.Published:
			tr.uncapturable[t.Name] = err != nil
			fit[t.OID] = err == nil
		case err == nil:
			err = extendPublication(ctx, conn, inv.publication, []catalog.Table{*t})
			fit[t.OID] = err == nil
			added = added || err == nil
		default:
			if found := tr.publisher.TableProblems(inv.publication, t); len(found) == 1 {
				err = inv.publication.WithAddTableAdvice(found[0].Fault, t)
			}
		}

		if err != nil && ctx.Err() != nil {
			return err
		}

		// Do not overwrite a problem that this poll has already recorded for the table, such as a
		// failed attempt to remove it from the publication.
		if err != nil && tr.problems[t.Name] == nil {
			tr.logProblem(ctx, t.Name, err)
		}
	}

	tr.Skipped.setCapturableTables(fit)
	tr.report.forgetResolved(tr.problems)

	if !added {
		return nil
	}
	now, err := readTableInventory(ctx, conn, tr.publisher.Name)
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
func (tr *Tracker) logProblem(ctx context.Context, table string, err error) {
	tr.problems[table] = err
	if tr.report.recordIfNew(table, err.Error()) {
		tr.log.WarnContext(ctx, "a table matches a rule, but some of its changes cannot be published", "table", table, "err", err)
	}
}
