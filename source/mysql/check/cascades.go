package check

import (
	"context"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

const noCascades = "no cascading foreign key (CASCADE or SET NULL) changes the captured tables"

// checkCascades reports the tables whose rows a foreign key changes without a binlog event.
func (c *tableChecker) checkCascades(ctx context.Context, conn *server.Session) {
	switch id := c.chooseByFlavour(finding.Cascades, finding.MariaDBCascades); {
	case c.server.LogsCascades():
		c.Okf(id, "the binlog contains the changes made by cascading foreign keys")
	case c.dialer.Cascades == server.CascadesOff:
		c.checkUnfollowedCascades(id)
	default:
		c.checkFollowedCascades(ctx, conn, id)
	}
}

// checkFollowedCascades reports what keeps the pipeline from following cascades.
func (c *tableChecker) checkFollowedCascades(ctx context.Context, conn *server.Session, id string) {
	insists := c.dialer.Cascades == server.CascadesFollow

	var captured []string
	for _, t := range c.captured {
		if t.ColumnGrantsOnly && !insists {
			c.hintAtHiddenKeys(id, t, "unless the server rules out a cascading foreign key, "+
				"any update or delete makes the pipeline resend the table, as a routine repair")
		} else {
			captured = append(captured, t.FullName)
		}
	}

	tables, problems, err := cascade.Inspect(ctx, conn, c.sel, captured, insists)
	if err != nil {
		c.reportFailure(id, err)
		return
	}

	for _, p := range problems {
		c.Add(kafkasync.Finding{
			ID: id, Severity: kafkasync.SeverityWarning, Subject: p.Table, Kind: p.Fault.Kind,
			What: p.Fault.What,
			Why:  "the server does not write cascaded changes to the binlog, so their tables are resent instead, and their rows arrive late",
			Fix:  p.Fault.Fix,
			SQL:  p.Fault.SQL,
		})
	}

	if len(tables) == 0 {
		c.Okf(id, noCascades)
		return
	}

	if image := c.server.Variables["binlog_row_image"]; insists && strings.EqualFold(image, "MINIMAL") {
		c.WarnWithSQLFixf(id, "the binlog lacks the foreign keys of changed rows, so cascades often resend whole tables",
			c.server.AdviceToSetVariables("", "binlog_row_image = 'FULL'"), "cascades cannot be followed with binlog_row_image = %s", image)
	}
	c.Okf(id, "the pipeline follows the cascades among %s", findings.JoinNames(tables))
}

func (c *tableChecker) checkUnfollowedCascades(id string) {
	instead := ", or upgrade to MySQL 9.6 or later, which logs cascaded changes"
	if c.server.IsEnabled("innodb_native_foreign_keys") {
		instead = ", or set innodb_native_foreign_keys=OFF in the server's option file and restart the server"
	} else if c.dialer.MariaDB {
		instead = ""
	}

	const follow = "remove cascades: off from the pipeline, which then finds these rows in a read view on the server"

	for _, t := range c.captured {
		if len(t.Cascades) > 0 && c.sel.PeriodicBackfillInterval(t.FullName) > 0 {
			c.Hintf(id, "consumers receive these changes only when the refresh setting of the table's rule next resends all rows", follow,
				"a cascading foreign key changes rows of %s, but the server does not write these changes to the binlog", findings.Table(t.FullName))
			continue
		}

		if t.ColumnGrantsOnly {
			c.hintAtHiddenKeys(id, t, "if the table has a cascading foreign key, the cascaded changes produce no messages")
		}

		for _, link := range t.Cascades {
			c.Warnf(id, "the server does not write cascaded changes to the binlog, so no message is ever sent for them",
				follow+". Otherwise set refresh: 1d in the table's rule, which resends all rows once a day"+instead,
				"foreign key %q of %s (%s) changes rows when %s changes",
				link.Name, findings.Table(t.FullName), strings.Join(link.Actions, ", "), link.Parent)
		}
	}

	c.Okf(id, noCascades)
}

func (c *tableChecker) hintAtHiddenKeys(id string, t *catalog.Table, why string) {
	c.Hintf(id, why, t.GrantSelectSQL(c.server.User),
		"user %s lacks the privileges to list the foreign keys of %s", c.server.User, findings.Table(t.FullName))
}
