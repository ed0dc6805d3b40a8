package trace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

const (
	// maxBatchRows and maxBatchBytes limit the changed rows that one statement gets.
	maxBatchRows, maxBatchBytes = 2000, 1 << 20
	// PageKeys is the maximum number of keys that one statement returns.
	PageKeys = 20000
)

// Page is a request for the keys of the documents that some changed rows affect. The keys are
// fetched one page at a time.
type Page struct {
	Table  string
	Lookup *source.Lookup
	Rows   [][]source.Value
	After  string          // the cursor of the last key of the previous page; "" for the first
	Guard  []source.Commit // see source.Guard
}

// Conn is a connection that runs lookups.
type Conn interface {
	documents.Conn
	// FindAffectedDocumentKeys returns up to PageKeys distinct keys in cursor order, and the cursor
	// of the last key. If the server rejects the statement or cancels it after a timeout, it
	// returns a *LookupError, and the connection remains usable.
	FindAffectedDocumentKeys(ctx context.Context, page Page) (keys [][]source.Value, last string, err error)
}

// LookupError is a server error that was caused by the lookup or by one of its input rows.
type LookupError struct {
	Slow bool
	Err  error
}

func (f *LookupError) Error() string { return fmt.Sprintf("%v: %v", source.ErrLookupFailed, f.Err) }

// Unwrap returns source.ErrLookupFailed and the cause.
func (f *LookupError) Unwrap() []error { return []error{source.ErrLookupFailed, f.Err} }

// session implements source.TraceSession.
type session[C Conn] struct {
	*documents.Loader[C]

	analyze func(context.Context, C, source.Query) (*source.Trace, error)
}

// NewSession returns a session that calls analyze with a connection to any primary.
func NewSession[C Conn](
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
	rows, err := distinctRows(rows, len(l.Inputs))
	if err != nil {
		return fmt.Errorf("%w: %w", source.ErrLookupFailed, err)
	}

	for maxRows := maxBatchRows; len(rows) > 0; {
		n := countRowsInNextBatch(rows, maxRows)
		var failure *LookupError
		switch err := f.findAllPages(ctx, Page{Table: table, Lookup: l, Rows: rows[:n], Guard: f.guard}, found); {
		case err == nil:
			rows = rows[n:]
		case errors.As(err, &failure) && failure.Slow && n > 1 && maxRows == maxBatchRows:
			// Shrink the batch only once. If such small batches also time out, comparing all
			// documents with the database (a reconciliation pass) is cheaper.
			maxRows = max(1, n/16)
		default:
			return err
		}
	}

	return nil
}

// findAllPages finds the documents that are affected by one batch of changed rows, and passes their
// keys to found, page by page. It holds no connection while found runs.
func (f Finder[C]) findAllPages(ctx context.Context, page Page, found func([][]source.Value) error) error {
	for {
		var keys [][]source.Value
		var last string
		var failure *LookupError
		err := f.WithConn(ctx, func(ctx context.Context, c C) (err error) {
			if keys, last, err = c.FindAffectedDocumentKeys(ctx, page); errors.As(err, &failure) {
				return nil // on an error, the loader would retry on a new connection
			}
			return err
		})

		if failure != nil {
			return failure
		}
		if err == nil && len(keys) > 0 {
			err = found(keys)
		}
		if err != nil || len(keys) < PageKeys {
			return err
		}
		page.After = last
	}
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

func distinctRows(rows [][]source.Value, width int) ([][]source.Value, error) {
	seen := make(map[string]bool, len(rows))
	var distinct [][]source.Value
	var text []byte
	for _, row := range rows {
		if len(row) != width || slices.ContainsFunc(row, func(v source.Value) bool { return v.Kind == source.Absent }) {
			return nil, errors.New("a changed row lacks a column that is needed to look up its documents")
		}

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

	return distinct, nil
}
