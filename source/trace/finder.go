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
	// portionRows and portionBytes bound the changed rows of one statement.
	portionRows, portionBytes = 2000, 1 << 20
	// PageKeys is how many keys one statement returns at most.
	PageKeys = 20000
)

// Page is a statement of a lookup.
type Page struct {
	Table  string
	Lookup *source.Lookup
	Rows   [][]source.Value
	After  string // the cursor of the last key of the previous page; "" for the first
}

// Conn is a connection that runs lookups.
type Conn interface {
	documents.Conn
	// Find returns up to PageKeys distinct keys in the order of their cursors, and the last cursor. If the server refuses the statement or
	// ends it after its timeout, Find returns a *LookupError, and the connection is still usable.
	Find(ctx context.Context, page Page) (keys [][]source.Value, last string, err error)
}

// LookupError is an error of the server that the lookup or one of its rows has caused.
type LookupError struct {
	Slow bool
	Err  error
}

func (f *LookupError) Error() string { return fmt.Sprintf("%v: %v", source.ErrLookupFailed, f.Err) }

// Unwrap returns source.ErrLookupFailed and the cause.
func (f *LookupError) Unwrap() []error { return []error{source.ErrLookupFailed, f.Err} }

// Finder implements source.Finder with the connections of a loader.
type Finder[C Conn] struct{ *documents.Loader[C] }

// Find implements source.Finder.
func (f Finder[C]) Find(ctx context.Context, table string, l *source.Lookup, rows [][]source.Value, found func([][]source.Value) error) error {
	rows, err := distinctRows(rows, len(l.Inputs))
	if err != nil {
		return fmt.Errorf("%w: %w", source.ErrLookupFailed, err)
	}
	for maxRows := portionRows; len(rows) > 0; {
		n := portion(rows, maxRows)
		var failure *LookupError
		switch err := f.pages(ctx, Page{Table: table, Lookup: l, Rows: rows[:n]}, found); {
		case err == nil:
			rows = rows[n:]
		case errors.As(err, &failure) && failure.Slow && n > 1 && maxRows == portionRows:
			maxRows = max(1, n/16) // only once: if such small portions are too slow as well, a pass is cheaper
		default:
			return err
		}
	}
	return nil
}

// pages runs a lookup for one portion of rows. It holds no connection while found runs.
func (f Finder[C]) pages(ctx context.Context, page Page, found func([][]source.Value) error) error {
	for {
		var keys [][]source.Value
		var last string
		var failure *LookupError
		err := f.Use(ctx, func(ctx context.Context, c C) (err error) {
			if keys, last, err = c.Find(ctx, page); errors.As(err, &failure) {
				return nil // the loader would try again on a new connection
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

// portion returns how many of the first rows go into one statement.
func portion(rows [][]source.Value, maxRows int) int {
	size := 0
	for n, row := range rows {
		if n == maxRows || size > portionBytes {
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
			text = append(append(strconv.AppendInt(append(text, byte(v.Kind)), int64(len(v.Bytes)), 10), ':'), v.Bytes...)
		}
		if !seen[string(text)] {
			seen[string(text)], distinct = true, append(distinct, row)
		}
	}
	return distinct, nil
}
