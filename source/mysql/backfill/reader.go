// Package backfill reads the existing rows of a table, a page at a time and in key order. It takes
// no locks and keeps no snapshot, and returns the same values as the binlog does.
package backfill

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Reader reads table rows for backfills. It has its own connection, which it reopens after an
// error. It returns the same values as the binlog decoder.
type Reader struct {
	// Session is nil until the next call connects. A caller may supply the first one.
	Session *server.Session

	dialer   *server.Dialer
	dial     func(context.Context) (*server.Session, error)
	selector source.Selector

	plans            map[string]*readPlan
	packet           server.PacketBuffer
	buffer           rows.Buffer
	inServerTimeZone bool          // the session is not in UTC; see setSchemaAndTimeZone
	utcOffset        time.Duration // the session's offset from UTC
}

// NewReader returns a reader that opens its sessions with dial, which chooses among d's servers.
func NewReader(d *server.Dialer, dial func(context.Context) (*server.Session, error), selector source.Selector) *Reader {
	return &Reader{dialer: d, dial: dial, selector: selector, plans: map[string]*readPlan{}}
}

// Connect opens the session, unless it is open.
func (r *Reader) Connect(ctx context.Context) error {
	if r.Session != nil {
		return nil
	}

	c, err := r.dial(ctx)
	if err != nil {
		return err
	}

	if err := c.Set(ctx, "preparing to read rows", c.SessionSettingsForSelects()...); err != nil {
		c.Close()
		return err
	}

	r.Session = c
	r.inServerTimeZone = false
	r.utcOffset = 0
	return nil
}

// Close implements source.Reader.
func (r *Reader) Close() error {
	r.disconnect()
	return nil
}

func (r *Reader) disconnect() {
	if r.Session != nil {
		r.Session.Close()
		r.Session = nil
	}
}

// Next implements source.Reader.
func (r *Reader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	var progress source.Progress
	if err := r.Connect(ctx); err != nil {
		b.Reset()
		return progress, r.dialer.WithPipelineName(err)
	}

	err := redial.WhileBusy(ctx, r.dialer.Pin(r.Session).IsRunningQuery, func(ctx context.Context) error {
		return r.withReadPlan(ctx, page.Table, b, func(p *readPlan) (err error) {
			progress, err = r.readPage(ctx, p, page, b)
			return err
		})
	})
	if err != nil {
		return source.Progress{}, err
	}

	return progress, nil
}

// BuildRowWithZeroKey implements source.Reader. It fills b with one row whose key columns have zero
// values, for a message about an empty table.
func (r *Reader) BuildRowWithZeroKey(ctx context.Context, table string, b *source.Batch) error {
	return r.withReadPlan(ctx, table, b, func(p *readPlan) error {
		if err := r.initRowDecoder(ctx, p); err != nil {
			return err
		}

		row, err := p.result.SampleRow(&r.buffer)
		if err != nil {
			return fmt.Errorf("building a sample row of %s: %w", table, err)
		}

		b.Changes = append(b.Changes, source.Change{Table: p.table, Op: kafkasync.Refreshed, New: b.CopyRow(row), Committed: time.Now()})
		return nil
	})
}

// initRowDecoder sets up the decoder for a table's rows (p.result). It learns the column types
// by preparing the SELECT, and reads no rows.
func (r *Reader) initRowDecoder(ctx context.Context, p *readPlan) error {
	stmt, err := r.prepare(ctx, p, p.emptyPageSQL())
	if err != nil {
		return err
	}
	return stmt.Close()
}

// withReadPlan calls read with a table's readPlan, which says which columns to select and
// which index to scan. If the table was altered after the plan was cached, read runs again with a
// new plan. On failure the connection is closed, because part of a result may still be in flight.
func (r *Reader) withReadPlan(ctx context.Context, table string, b *source.Batch, read func(*readPlan) error) error {
	b.Reset()

	err := r.Connect(ctx)
	if err != nil {
		return r.dialer.WithPipelineName(err)
	}

	used := r.plans[table] != nil
	p, err := r.cachedPlan(ctx, table)
	if err == nil {
		err = read(p)
	}

	if used && isTableAlteredError(err) {
		b.Reset()
		delete(r.plans, table)
		if p, err = r.cachedPlan(ctx, table); err == nil {
			err = read(p)
		}
	}

	if err != nil {
		b.Reset()
		delete(r.plans, table)
		r.disconnect()
	}

	return r.dialer.WithPipelineName(err)
}

// readPage reads one page. If page.After was produced before the table's key or columns changed,
// the page starts at the first row.
func (r *Reader) readPage(ctx context.Context, p *readPlan, page source.Page, b *source.Batch) (source.Progress, error) {
	progress := source.Progress{Last: page.After, Shape: p.schemaHash, Total: p.total}

	if !ddl.HasNoStrayCloseParen(page.Where) {
		return progress, invalidConditionFault(page.Where, errors.New("the condition has an unmatched closing parenthesis"))
	}

	if err := r.requireCheapPages(ctx, p, page); err != nil {
		return progress, err
	}
	if err := r.setSchemaAndTimeZone(ctx, p, page); err != nil {
		return progress, r.classifyPageReadError(ctx, p, page, err)
	}
	if page.After != "" && p.result == nil {
		// Writing the cursor's key as SQL literals needs the column types. They are unknown until
		// this plan has read a row, as after a restart, so fetch them first.
		if err := r.initRowDecoder(ctx, p); err != nil {
			return progress, r.classifyPageReadError(ctx, p, page, err)
		}
	}

	after, err := p.conditionAfterCursor(page.After, r.utcOffset)
	if err != nil {
		return progress, fmt.Errorf("reading rows of %s: %w", page.Table, fmt.Errorf("after %q: %w", page.After, err))
	}

	// If page.Where cannot use an index, select it as an extra boolean column instead of filtering
	// by it. Each query then reads at most page.Limit rows. As a WHERE clause, a condition that
	// matches few rows would make the server scan for minutes to fill one page.
	list := strings.Join(p.selectList, ", ")
	from := p.nameWithForceIndex
	if page.Indexed {
		if after != "" {
			after = "(" + after + ") AND "
		}
		from = p.nameForFilteredRead
		after = after + "(" + page.Where + "\n)"
	} else if page.Where != "" {
		// The line break ends a trailing comment in the condition.
		list += ", (" + page.Where + "\n) IS TRUE"
	}

	if err = r.fetchRows(ctx, p, p.pageSQL(from, list, page.Limit, after), b, &progress); err != nil {
		return progress, r.classifyPageReadError(ctx, p, page, err)
	}

	if progress.Read > 0 {
		progress.Last, err = p.encodeCursor(&r.buffer)
	}
	return progress, err
}

// fetchRows runs a SELECT, and adds its rows to the batch. If the SELECT has a backfill's filter as
// an extra boolean column, only the rows for which that column is true are added.
func (r *Reader) fetchRows(ctx context.Context, p *readPlan, sql string, b *source.Batch, progress *source.Progress) error {
	stmt, err := r.prepare(ctx, p, sql)
	if err != nil {
		return err
	}

	p.result.Ahead = r.utcOffset
	now := time.Now()
	defer func() { progress.Took = time.Since(now) }()

	return r.Session.ExecutePrepared(ctx, stmt, &r.packet, func(proxy []byte) error {
		if b.Size() >= source.MaxBatchBytes {
			progress.More = true
			return nil // discard the remaining rows; the next page asks for fewer
		}

		progress.Read++
		row, meets, err := p.result.DecodeRow(&r.buffer, proxy, stmt.ColumnNum())
		if err != nil || !meets {
			return err
		}

		b.Changes = append(b.Changes, source.Change{Table: p.table, Op: kafkasync.Refreshed, New: b.CopyRow(row), Committed: now})
		return nil
	})
}

// isTableAlteredError reports whether a statement has failed because the table was altered since
// the catalog was read.
func isTableAlteredError(err error) bool {
	return errors.Is(err, rows.ErrAltered) || server.HasErrorCode(err, mysql.ER_BAD_FIELD_ERROR, mysql.ER_NO_SUCH_TABLE, mysql.ER_KEY_DOES_NOT_EXITS, mysql.ER_TABLE_DEF_CHANGED)
}

// classifyPageReadError returns the error for a page that could not be read. It blames page.Where
// if the table can be read without that condition.
func (r *Reader) classifyPageReadError(ctx context.Context, p *readPlan, page source.Page, err error) error {
	serverErr, ok := errors.AsType[*mysql.MyError](err)
	if !ok {
		return fmt.Errorf("reading rows of %s: %w", page.Table, err)
	}

	if server.IsStatementTimeout(err) {
		return fmt.Errorf("reading rows of %s: %w (%w)", page.Table, serverErr, context.DeadlineExceeded)
	}

	if server.HasErrorCode(err, mysql.ER_LOCK_WAIT_TIMEOUT) {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: page.Table + " is locked, for example by an ALTER TABLE", Err: source.ErrLocked,
			Fix: "kafkasync retries the read automatically. If the lock persists, end the session that holds the lock (see SHOW PROCESSLIST)",
		}
	}

	denied := server.HasErrorCode(err, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_COLUMNACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR)
	if page.Where != "" && (denied || server.FaultOf(serverErr) == nil) {
		if _, err := r.prepare(ctx, p, p.emptyPageSQL()); err == nil {
			if denied {
				return r.subqueryDeniedFault(page, serverErr)
			}
			return invalidConditionFault(page.Where, serverErr)
		}
	}

	if denied {
		return faults.SQLFix(fmt.Sprintf("GRANT SELECT ON %s TO %s;", p.name, r.Session.Server.User), "").
			ToRetryableFault(fmt.Sprintf("user %s is not allowed to read the rows of %s", r.Session.Server.Login, page.Table)).
			WithKind(faultkind.TableDenied)
	}

	return server.Classify(serverErr, "reading rows of "+page.Table)
}

// PlanTables implements source.Reader.
func (r *Reader) PlanTables(ctx context.Context, tables []string) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	if r.Connect(ctx) == nil {
		r.planTables(ctx, tables)
	}
}

// planTables returns the plans of the tables that have one.
func (r *Reader) planTables(ctx context.Context, tables []string) map[string]*readPlan {
	// A cached plan would leave its prefetched results unused, and a later plan would get them.
	for _, table := range tables {
		delete(r.plans, table)
	}
	catalog.PrefetchLoad(ctx, r.Session, tables)

	plans := map[string]*readPlan{}
	for _, table := range tables {
		if p, err := r.cachedPlan(ctx, table); err == nil {
			plans[table] = p
		}
	}
	return plans
}

// FindReadableTables returns the tables whose first page the server accepts, in a few round trips
// for all of them. It ignores errors, because Next explains those better.
func (r *Reader) FindReadableTables(ctx context.Context, tables []string) map[string]bool {
	if r.Connect(ctx) != nil {
		return nil
	}

	pages := map[string][]string{}
	readable := map[string]bool{}
	for table, p := range r.planTables(ctx, tables) {
		if p.ifLarge == nil { // or only Next can tell
			pages[table] = []string{p.emptyPageSQL()}
		}
	}

	r.Session.Prefetch(ctx, tables, func(table string) []string { return pages[table] })
	for table, sql := range pages {
		_, err := r.Session.QueryStrings(ctx, "reading "+table, sql[0])
		readable[table] = err == nil
	}

	return readable
}
