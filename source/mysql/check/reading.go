package check

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/backfill"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// checkExcessPrivileges reports a user who has all privileges. The pipeline still works, so this is
// a hint and not a warning.
func (c *checker) checkExcessPrivileges(ctx context.Context) {
	grants, err := server.Query[string](ctx, c.conn, "querying the user's privileges", "SHOW GRANTS")
	if err != nil {
		c.reportFailure(finding.MySQLPrivileges, err)
		return
	}

	all := slices.ContainsFunc(grants, func(grant string) bool {
		return strings.HasPrefix(grant, "GRANT ALL PRIVILEGES ON *.*") ||
			strings.HasPrefix(grant, "GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, SHUTDOWN")
	})
	if all {
		c.Hintf(finding.ExcessPrivileges, "the user's password is in the config file, and gives access to the whole server",
			"CREATE USER 'kafkasync'@'%' IDENTIFIED BY '...'; "+c.dialer.AdviceToGrantReplication("'kafkasync'@'%'").Text.String()+" "+adviceToGrantSelect(c.sel, "'kafkasync'@'%'").Text.String(), "user %s has all privileges, "+
				"which is more than kafkasync needs", c.server.User)
	}

	c.Okf(finding.ExcessPrivileges, "user %s does not have all privileges", c.server.User)
}

// adviceToGrantSelect returns the narrowest GRANT statements that let a user read the captured
// tables.
func adviceToGrantSelect(sel source.Selector, user string) faults.Fix {
	var grants []string
	for _, w := range sel.CapturedTableNames() {
		switch schema, table := w[0], w[1]; {
		case schema == "":
			return faults.SQLFix("GRANT SELECT ON *.* TO "+user+";", " -- or grant SELECT on the captured tables only")
		case table == "":
			grants = append(grants, "GRANT SELECT ON "+quote.MySQLAllTables(schema)+" TO "+user+";")
		default:
			grants = append(grants, server.GrantSelectSQL(schema, table, user))
		}
	}

	return faults.SQLFix(strings.Join(slicesx.SortedSet(grants), " "), "")
}

// checkBinlogAccess performs a pipeline's first steps: it queries the end of the binlog, checks
// that the binlog after the checkpoint still exists, and opens the binlog. Inspecting the grants is
// not enough, because a proxy or a managed service may still refuse.
func (c *checker) checkBinlogAccess(ctx context.Context, captured []*catalog.Table) {
	if c.HasProblem(finding.LogBin, finding.ServerID) {
		// There is nothing to read, but the administrator can grant the privileges at the same
		// time.
		if _, err := c.conn.BinlogEnd(ctx); server.IsMissingPrivilege(err) {
			c.reportMissingStatusPrivilege()
		}
		return
	}

	if err := c.dialer.Identify(ctx, c.conn); err != nil {
		c.reportFailure(finding.BinlogAccess, err)
		return
	}

	end, err := c.conn.CurrentPosition(ctx)
	if err == nil {
		_, err = c.conn.BinlogEnd(ctx)
	}
	if err == nil {
		_, err = c.conn.BinlogFiles(ctx)
	}

	switch {
	case server.IsMissingPrivilege(err):
		c.reportMissingStatusPrivilege()
		return
	case err != nil:
		c.reportFailure(finding.BinlogAccess, err)
		return
	}

	c.checkBinlogDBFilters(ctx, captured)
	from := c.checkCheckpoint(ctx, end)
	if c.HasProblem(finding.BinlogCheckpoint) {
		return
	}

	limit, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	switch _, err := c.servers.ServerForSeek(limit, from); {
	case server.IsMissingPrivilege(err):
		c.ErrorWithSQLFixf(finding.MySQLPrivileges, "the server sends its binlog only to users with this privilege",
			c.dialer.AdviceToGrantReplication(c.server.User), "user %s lacks the privilege REPLICATION SLAVE", c.server.User)
	case err != nil:
		c.reportFailure(finding.BinlogAccess, err)
	}

	c.Okf(finding.BinlogAccess, "the binlog can be read")
	c.Okf(finding.MySQLPrivileges, "user %s has the privileges that it needs", c.server.User)
}

func (c *checker) reportMissingStatusPrivilege() {
	c.ErrorWithSQLFixf(finding.MySQLPrivileges, "the current binlog position cannot be queried",
		c.dialer.AdviceToGrantReplication(c.server.User),
		"user %s lacks the privilege %s", c.server.User, c.dialer.BinlogStatusPrivilege())
}

// checkBinlogDBFilters checks that binlog_do_db and binlog_ignore_db exclude no captured table.
func (c *checker) checkBinlogDBFilters(ctx context.Context, captured []*catalog.Table) {
	status, err := server.QueryRow[struct{ File, Offset, Only, Never string }](ctx, c.conn, "reading the binlog filters",
		c.conn.Server.BinlogStatusSQL())
	if err != nil {
		c.reportFailure(finding.BinlogFilters,
			errors.Join(errors.New("the server does not report its binlog filters"), err))
		return
	}

	lists := func(list, schema string) bool { return slices.Contains(strings.Split(list, ","), schema) }

	for _, t := range captured {
		if status.Only != "" && !lists(status.Only, t.Schema) || lists(status.Never, t.Schema) {
			c.Errorf(finding.BinlogFilters, "changes to the table are not published",
				"remove binlog_do_db and binlog_ignore_db from "+cmp.Or(c.server.DetectProvider().WhereToSetServerVariables(), "the server's option file")+
					", and restart the server; or stop capturing the tables of this database",
				"%s is excluded from the binlog (binlog_do_db=%s, binlog_ignore_db=%s)", findings.Table(t.FullName), status.Only, status.Never)
		}
	}

	c.Okf(finding.BinlogFilters, "the databases of the captured tables are in the binlog")
}

// checkCheckpoint checks that the server still has the binlog after a running node's checkpoint. It
// returns the position at which the pipeline would resume.
func (c *checker) checkCheckpoint(ctx context.Context, end binlog.Position) binlog.Position {
	if c.opts.Checkpoint == nil {
		c.Okf(finding.BinlogCheckpoint, "kafkasync did not check whether the pipeline can resume from its checkpoint: "+
			"only a running node can report the checkpoint")
		return end
	}

	checkpoint, err := c.opts.Checkpoint(ctx)
	switch {
	case err != nil:
		c.Okf(finding.BinlogCheckpoint, "kafkasync did not check whether the pipeline can resume from its checkpoint: %s",
			strings.Join(strings.Fields(err.Error()), " "))
		return end
	case checkpoint == "":
		c.Okf(finding.BinlogCheckpoint, "the pipeline has no checkpoint yet")
		return end
	}

	at, err := resume.ParseCheckpoint(c.dialer, checkpoint)
	if err = cmp.Or(err, c.resumeErr); err == nil {
		err = resume.Verify(ctx, c.conn, at)
	}

	var behind *resume.BehindError
	var lost *kafkasync.Fault
	switch {
	case errors.As(err, &behind) && errors.As(err, &lost):
		// The server lacks transactions that the pipeline has read. It may still be applying them,
		// or it may have lost them. A single check cannot decide, so the finding describes both.
		c.Errorf(finding.BinlogCheckpoint, "the pipeline waits while the server applies the missing transactions. "+
			"If the server makes no progress for "+resume.CatchUpTimeout.String()+", the pipeline either stops or continues without "+
			"the missing transactions",
			c.withPipelineName("no action is needed while the pipeline waits; if the pipeline stops: "+lost.Fix),
			"the server at %s lacks transactions that the pipeline has already read", behind.Host)
		return end
	case err != nil:
		c.reportFailure(finding.BinlogCheckpoint, err)
		return end
	}

	c.Okf(finding.BinlogCheckpoint, "the server still has the binlog from the checkpoint onward")
	return at
}

// checkBackfillAccess checks that a backfill could read the captured tables. If backfills are off,
// it checks only the tables that are still queried for a `refresh` or `touches` setting. It
// requests zero rows, so the server plans the statement and checks privileges, but reads nothing.
// Each statement runs in its own transaction, so no snapshot stays open.
func (c *tableChecker) checkBackfillAccess(ctx context.Context) {
	filled := c.captured
	if !c.opts.Backfill {
		filled = slicesx.Filter(filled, func(t *catalog.Table) bool { return c.sel.RepublishesUnchangedRows(t.FullName) })
	}

	if len(filled) == 0 {
		return
	}

	r := backfill.NewReader(c.dialer, c.dialer.Connect, c.sel)
	defer r.Close()                                                      //nolint:errcheck // it cannot fail
	readable := r.FindReadableTables(ctx, catalog.FullNames(filled[1:])) // the first one also tests PREPARE

	for _, t := range filled {
		if _, err := c.sel.WantedColumns(t.FullName, t.ColumnNames(), t.Key()); err != nil || len(c.sel.Key(t.FullName, t.Key())) == 0 {
			// Skip the table: check T03 reports a column error, and a table without a message key
			// is never published or backfilled.
			continue
		}

		if err := r.Connect(ctx); err != nil { // the reader disconnects when a table cannot be read
			c.reportFailure(finding.BackfillAccess, c.dialer.WithPipelineName(err))
			return
		}

		var err error
		if !readable[t.FullName] {
			_, err = r.Next(ctx, source.Page{Table: t.FullName, Limit: 0}, new(source.Batch))
		}

		var fault *kafkasync.Fault
		switch {
		case err == nil:
		case errors.Is(err, source.ErrLocked):
			c.Hintf(finding.BackfillAccess, "a backfill waits until the lock is released", "",
				"%s is locked, for example by an ALTER TABLE, and was not checked", findings.Table(t.FullName))
		case errors.As(err, &fault) && fault.Fix != "":
			c.WarnOfFault(finding.BackfillAccess, t.FullName, findings.BackfillImpossible, fault)
		default:
			c.reportFailure(finding.BackfillAccess, err)
		}

		if err == nil {
			c.checkTouchWhereClauses(ctx, r, t)
		}
	}

	c.Okf(finding.BackfillAccess, "backfills can read the rows of the captured tables in key order")
}

// checkTouchWhereClauses checks the WHERE conditions of the touch rules that
// republish rows of t. The server must accept the conditions, and the database user must be able to
// read the tables in their subqueries.
func (c *tableChecker) checkTouchWhereClauses(ctx context.Context, r *backfill.Reader, t *catalog.Table) {
	for _, where := range c.sel.TouchWhereClauses(t.FullName) {
		_, err := r.Next(ctx, source.Page{Table: t.FullName, Where: where, Indexed: true}, new(source.Batch))
		var fault *kafkasync.Fault
		if !errors.As(err, &fault) || fault.Class == kafkasync.Retry || errors.Is(err, source.ErrLocked) {
			continue // no error, or one unrelated to the condition
		}

		if fault.Class == kafkasync.Stop {
			fault.Fix = "correct the where condition in the touches setting of the table rule"
		}
		c.Warnf(finding.BackfillAccess,
			"kafkasync cannot evaluate the where condition of the touches setting, so each change resends all rows of "+
				t.FullName+" instead of only the related rows", fault.Fix, "%s: %v", fault.What, fault.Err)
	}
}

// checkCompressionAndXAUse looks for transactions that need disk space or memory: compressed
// transactions are spooled to a file while they are read, and XA transactions are buffered in
// memory until they commit.
func (c *checker) checkCompressionAndXAUse(ctx context.Context) {
	if c.server.IsEnabled("binlog_transaction_compression") {
		c.Hintf(finding.BinlogCompression,
			"data_dir needs free space for one compressed transaction, which kafkasync stores there while reading it; "+
				"MySQL limits such a transaction to 1 GiB", "",
			"transactions are compressed in the binlog")
	}
	c.Okf(finding.BinlogCompression, "binlog_transaction_compression is not enabled")

	if used, err := queryStatusVariable(ctx, c.conn, "Com_xa_prepare"); err != nil {
		c.reportFailure(finding.XATransactions, err)
	} else if used != "0" {
		c.Warnf(finding.XATransactions, "kafkasync holds the changes of an XA transaction in memory until XA COMMIT. "+
			"If the changes are too large, the affected tables are resent",
			"keep XA transactions short; to list the prepared transactions, run XA RECOVER;",
			"XA transactions are in use: %s were prepared since the server started", used)
	}
	c.Okf(finding.XATransactions, "no XA transaction was prepared since the server started")
}

// queryStatusVariable returns a global status variable, or "0" if the server does not have it.
func queryStatusVariable(ctx context.Context, c *server.Session, name string) (string, error) {
	status, err := c.QueryGlobals(ctx, "reading the status variable "+name, "STATUS", name)
	return cmp.Or(status[strings.ToLower(name)], "0"), err
}
