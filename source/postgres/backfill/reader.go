// Package backfill reads the existing rows of Postgres tables, page by page and in key order. It
// holds no snapshot: each page is one short query that continues after the last key.
//
// reader.go runs the queries that page.go builds. plan.go chooses their columns and order from what
// inspect.go finds, and rows.go the relations that they read. recent.go finds only the recently
// written rows, and partitions.go only those of some partitions.
package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// pageTimeout bounds the query for one page.
	pageTimeout = time.Minute
	// pageLockTimeout is how long a page query waits for a locked table; other tables can be read
	// meanwhile. It is far below the default deadlock_timeout of 1s, so that in a deadlock with a
	// TRUNCATE or a migration, our query fails instead of the application's.
	pageLockTimeout = 200 * time.Millisecond
)

// Reader reads tables in key order. It implements source.Reader.
type Reader struct {
	selector source.Selector
	conn     *pgx.Conn
	settings *pgx.ConnConfig      // of conn
	plans    map[string]*pagePlan // by table
	recent   *recentPlan          // for the table that NextRecent read last
}

// Open opens a read-only connection, which returns the columns that selector wants.
func Open(ctx context.Context, settings *pgx.ConnConfig, selector source.Selector) (*Reader, error) {
	settings = settings.Copy()

	// Fail rather than omit rows that row-level security hides.
	settings.RuntimeParams["row_security"] = "off"
	// Values of changed rows are inserted into user-written WHERE conditions as string literals,
	// whose quoting assumes this setting.
	settings.RuntimeParams["standard_conforming_strings"] = "on"
	settings.RuntimeParams["lock_timeout"] = strconv.FormatInt(pageLockTimeout.Milliseconds(), 10)

	conn, err := server.Connect(ctx, settings)
	if err != nil {
		return nil, err
	}

	// Put the schemas of extensions on the search path, so that their operators are found.
	// Otherwise a citext key would be sorted case-insensitively by ORDER BY, but compared
	// case-sensitively in "WHERE key > last key of the previous page", and rows would be skipped.
	const findOperators = `SELECT set_config('search_path', concat_ws(', ', nullif(current_setting('search_path'), ''), string_agg(DISTINCT quote_ident(n.nspname), ', ')), false)
		FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
		WHERE n.nspname <> ALL (current_schemas(true)) AND has_schema_privilege(n.oid, 'USAGE') HAVING count(*) > 0`

	// The user's SQL may call functions. As a startup parameter, read-only mode would make
	// target_session_attrs=read-write reject every server.
	if _, err := conn.Exec(ctx, "SET default_transaction_read_only = on; "+findOperators); err != nil {
		server.Close(ctx, conn)
		return nil, server.Classify(err, "preparing to read rows")
	}

	return &Reader{selector: selector, settings: settings, conn: conn, plans: map[string]*pagePlan{}}, nil
}

// Conn returns the reader's connection, for other read-only queries.
func (r *Reader) Conn() *pgx.Conn { return r.conn }

// Close ends the connection.
func (r *Reader) Close() error {
	server.Close(context.Background(), r.conn) //nolint:forbidigo // Close is given no context, and server.Close has a limit
	return nil
}

// AwaitOpenTransactions implements source.Reader. It allocates a new transaction ID, and waits
// until no transaction with a lower ID is open. Every transaction that has already written
// something has a lower ID.
func (r *Reader) AwaitOpenTransactions(ctx context.Context) error {
	const step, maxPause = 10 * time.Millisecond, time.Second

	// The wait has no timeout, so each query needs one in case the connection is silent.
	first, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()

	oldest, own, err := server.QueryOldestAndNewXID(first, r.conn)
	for pause := step; err == nil && oldest <= own; pause = min(2*pause, maxPause) {
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}

		poll, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
		oldest, err = server.OldestOpenXID(poll, r.conn)
		cancel()
	}
	return err
}

// Next implements source.Reader.
func (r *Reader) Next(ctx context.Context, page source.Page, b *source.Batch) (progress source.Progress, err error) {
	err = r.whileServerIsBusy(ctx, func(ctx context.Context) (err error) {
		progress, err = r.readPageOrReplan(ctx, page, b)
		return err
	})
	return progress, err
}

// whileServerIsBusy runs read, and cancels it if the server is no longer working on the query.
func (r *Reader) whileServerIsBusy(ctx context.Context, read func(context.Context) error) error {
	pid := server.BackendPID(r.conn.PgConn())
	busy := func(ctx context.Context) (bool, error) {
		return server.IsBackendBusy(ctx, r.settings, pid, "state <> 'idle'")
	}
	return redial.WhileBusy(ctx, busy, read)
}

func (r *Reader) readPageOrReplan(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	plan := r.plans[page.Table]
	progress, err := r.readPage(ctx, page, b)

	var refused *pgconn.PgError
	if plan != nil && plan == r.plans[page.Table] && errors.As(err, &refused) && strings.HasPrefix(refused.Code, server.SyntaxOrAccessErrorClass) {
		delete(r.plans, page.Table) // the table may have been altered since the plan was made
		return r.readPage(ctx, page, b)
	}
	return progress, err
}

func (r *Reader) readPage(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	b.Reset()
	plan, err := r.getOrBuildPlan(ctx, page.Table)
	if err != nil {
		return source.Progress{}, err
	}

	progress := source.Progress{Last: page.After, Shape: plan.shape, Total: plan.total}
	if page.Children { // a different set of rows than the table's own
		progress.Shape = plan.shape + ".children"
		progress.Total = -1
	}

	if plan.unreadable != nil && page.After != "" {
		// Report the missing privilege without running the page's query, which might succeed and
		// skip rows: if the role cannot use the operators of the key's type, the server compares
		// the keys as text.
		delete(r.plans, page.Table)
		return progress, plan.unreadable
	}

	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()

	rows, err := r.rowsToPage(ctx, plan, page)
	if err != nil {
		return progress, err
	}
	if !page.Partitions.IsZero() {
		return r.readPartitionPage(ctx, plan, rows, page, b)
	}

	sql, args, err := plan.pageSQL(rows, page)
	if err != nil {
		return progress, err
	}

	last, err := plan.fetchRows(ctx, r.conn, sql, args, b, &progress)
	if err != nil {
		return progress, plan.classifyReadError(err, page, r.conn.Config().User)
	}

	if last != nil {
		progress.Last, err = plan.encodeCursor(last)
	}
	return progress, err
}

// BuildRowWithZeroKey implements source.Reader.
func (r *Reader) BuildRowWithZeroKey(ctx context.Context, table string, b *source.Batch) error {
	b.Reset()
	plan, err := r.getOrBuildPlan(ctx, table)
	if err != nil {
		return err
	}

	sql, err := plan.dummyRowSQL(ctx, r.conn, r.selector.Key(table, plan.table.PrimaryKey))
	if err != nil {
		return err
	}

	_, err = plan.fetchRows(ctx, r.conn, sql, nil, b, &source.Progress{})
	return server.Classify(err, "building a sample row of "+table)
}

// fetchRows runs a query, and appends the rows that match the condition to b. It returns the cursor
// columns of the last row read, whether or not that row matched.
func (p *pagePlan) fetchRows(ctx context.Context, conn *pgx.Conn, sql string, args [][]byte, b *source.Batch, progress *source.Progress) (last [][]byte, err error) {
	read := time.Now()
	rows := conn.PgConn().ExecParams(ctx, sql, args, nil, nil, nil)
	defer func() {
		_, closed := rows.Close()
		err = cmp.Or(err, closed)
		progress.Took = time.Since(read)
	}()

	var decoders []pgoutput.ValueDecoder
	for rows.NextRow() {
		if b.Size() >= source.MaxBatchBytes {
			progress.More = true
			break // the remaining rows are discarded; the next page asks for fewer
		}

		if decoders == nil {
			decoders = TextDecodersFor(rows.FieldDescriptions()[1 : 1+len(p.wanted)])
		}

		values := rows.Values()
		progress.Read++
		if last == nil {
			last = make([][]byte, len(values)-1-len(p.wanted))
		}
		for i := range last { // copied, because the next row overwrites values
			last[i] = append(last[i][:0], values[1+len(p.wanted)+i]...)
		}

		if string(values[0]) != "t" {
			continue
		}

		row := b.AllocRow(len(p.wanted))
		for i, decode := range decoders {
			if values[1+i] == nil {
				row[i].Kind = source.Null
				continue
			}
			if row[i], err = decode(b, values[1+i]); err != nil {
				return nil, fmt.Errorf("column %s: %w", p.wanted[i], err)
			}
		}

		b.Changes = append(b.Changes, source.Change{Table: p.table, Op: kafkasync.Refreshed, New: row, Committed: read})
	}
	return last, nil
}

// TextDecodersFor returns text format decoders. The server reports a domain column as its base
// type.
func TextDecodersFor(fields []pgconn.FieldDescription) []pgoutput.ValueDecoder {
	return slicesx.Map(fields, func(f pgconn.FieldDescription) pgoutput.ValueDecoder { return pgoutput.TextDecoder(f.DataTypeOID) })
}

// classifyReadError converts an error from reading the table to a Fault with a fix, if the server
// rejected the query.
func (p *pagePlan) classifyReadError(err error, page source.Page, role string) error {
	var refused *pgconn.PgError
	if !errors.As(err, &refused) {
		return server.Classify(err, "reading the rows of "+page.Table)
	}

	const notPermitted, locked, dataException = "42501", "55P03", "22"
	switch {
	case server.IsLockTableFull(refused):
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("the server's lock table is too small to read %s, "+
				"which takes one lock for each partition and each index", page.Table),
			Err: source.ErrExhausted, Fix: server.FixLocks,
		}
	case refused.Code == locked:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("%s is locked by a maintenance operation or schema change", page.Table), Err: source.ErrLocked,
			Fix: "the read is retried automatically; if the lock persists, end the session that holds the lock (see pg_stat_activity)",
		}
	case refused.Code == notPermitted:
		return p.permissionDeniedFault(refused, page, role)
	// An encoding error is blamed on a row only if page.Where is ASCII. Otherwise the server may
	// have failed to convert the text of page.Where to the database's encoding.
	case server.WhyServerCannotSendRow(refused) != "" && isASCII(page.Where):
		after := "in key order"
		if page.After != "" {
			after = "after key " + page.After
		}
		return &kafkasync.Fault{
			Class: kafkasync.Wait, Fix: "correct the offending value in the database, or remove its column from the table rule's payload",
			What: fmt.Sprintf("a row of %s %s", page.Table, server.WhyServerCannotSendRow(refused)),
			Err:  fmt.Errorf("the row is among the first %d rows %s: %w", page.Limit, after, refused),
		}
	case page.Where != "" && (strings.HasPrefix(refused.Code, server.SyntaxOrAccessErrorClass) || strings.HasPrefix(refused.Code, dataException)):
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: "the WHERE condition is not valid for " + page.Table,
			Fix: "write the condition as a valid SQL WHERE clause, without the word WHERE", Err: fmt.Errorf("(%s): %w", page.Where, refused),
		}
	}
	return server.Classify(err, "reading the rows of "+page.Table)
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}
