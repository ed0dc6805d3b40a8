package mysql

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// enter prepares the session for the condition of a page, so that it means the same as in the server's client: a subquery finds the other tables
// of the database, and the times of a person's condition are those of the server.
func (r *reader) enter(ctx context.Context, p *plan, page source.Page) error {
	if schema, _ := source.SplitName(page.Table); page.Where != "" && r.session.conn.GetDB() != schema {
		if err := r.session.withContext(ctx, func() error { return r.session.conn.UseDB(schema) }); err != nil {
			return err
		}
	}
	local := page.Local && page.Where != ""
	if !local && !r.local {
		return nil
	}
	r.local, r.ahead = local, 0
	if !local {
		return r.setZone(ctx, "'+00:00'")
	}
	if err := r.setZone(ctx, "DEFAULT"); err != nil || !slices.Contains(p.types, "timestamp") {
		return err
	}
	// The server sends a TIMESTAMP in the session's zone, where an hour comes twice when summer time ends. So the zone is its present offset.
	const doing = "reading the server's time zone"
	rows, err := r.session.askTexts(ctx, doing, "SELECT TIMESTAMPDIFF(MINUTE, UTC_TIMESTAMP(), NOW())")
	if err != nil {
		return err
	}
	minutes, err := strconv.Atoi(rows[0][0])
	if err != nil {
		return fmt.Errorf("%s: %w", doing, err)
	}
	r.ahead = time.Duration(minutes) * time.Minute
	return r.setZone(ctx, time.Now().In(time.FixedZone("", minutes*60)).Format("'-07:00'"))
}

func (r *reader) setZone(ctx context.Context, zone string) error {
	_, err := ask(ctx, r.session.conn, "setting the time zone", "SET SESSION time_zone = "+zone)
	return err
}

// conditionFault returns the fault for a condition that is wrong.
func conditionFault(where string, err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the condition %q cannot be used", where), Err: err,
		Fix: "start a new backfill with a corrected condition: it must be valid SQL for a WHERE clause on this table",
	}
}

// refusedTable matches the table at the end of the server's refusal: 'table', or on MariaDB `database`.`table`.
var refusedTable = regexp.MustCompile("['`]([^'`]+)['`]$")

// subqueryFault returns the fault for a condition that reads a table or a column which our user may not read.
func (r *reader) subqueryFault(page source.Page, answer *mysql.MyError) error {
	fault := &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("user %s lacks SELECT on a table or column used in a WHERE condition on %s",
			r.source.to.user, page.Table), Err: answer,
		Fix: "GRANT SELECT ON ... TO " + r.session.server.user + "; -- for each table that the condition reads",
	}
	refused := refusedTable.FindStringSubmatch(answer.Message)
	if refused == nil || answer.Code == mysql.ER_DBACCESS_DENIED_ERROR {
		return fault
	}
	// A MySQL does not name the database. If the condition does not either, it is that of the page.
	schema, _ := source.SplitName(page.Table)
	qualified := regexp.MustCompile("(`[^`]+`|[\\pL\\pN_$]+)\\.`?" + regexp.QuoteMeta(refused[1]) + "(?:[^\\pL\\pN_$]|$)")
	if named := qualified.FindStringSubmatch(page.Where); named != nil {
		schema = strings.Trim(named[1], "`")
	}
	fault.Fix = grantTable(schema, refused[1], r.session.server.user)
	return fault
}
