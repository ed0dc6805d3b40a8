package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// reader reads the rows of tables for backfills, over a connection of its own, which it opens again after an error. Its
// values are the same as those that the decoders of the log give.
type reader struct {
	source  *Source
	session *session // nil: the next call connects
	plans   map[string]*plan
	packet  packetBuffer
	buffer  rows.Buffer
	local   bool          // the session is not in UTC: see enter
	ahead   time.Duration // by how much its TIMESTAMPs are ahead of UTC
}

// Read is described at source.Readable.
func (s *Source) Read(ctx context.Context) (source.Reader, error) {
	r := &reader{source: s, plans: map[string]*plan{}}
	if err := r.connect(ctx); err != nil {
		return nil, s.explain(err)
	}
	return r, nil
}

func (r *reader) connect(ctx context.Context) error {
	if r.session != nil {
		return nil
	}
	connect := r.source.connect
	if from := r.source.reads.Load(); from != nil { // another server of the URL may be an old primary that has come back
		connect = lookup{r.source, *from}.connect
	}
	c, err := connect(ctx)
	if err != nil {
		return err
	}
	for _, setting := range r.source.readSettings() {
		if _, err := ask(ctx, c.conn, "preparing to read rows", "SET "+setting); err != nil {
			c.close()
			return err
		}
	}
	r.session, r.local, r.ahead = c, false, 0
	return nil
}

// readSettings returns the settings that make a session read alike on every server. Text comes in the charset of its
// column, as in the log. A locked table is given up after a second, because others can be read meanwhile.
func (s *Source) readSettings() []string {
	own := "max_execution_time = 0, information_schema_stats_expiry = 0" // the number of rows could be a day old else
	if s.mariaDB() {
		own = "max_statement_time = 0"
	}
	return []string{
		"NAMES utf8mb4",
		"SESSION lock_wait_timeout = 1, character_set_results = NULL, sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00', autocommit = 1, " +
			"sql_big_selects = 1, sql_select_limit = DEFAULT, wait_timeout = 86400, " + own,
		"SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY",
	}
}

// Close is described at source.Reader.
func (r *reader) Close() error {
	r.disconnect()
	return nil
}

func (r *reader) disconnect() {
	if r.session != nil {
		r.session.close()
		r.session = nil
	}
}

// Next is described at source.Reader.
func (r *reader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	var progress source.Progress
	err := r.planned(ctx, page.Table, b, func(p *plan) (err error) {
		progress, err = r.page(ctx, p, page, b)
		return err
	})
	if err != nil {
		return source.Progress{}, err
	}
	return progress, nil
}

// Blank is described at source.Reader.
func (r *reader) Blank(ctx context.Context, table string, b *source.Batch) error {
	return r.planned(ctx, table, b, func(p *plan) error {
		if err := r.describe(ctx, p); err != nil {
			return err
		}
		row, err := p.result.Blank(&r.buffer)
		if err != nil {
			return fmt.Errorf("building a sample row of %s: %w", table, err)
		}
		b.Changes = append(b.Changes, source.Change{Table: p.table, Op: kafkasync.Refreshed, New: copyRow(b, row), Committed: time.Now()})
		return nil
	})
}

// describe binds a plan to the result that the server would send, and reads no row.
func (r *reader) describe(ctx context.Context, p *plan) error {
	stmt, err := r.prepare(ctx, p, p.query("SELECT "+strings.Join(p.list, ", "), 0, ""))
	if err != nil {
		return err
	}
	return stmt.Close()
}

// planned runs do with the plan of a table. The plan may be a moment old, and the table altered since: then do runs
// again, with a new plan. If it fails for good, the connection is closed, since the rest of an answer may be on its
// way.
func (r *reader) planned(ctx context.Context, table string, b *source.Batch, do func(*plan) error) error {
	b.Reset()
	err := r.connect(ctx)
	if err != nil {
		return r.source.explain(err)
	}
	used := r.plans[table] != nil
	p, err := r.plan(ctx, table)
	if err == nil {
		err = do(p)
	}
	if used && isAltered(err) {
		b.Reset()
		delete(r.plans, table)
		if p, err = r.plan(ctx, table); err == nil {
			err = do(p)
		}
	}
	if err != nil {
		b.Reset()
		delete(r.plans, table)
		r.disconnect()
	}
	return r.source.explain(err)
}

// page reads one page. If page.After is of another shape of the table, the page begins with the first row.
func (r *reader) page(ctx context.Context, p *plan, page source.Page, b *source.Batch) (source.Progress, error) {
	progress := source.Progress{Last: page.After, Shape: p.shape, Total: p.total}
	if !ddl.Balanced(page.Where) {
		return progress, conditionFault(page.Where, errors.New("the condition has an unmatched closing parenthesis"))
	}
	if err := r.enter(ctx, p, page); err != nil {
		return progress, r.refused(ctx, p, page, err)
	}
	if page.After != "" && p.result == nil { // another reader has read up to there: how the key is written depends on the result's types
		if err := r.describe(ctx, p); err != nil {
			return progress, r.refused(ctx, p, page, err)
		}
	}
	after, err := p.after(page.After, r.ahead)
	if err != nil {
		return progress, fmt.Errorf("reading rows of %s after %q: %w", page.Table, page.After, err)
	}
	// The condition is a column of the result, and not in WHERE: if few rows met it, the server would look for them for
	// minutes.
	list := strings.Join(p.list, ", ")
	if page.Indexed {
		if after != "" {
			after = "(" + after + ") AND "
		}
		if err = r.fetch(ctx, p, p.queryFrom(p.filtered, "SELECT "+list, page.Limit, after+"("+page.Where+"\n)"), b, &progress); err != nil {
			return progress, r.refused(ctx, p, page, err)
		}
		if progress.Read > 0 {
			progress.Last, err = p.last(&r.buffer)
		}
		return progress, err
	}
	if page.Where != "" {
		list += ", (" + page.Where + "\n) IS TRUE" // the condition may end with a comment, hence the line break
	}
	if err = r.fetch(ctx, p, p.query("SELECT "+list, page.Limit, after), b, &progress); err != nil {
		return progress, r.refused(ctx, p, page, err)
	}
	if progress.Read > 0 {
		progress.Last, err = p.last(&r.buffer)
	}
	return progress, err
}

// fetch runs a statement, and adds the rows that meet the condition to the batch.
func (r *reader) fetch(ctx context.Context, p *plan, sql string, b *source.Batch, progress *source.Progress) error {
	stmt, err := r.prepare(ctx, p, sql)
	if err != nil {
		return err
	}
	p.result.Ahead = r.ahead
	now := time.Now()
	defer func() { progress.Took = time.Since(now) }()
	return r.session.run(ctx, stmt, &r.packet, func(wire []byte) error {
		if b.Size() >= source.MaxBatchBytes {
			progress.More = true
			return nil // the rest is received and thrown away; the next page asks for fewer rows
		}
		progress.Read++
		row, meets, err := p.result.Row(&r.buffer, wire, stmt.ColumnNum())
		if err != nil || !meets {
			return err
		}
		b.Changes = append(b.Changes, source.Change{Table: p.table, Op: kafkasync.Refreshed, New: copyRow(b, row), Committed: now})
		return nil
	})
}

// isAltered reports whether a statement has failed because the table was altered since the catalog was read.
func isAltered(err error) bool {
	return errors.Is(err, rows.ErrAltered) || hasCode(err, mysql.ER_BAD_FIELD_ERROR, mysql.ER_NO_SUCH_TABLE, mysql.ER_KEY_DOES_NOT_EXITS, mysql.ER_TABLE_DEF_CHANGED)
}

// hasCode reports whether a server has answered with one of the error codes.
func hasCode(err error, codes ...uint16) bool {
	var answer *mysql.MyError
	return errors.As(err, &answer) && slices.Contains(codes, answer.Code)
}

// refused returns the error for a page that could not be read. If the table can be read without page.Where, that is at
// fault.
func (r *reader) refused(ctx context.Context, p *plan, page source.Page, err error) error {
	var answer *mysql.MyError
	if !errors.As(err, &answer) {
		return fmt.Errorf("reading rows of %s: %w", page.Table, err)
	}
	if hasCode(err, mysql.ER_LOCK_WAIT_TIMEOUT) {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: page.Table + " is locked, for example by an ALTER TABLE", Err: source.ErrLocked,
			Fix: "kafkasync retries the read automatically. If the lock persists, end the session that holds the lock (see SHOW PROCESSLIST)",
		}
	}
	denied := hasCode(err, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_COLUMNACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR)
	if page.Where != "" && (denied || answerFault(answer) == nil) {
		if _, err := r.prepare(ctx, p, p.query("SELECT "+strings.Join(p.list, ", "), 0, "")); err == nil {
			if denied {
				return r.subqueryFault(page, answer)
			}
			return conditionFault(page.Where, answer)
		}
	}
	if denied {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("user %s is not allowed to read the rows of %s", r.source.to.user, page.Table),
			Fix: fmt.Sprintf("GRANT SELECT ON %s TO %s;", p.name, r.session.server.user),
		}
	}
	return classify(answer, "reading rows of "+page.Table)
}

// unseenFault returns the fault for a table that is not in the catalog, or that our user may not see.
func (r *reader) unseenFault(table string) error {
	schema, name := source.SplitName(table)
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("there is no table %s, or user %s has no privileges on it", table, r.source.to.user),
		Fix: grantTable(schema, name, r.session.server.user) + " -- if the table exists",
	}
}

// ruleFault returns the fault for a table to which its rule cannot be applied.
func ruleFault(table string, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: "the rows of " + table + " cannot be read", Err: err, Fix: "correct the rule for " + table}
	if known := (*kafkasync.Fault)(nil); errors.As(err, &known) && known.Fix != "" {
		fault.What, fault.Err, fault.Fix = fault.What+": "+known.What, known.Err, known.Fix
	}
	return fault
}

// noOrderFault returns the fault for a table without an index by which its rows can be read in order. key is nil if no index can hold it.
func noOrderFault(table, name string, columns, key []string) error {
	numbers := "ADD COLUMN " + quoteName(newColumn(columns)) + " BIGINT UNSIGNED NOT NULL AUTO_INCREMENT UNIQUE"
	fix := fmt.Sprintf("ALTER TABLE %s %s; -- rewrites the table", name, numbers)
	if len(key) > 0 {
		fix = fmt.Sprintf("ALTER TABLE %s ADD UNIQUE INDEX (%s); -- if these columns are NOT NULL and unique together; "+
			"otherwise %s, which rewrites the table",
			name, strings.Join(quoted(key), ", "), numbers)
	}
	return faults.Wait(fmt.Sprintf("the rows of %s cannot be read in key order: the table has no primary key or unique index on NOT NULL "+
		"columns (prefix indexes do not count)", table), fix)
}

func quoted(names []string) []string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = quoteName(name)
	}
	return all
}
