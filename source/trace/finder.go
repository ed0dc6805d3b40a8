package trace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

const (
	// maxBatchRows and maxBatchBytes limit the changed rows that one statement gets.
	maxBatchRows, maxBatchBytes = 2000, 1 << 20
	// minKeysOfLarge is how many keys a statement must have sent before its timeout to count as
	// large. With fewer, it is just slow.
	minKeysOfLarge = 100
	// lockCheckInterval is the time between two checks for a session that waits for List.
	lockCheckInterval = 500 * time.Millisecond
	// NoLimit is the Statement.Limit for all keys.
	NoLimit = -1
)

// Statement is a request for the keys of the documents that some changed rows affect.
type Statement struct {
	Table   string
	Lookup  *source.Lookup
	Rows    [][]source.Value
	Limit   int             // of the result's rows
	Timeout time.Duration   // 0 for documents.Timeout
	Guard   []source.Commit // see source.Guard
}

// LimitSQL returns the statement's LIMIT clause, or "".
func (s *Statement) LimitSQL() string {
	if s.Limit == NoLimit {
		return ""
	}
	return " LIMIT " + strconv.Itoa(s.Limit)
}

// Conn is a connection that runs lookups. If the server rejects a statement or cancels it after a
// timeout, the error is a *LookupError.
type Conn interface {
	documents.Conn
	// ReadAffectedKeys calls each with the keys as they arrive. It neither sorts them nor removes
	// repeats, because the server would have to read all rows before it sent the first. A key is
	// valid only during the call. The connection remains usable after a *LookupError.
	ReadAffectedKeys(ctx context.Context, s Statement, each func(key []source.Value)) error
	// WalkAffectedKeys is source.Reader.Next for the keys that a lookup finds: see WalkPage.
	WalkAffectedKeys(ctx context.Context, w source.Walk, b *source.Batch) (source.Progress, error)
}

// LookupError is a server error that was caused by the lookup or by one of its input rows.
type LookupError struct {
	Slow bool
	Err  error
}

func (e *LookupError) Error() string { return fmt.Sprintf("%v: %v", source.ErrLookupFailed, e.Err) }

// Unwrap returns source.ErrLookupFailed and the cause.
func (e *LookupError) Unwrap() []error { return []error{source.ErrLookupFailed, e.Err} }

// SessionConn is the connection of a source.TraceSession.
type SessionConn interface {
	Conn

	// CatalogVersion is that of source.TraceSession.
	CatalogVersion(ctx context.Context) (string, error)
}

// session implements source.TraceSession.
type session[C SessionConn] struct {
	*documents.Loader[C]

	analyze func(context.Context, C, source.Query) (*source.Trace, error)
}

// NewSession returns a session that calls analyze with a connection to any primary.
func NewSession[C SessionConn](
	newLoader func(checkpoint func() source.Position) *documents.Loader[C],
	analyze func(context.Context, C, source.Query) (*source.Trace, error),
) source.TraceSession {
	return session[C]{newLoader(documents.NoCheckpoint), analyze}
}

func (s session[C]) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	return documents.Ask(ctx, s.Loader, func(ctx context.Context, c C) (*source.Trace, error) {
		return s.analyze(ctx, c, q)
	})
}

func (s session[C]) CatalogVersion(ctx context.Context) (string, error) {
	return documents.Ask(ctx, s.Loader, func(ctx context.Context, c C) (string, error) { return c.CatalogVersion(ctx) })
}

// Finder implements source.Finder: it finds the documents that changed rows affect, using the
// database connections of a document loader.
type Finder[C Conn] struct {
	*documents.Loader[C]

	guard []source.Commit
}

// Guarded implements source.Guard.
func (f Finder[C]) Guarded(commits []source.Commit) (source.Finder, bool) {
	return Finder[C]{f.Loader, commits}, f.Guards()
}

// Find implements source.Finder.
func (f Finder[C]) Find(ctx context.Context, table string, l *source.Lookup, rows [][]source.Value, found func([][]source.Value) error) error {
	if err := requireInputs(l, rows); err != nil {
		return err
	}

	rows = distinctRows(rows)
	for maxRows := maxBatchRows; len(rows) > 0; {
		n := countRowsInNextBatch(rows, maxRows)
		s := Statement{Table: table, Lookup: l, Rows: rows[:n], Limit: source.MaxFoundKeys + 1, Guard: f.guard}
		switch err := f.findBatch(ctx, s, found); {
		case err == nil:
			rows = rows[n:]
		case isSlow(err) && n > 1 && maxRows == maxBatchRows:
			// Shrink the batch only once. If such small batches also time out, a pass is cheaper.
			maxRows = max(1, n/16)
		default:
			return err
		}
	}

	return nil
}

// findBatch passes the distinct keys of one statement to found. It holds no connection meanwhile.
func (f Finder[C]) findBatch(ctx context.Context, s Statement, found func([][]source.Value) error) error {
	var keys [][]source.Value
	err := f.withConn(ctx, func(ctx context.Context, c C) error {
		var values source.Batch
		keys = nil
		return c.ReadAffectedKeys(ctx, s, func(key []source.Value) { keys = append(keys, values.CopyRow(key)) })
	})

	switch {
	case len(keys) > source.MaxFoundKeys, isSlow(err) && len(keys) >= minKeysOfLarge:
		return source.ErrLookupLarge
	case err != nil || len(keys) == 0:
		return err
	}
	return found(distinctRows(keys))
}

// withConn is WithConn without the retry on a new connection after a *LookupError.
func (f Finder[C]) withConn(ctx context.Context, do func(context.Context, C) error) error {
	var failure *LookupError
	err := f.WithConn(ctx, func(ctx context.Context, c C) error {
		if err := do(ctx, c); !errors.As(err, &failure) {
			return err
		}
		return nil
	})

	if failure != nil {
		return failure
	}
	return err
}

func isSlow(err error) bool {
	failure, ok := errors.AsType[*LookupError](err)
	return ok && failure.Slow
}

// countRowsInNextBatch returns how many of the leading rows fit into one statement.
func countRowsInNextBatch(rows [][]source.Value, maxRows int) int {
	size := 0
	for n, row := range rows {
		if n == maxRows || size > maxBatchBytes {
			return n
		}
		for _, v := range row {
			size += len(v.Bytes)
		}
	}
	return len(rows)
}

func requireInputs(l *source.Lookup, rows [][]source.Value) error {
	for _, row := range rows {
		if len(row) != len(l.Inputs) || slices.ContainsFunc(row, func(v source.Value) bool { return v.Kind == source.Absent }) {
			return fmt.Errorf("%w: a changed row lacks a column that is needed to look up its documents", source.ErrLookupFailed)
		}
	}
	return nil
}

func distinctRows(rows [][]source.Value) (distinct [][]source.Value) {
	seen := make(map[string]bool, len(rows))
	var text []byte
	for _, row := range rows {
		text = text[:0]
		for _, v := range row {
			text = append(text, byte(v.Kind))
			text = strconv.AppendInt(text, int64(len(v.Bytes)), 10)
			text = append(text, ':')
			text = append(text, v.Bytes...)
		}

		if !seen[string(text)] {
			seen[string(text)] = true
			distinct = append(distinct, row)
		}
	}

	return distinct
}

// List implements source.Finder.
//
// It takes one statement, because no other way reads each row once. A Postgres index on a foreign
// key returns the rows of a value in their physical order, and cannot resume among them. Each page
// of a sorted result would therefore read all of those rows again, or walk the whole table.
func (f Finder[C]) List(ctx context.Context, table string, l *source.Lookup, rows [][]source.Value, timeout time.Duration, add func([]source.Value) error) error {
	if err := requireInputs(l, rows); err != nil {
		return err
	}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	listing, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	watcher.Go(func() { stop(f.awaitLockRequest(listing, table, l)) })

	var refused error
	s := Statement{Table: table, Lookup: l, Rows: rows, Limit: NoLimit, Timeout: timeout}
	err := f.withConn(documents.WithExtraTime(listing, timeout), func(ctx context.Context, c C) error {
		return c.ReadAffectedKeys(ctx, s, func(key []source.Value) {
			if refused != nil {
				return
			}
			if refused = add(key); refused != nil {
				stop(refused)
			}
		})
	})

	switch {
	case refused != nil: // the statement may have ended before it was stopped
		return refused
	case isSlow(err):
		return source.ErrLookupLarge
	}
	return err
}

// awaitLockRequest returns an error once a session waits to lock one of a lookup's tables, or ctx
// ends. If ALTER TABLE waits for List, then all of the application's statements wait behind it. So
// does the lookup without any rows, which therefore reveals the request without any privilege.
func (f Finder[C]) awaitLockRequest(ctx context.Context, table string, l *source.Lookup) error {
	for {
		select {
		case <-time.After(lockCheckInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		err := f.withConn(ctx, func(ctx context.Context, c C) error {
			return c.ReadAffectedKeys(ctx, Statement{Table: table, Lookup: l, Limit: 0}, func([]source.Value) {})
		})
		if errors.Is(err, source.ErrLocked) {
			return err
		}
	}
}

// Walk implements source.Finder. Its cursor is the page's shape, a space, and its last key.
func (f Finder[C]) Walk(ctx context.Context, w source.Walk) (keys [][]source.Value, next string, err error) {
	if err := requireInputs(w.Lookup, w.Rows); err != nil {
		return nil, "", err
	}

	var shape string
	shape, w.After, _ = strings.Cut(w.After, " ")

	var b source.Batch
	var progress source.Progress
	err = f.WithConn(ctx, func(ctx context.Context, c C) (err error) {
		progress, err = c.WalkAffectedKeys(ctx, w, &b)
		return err
	})

	switch {
	case shape != "" && progress.Shape != "" && progress.Shape != shape:
		return nil, "", fmt.Errorf("%w: the key of %s has changed", source.ErrLookupFailed, w.Table)
	case isSlow(err) && w.Limit > 1:
		return nil, "", source.ErrLookupLarge
	case err != nil:
		return nil, "", err
	case progress.More || progress.Read >= w.Limit:
		next = progress.Shape + " " + progress.Last
	}

	for _, row := range b.Changes {
		keys = append(keys, row.New)
	}
	return keys, next, nil
}

// WalkPage returns the page that reads the keys of w. changedRowsSQL is a SELECT of w.Rows.
//
// The condition runs the lookup for the key of one row, so the server follows the joins in the same
// direction as when it loads a document. Each branch of a UNION has a subquery of its own, because
// MySQL would otherwise compute the whole UNION. So may any server for EXISTS.
func WalkPage(syntax sqltree.Syntax, w source.Walk, changedRowsSQL string) (source.Page, error) {
	branches, err := SplitUnion(w.Lookup.FastestSQL(), syntax)
	if err != nil {
		return source.Page{}, &LookupError{Err: err}
	}

	_, name := source.SplitName(w.Table) // the page may read a subquery of that name
	var sameKey []string
	for i, column := range w.Key {
		own := syntax.Quote(name) + "." + syntax.Quote(column)
		sameKey = append(sameKey, "kafkasync_keys."+numberedName("k", i)+" = "+own)
	}

	for i, sql := range branches {
		branches[i] = fmt.Sprintf("(%sSELECT 1 FROM (%s) kafkasync_keys WHERE %s LIMIT 1) IS NOT NULL",
			ChangedRowsCTE(w.Lookup, changedRowsSQL), sql, strings.Join(sameKey, " AND "))
	}

	return source.Page{
		Table:    w.Table,
		Where:    strings.Join(branches, " OR "),
		Children: w.Children,
		After:    w.After,
		Limit:    w.Limit,
	}, nil
}

// SplitUnion returns the SELECTs that UNION ALL combines in the SQL of a lookup.
func SplitUnion(sql string, syntax sqltree.Syntax) (branches []string, _ error) {
	tokens, err := sqltree.Lex(sql, syntax)
	if err != nil {
		return nil, err
	}

	from := 0
	for i := 1; i < len(tokens); i++ {
		if tokens[i-1].Is("union") && tokens[i].Is("all") {
			branches = append(branches, sql[from:tokens[i-1].At])
			from = tokens[i].At + len(tokens[i].Text)
		}
	}
	return append(branches, sql[from:]), nil
}
