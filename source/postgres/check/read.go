package check

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/backfill"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// tablesToRead returns the captured tables that the pipeline SELECTs from. With backfills enabled,
// these are all tables that are published to Kafka. Otherwise they are only the tables whose
// unchanged rows are republished, periodically or by touches.
func (c *checker) tablesToRead() []catalog.Table {
	return slicesx.Filter(c.captured, func(t catalog.Table) bool {
		isRead := c.opts.Backfill || c.sel.RepublishesUnchangedRows(t.Name)
		return isRead && !c.sel.IsUnpublishedTable(t.Name)
	})
}

// checkSelectPrivilege checks that the role can SELECT from tablesToRead.
func checkSelectPrivilege(ctx context.Context, c *checker) {
	found := c.tablesToRead()
	if len(found) == 0 {
		return
	}

	switch f, err := backfill.UnreadableTablesFault(ctx, c.conn, c.sel, found); {
	case err != nil:
		c.failed(finding.SelectPrivilege, err)
	case f != nil:
		c.Warnf(finding.SelectPrivilege, findings.BackfillImpossible, f.Fix, "%s", f.What)
	default:
		checkPrivilegesOnChildren(ctx, c, found)
		checkTouchQueryPrivileges(ctx, c, found)
	}
	c.Okf(finding.SelectPrivilege, "role %s can read the tables", c.server.Role)
}

// checkPrivilegesOnChildren checks the inheriting tables that a backfill cannot read through their
// parent.
func checkPrivilegesOnChildren(ctx context.Context, c *checker, found []catalog.Table) {
	for i := range found {
		if c.sel.FamilyOf(found[i].Name) == nil {
			continue
		}

		rows, err := backfill.FindRows(ctx, c.conn, c.sel, &found[i])
		if !c.failed(finding.SelectPrivilege, err) && rows.Unreadable != nil {
			c.WarnOfFault(finding.SelectPrivilege, found[i].Name, findings.BackfillImpossible, rows.Unreadable)
		}
	}
}

// checkTouchQueryPrivileges checks that the role may run each `touches[].where` condition. Such a
// condition selects the parent rows to republish after a change, and may read other tables.
//
// Each condition is run with LIMIT 0, and with NULL in place of the changed row's values. That NULL
// can cause errors of its own, so only privilege errors are reported.
func checkTouchQueryPrivileges(ctx context.Context, c *checker, found []catalog.Table) {
	var tried []source.Page
	for i := range found {
		for _, where := range c.sel.TouchWhereClauses(found[i].Name) {
			tried = append(tried, source.Page{Table: found[i].Name, Where: where})
		}
	}
	if len(tried) == 0 {
		return
	}

	reader, err := backfill.Open(ctx, c.settings, c.sel)
	if c.failed(finding.SelectPrivilege, err) {
		return
	}
	defer func() { server.Close(ctx, reader.Conn()) }()

	for _, page := range tried {
		var f *kafkasync.Fault
		if _, err := reader.Next(ctx, page, new(source.Batch)); server.HasSQLState(err, "42501") && errors.As(err, &f) {
			c.Warnf(finding.SelectPrivilege, "the touches[].where condition cannot be evaluated, "+
				"so each change resends all rows of "+page.Table+" instead", f.Fix, "%s", f.Summary())
		}
	}
}

// checkPaginationIndexes checks that each table in tablesToRead has an index for reading its rows
// in key order.
func checkPaginationIndexes(ctx context.Context, c *checker) {
	found := c.tablesToRead()
	if len(found) == 0 {
		return
	}

	for i := range found {
		t := &found[i]
		switch key := t.MessageKey(c.sel); {
		case len(key) == 0: // another check (T03) reports it
		case t.PaginationColumns(key) == nil:
			c.WarnOfFault(finding.KeyOrder, t.Name, findings.BackfillImpossible, t.NoUsableIndexFault(key))
		default:
			checkPagesAreCheap(ctx, c, t)
		}
	}
	c.Okf(finding.KeyOrder, "the tables can be read in key order")
}

// checkPagesAreCheap checks that the server need not sort a table, or one that inherits from it,
// for each page.
func checkPagesAreCheap(ctx context.Context, c *checker, t *catalog.Table) {
	rows, err := backfill.FindRows(ctx, c.conn, c.sel, t)
	if c.failed(finding.KeyOrder, err) {
		return
	}

	switch f, err := rows.MissingIndexFault(ctx, c.conn); {
	case server.HasSQLState(err, "55P03"):
		c.Hintf(finding.KeyOrder, "a backfill waits until the lock is released", "", "%s is locked, and its indexes were not checked", findings.Table(t.Name))
	case err != nil:
		c.failed(finding.KeyOrder, server.Classify(err, "measuring "+t.Name))
	case f != nil:
		c.WarnOfFault(finding.KeyOrder, t.Name, findings.BackfillImpossible, f)
	}
}
