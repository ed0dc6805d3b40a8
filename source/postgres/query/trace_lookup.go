package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/backfill"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// NewFinder returns a Finder, which looks up the documents that a changed row affects.
func (db *Database) NewFinder(checkpoint func() source.Position) source.Finder {
	loader := db.NewLoader(checkpoint)
	loader.FollowStream(db.Dialer.StreamServerID)
	return trace.Finder[*documentConn]{Loader: loader}
}

// changedRowsSQL returns a SELECT of the changed rows. They are passed as one text[] per column,
// with at most maxRows elements. arraySQL returns the SQL expression for each of these arrays.
func changedRowsSQL(l *source.Lookup, arraySQL func(input int) string, maxRows int) string {
	var arrays, names, typed []string
	for i, typeName := range l.Types {
		name := "c" + strconv.Itoa(i+1)
		arrays = append(arrays, arraySQL(i))
		names = append(names, name)
		typed = append(typed, name+"::"+typeName+" AS "+name)
	}

	// LIMIT keeps the planner from inlining this subquery, so each value is cast only once. It also
	// gives the planner the real number of changed rows. The planner would otherwise assume 10, and
	// might scan a table although an index is best for a single row.
	return fmt.Sprintf("SELECT %s FROM unnest(%s) u (%s) LIMIT %d",
		strings.Join(typed, ", "), strings.Join(arrays, ", "), strings.Join(names, ", "), maxRows)
}

// lookupSettingsSQL sets the timeout of the next statement, and makes the planner count only rows.
// It then prefers a plain index scan, even for a third of a table. A bitmap scan would read all
// index entries before the first row, and whole pages beyond work_mem.
const lookupSettingsSQL = `SELECT set_config('statement_timeout', $1, true),
	set_config('seq_page_cost', '0', true), set_config('random_page_cost', '0', true)`

// affectedKeysSQL returns the SQL and the parameters of a statement.
func affectedKeysSQL(s *trace.Statement) (sql string, params [][]byte) {
	for i := range s.Lookup.Types {
		params = append(params, encodeTextArray(s.Rows, i))
	}

	rows := changedRowsSQL(s.Lookup, func(i int) string { return fmt.Sprintf("$%d::text[]", i+1) }, len(s.Rows))
	sql = trace.ChangedRowsCTE(s.Lookup, rows) + s.Lookup.FastestSQL()
	if s.Limit == trace.NoLimit {
		return sql, params
	}

	// If the planner saw the limit, it might scan a table in the hope of reaching it early.
	return "WITH k AS MATERIALIZED (" + sql + ") SELECT * FROM k" + s.LimitSQL(), params
}

// ReadAffectedKeys implements trace.Conn.
func (c *documentConn) ReadAffectedKeys(ctx context.Context, s trace.Statement, each func([]source.Value)) error {
	sql, params := affectedKeysSQL(&s)
	timeout := strconv.AppendInt(nil, cmp.Or(s.Timeout, documents.Timeout).Milliseconds(), 10)

	results, err := execGuarded(ctx, c.conn, s.Guard, func(b *pgconn.Batch) {
		b.ExecParams(lookupSettingsSQL, [][]byte{timeout}, nil, nil, nil)
		b.ExecParams(sql, params, nil, nil, nil)
	})
	if err == nil {
		if results.NextResult() && results.ResultReader().Read().Err == nil && results.NextResult() {
			err = c.decodeKeys(results.ResultReader(), each)
		}
		err = cmp.Or(results.Close(), err)
	}

	if err = classifyLookupError(err); errors.Is(err, source.ErrLookupFailed) || errors.Is(err, source.ErrLocked) {
		return err
	}
	return server.Classify(err, "looking up documents of "+s.Table)
}

func (c *documentConn) decodeKeys(rows *pgconn.ResultReader, each func([]source.Value)) (err error) {
	decoders := backfill.TextDecodersFor(rows.FieldDescriptions())
	key := make([]source.Value, len(decoders))

	for rows.NextRow() {
		c.row.Reset()
		for i, text := range rows.Values() {
			if text == nil {
				key[i] = source.Value{Kind: source.Null}
			} else if key[i], err = decoders[i](&c.row, text); err != nil {
				return &trace.LookupError{Err: err}
			}
		}
		each(key)
	}
	return nil
}

// WalkAffectedKeys implements trace.Conn.
func (c *documentConn) WalkAffectedKeys(ctx context.Context, w source.Walk, b *source.Batch) (source.Progress, error) {
	array := func(i int) string { return server.QuoteText(string(encodeTextArray(w.Rows, i))) + "::text[]" }
	page, err := trace.WalkPage(sqltree.Syntax{}, w, changedRowsSQL(w.Lookup, array, len(w.Rows)))
	if err != nil {
		return source.Progress{}, err
	}

	progress, err := c.Next(ctx, page, b)
	return progress, classifyLookupError(err)
}

// classifyLookupError returns a *trace.LookupError if the lookup itself is at fault, rather than
// the connection, a lock or the server's state.
func classifyLookupError(err error) error {
	const canceled = "57014"

	switch refused, ok := errors.AsType[*pgconn.PgError](err); {
	case !ok, refused.SeverityUnlocalized != "ERROR", strings.HasPrefix(refused.Code, "40"):
		return err
	case refused.Code == lockNotAvailable:
		return fmt.Errorf("%w: %w", source.ErrLocked, err)
	default:
		return &trace.LookupError{Slow: refused.Code == canceled, Err: serverMessage{refused}}
	}
}
