package backfill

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
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// setSchemaAndTimeZone sets up the session so that the SQL condition page.Where means the same as
// in the mysql client. Unqualified table names in its subqueries then refer to the database of the
// table being read. If a user wrote the condition, its timestamps are in the server's time zone.
func (r *Reader) setSchemaAndTimeZone(ctx context.Context, p *readPlan, page source.Page) error {
	if schema, _ := source.SplitName(page.Table); page.Where != "" && r.Session.Conn.GetDB() != schema {
		if err := r.Session.RunOrCloseOnCancel(ctx, func() error { return r.Session.Conn.UseDB(schema) }); err != nil {
			return err
		}
	}

	local := page.Local && page.Where != ""
	if !local && !r.inServerTimeZone {
		return nil
	}

	r.inServerTimeZone = local
	r.utcOffset = 0
	if !local {
		return r.setTimeZone(ctx, "'+00:00'")
	}
	if err := r.setTimeZone(ctx, "DEFAULT"); err != nil || !slices.Contains(p.types, "timestamp") {
		return err
	}

	// The server sends TIMESTAMP values in the session's time zone, which is ambiguous for an hour
	// when daylight saving time ends. So replace the zone with its current fixed offset.
	minutes, err := server.QueryValue(ctx, r.Session, "reading the server's time zone", "SELECT TIMESTAMPDIFF(MINUTE, UTC_TIMESTAMP(), NOW())", strconv.Atoi)
	if err != nil {
		return err
	}

	r.utcOffset = time.Duration(minutes) * time.Minute
	return r.setTimeZone(ctx, time.Now().In(time.FixedZone("", minutes*60)).Format("'-07:00'"))
}

func (r *Reader) setTimeZone(ctx context.Context, zone string) error {
	return r.Session.Exec(ctx, "setting the time zone", "SET SESSION time_zone = "+zone)
}

func invalidConditionFault(where string, err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the condition %q cannot be used", where), Err: err,
		Fix: "start a new backfill with a corrected condition: it must be valid SQL for a WHERE clause on this table",
	}
}

// deniedTable matches the table name at the end of an access-denied error: 'table', or
// `database`.`table` on MariaDB.
var deniedTable = regexp.MustCompile("['`]([^'`]+)['`]$")

// subqueryDeniedFault returns the fault for a condition that reads a table or column that the user
// may not read.
func (r *Reader) subqueryDeniedFault(page source.Page, serverErr *mysql.MyError) error {
	fault := new(kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("user %s lacks SELECT on a table or column used in a WHERE condition on %s",
			r.Session.Server.Login, page.Table), Err: serverErr,
	}).WithFix(step.SQL("GRANT SELECT ON ... TO " + r.Session.Server.User + "; -- for each table that the condition reads"))

	refused := deniedTable.FindStringSubmatch(serverErr.Message)
	if refused == nil || serverErr.Code == mysql.ER_DBACCESS_DENIED_ERROR {
		return fault
	}

	// MySQL's error names the denied table, but not its database. Use the database that qualifies
	// the table in the WHERE condition, or else that of the table being backfilled.
	schema, _ := source.SplitName(page.Table)
	qualified := regexp.MustCompile("(`[^`]+`|[\\pL\\pN_$]+)\\.`?" + regexp.QuoteMeta(refused[1]) + "(?:[^\\pL\\pN_$]|$)")
	if named := qualified.FindStringSubmatch(page.Where); named != nil {
		schema = strings.Trim(named[1], "`")
	}

	fault.SQL = server.GrantSelectSQL(schema, refused[1], r.Session.Server.User)
	fault.WithFix(step.SQL(fault.SQL))
	return fault
}
