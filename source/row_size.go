package source

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
)

// The sizes that limit a row of a store's query, both as the server sends it and as a document.
const (
	LargeRowBytes = 8 << 20 // see WithoutLargeRows
	MaxRowBytes   = 64 << 20
)

var (
	// ErrLargeRow fails a whole load under WithoutLargeRows.
	ErrLargeRow = errors.New("a large row must be loaded by itself")
	// ErrRowTooLarge rejects a document.
	ErrRowTooLarge = fmt.Errorf("the document exceeds the limit of %d MiB: shorten its large values in the query, as with LEFT", MaxRowBytes>>20)
)

type withoutLargeRowsKey struct{}

// WithoutLargeRows returns a context under which a load fails with ErrLargeRow before it takes the
// memory for a row above LargeRowBytes. The caller can then wait for that memory, which it must not
// do while a statement holds locks.
func WithoutLargeRows(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutLargeRowsKey{}, true)
}

// RowLimit is the largest row that a load may receive.
type RowLimit struct {
	Bytes    int
	Exceeded error // for a larger row
}

// RowLimitOf returns the limit for the loads under a context.
func RowLimitOf(ctx context.Context) RowLimit {
	if ctx.Value(withoutLargeRowsKey{}) != nil {
		return RowLimit{LargeRowBytes, ErrLargeRow}
	}
	return RowLimit{MaxRowBytes, ErrRowTooLarge}
}

// FreeIfHuge returns garbage to the operating system, if a huge buffer has just become garbage. The
// garbage collector would wait until the next such buffer exists too.
func FreeIfHuge(bufferBytes int) {
	const huge = 32 << 20
	if bufferBytes > huge {
		debug.FreeOSMemory()
	}
}
