package source

import (
	"context"
	"errors"
	"time"
)

// ErrLocked means that another session keeps a table locked. It is wrapped in a Fault.
var ErrLocked = errors.New("the read timed out while waiting for the lock")

// ErrExhausted means that reading a table exhausts a resource that all sessions share. It is
// wrapped in a Fault. The read is retried only rarely, because each attempt can make the
// application's SQL fail.
var ErrExhausted = errors.New("reading the table exhausts a shared server resource, " +
	"so each attempt can make statements in other sessions fail")

// Readable is a source whose tables can be queried directly.
type Readable interface {
	// Read connects to the server. The Reader must be used by one goroutine.
	Read(ctx context.Context) (Reader, error)
}

// Reader reads the rows of captured tables in key order, one page at a time. Each page is a
// separate short read, so that the server need not retain old row versions.
type Reader interface {
	// AwaitOpenTransactions returns once every transaction that was open at the time of the call
	// has ended. Later pages then include the rows of those transactions. This matters for a row
	// that the stream does not deliver, such as one written before its table was published.
	AwaitOpenTransactions(ctx context.Context) error
	// Next resets b and fills it with the rows after page.After, as changes with Op Refreshed and
	// the same values that the stream would decode. It returns a Fault if the table cannot be read
	// in key order. If the read times out, the error's chain contains context.DeadlineExceeded.
	Next(ctx context.Context, page Page, b *Batch) (Progress, error)
	// BuildRowWithZeroKey resets b and fills it with one placeholder row, for a message about an
	// empty table. Its key columns have zero values of the right types (0, "", the nil UUID); the
	// others may be NULL.
	BuildRowWithZeroKey(ctx context.Context, table string, b *Batch) error
	// WhereUpToCurrentLastRow returns a condition for Page.Where that excludes the rows after the
	// table's current last row, or "" if the table is empty. The result `shape` identifies the
	// table's key and columns. If a page has a different Progress.Shape, the table was altered and
	// the condition is no longer valid.
	WhereUpToCurrentLastRow(ctx context.Context, table string) (where, shape string, err error)
	// PlanTables looks up tables that are about to be read, faster than one by one. Next uses the
	// results for a second. It also reports the errors, which PlanTables ignores.
	PlanTables(ctx context.Context, tables []string)
	// Close closes the connection.
	Close() error
}

// Page specifies the rows to read.
type Page struct {
	Table string // as the source names it: "public.products"
	// Where is an SQL condition that is evaluated for each row of the page; "" matches all rows.
	Where string
	// Indexed means that Where matches few rows and can use an index. Only those rows are then read
	// and counted.
	Indexed bool
	// Local means that timestamps in Where are in the server's time zone instead of UTC. It is set
	// if a user wrote Where, so that the condition means the same as in the database's own client.
	Local bool
	// Children adds the rows of the tables that inherit from Table, as Postgres does without ONLY.
	Children bool
	// Partitions, unless it is zero, selects the rows in place of Where. The rows of a departed
	// partition are changes with Op Deleted.
	Partitions Partitions

	After string // Progress.Last of the previous page; "" for the first
	Limit int    // maximum number of rows to read, before Where is applied
}

// Progress describes a page that was read.
type Progress struct {
	// Read counts the rows that were read, including those that Page.Where filters out. It is below
	// Page.Limit if the table ended, or if the page reached MaxBatchBytes first.
	Read int
	More bool // the page was cut short at MaxBatchBytes or at a partition's end, so rows may follow
	// Scanned is set if Page.Partitions could be read only together with the rest of the table.
	Scanned bool
	// Last is an opaque cursor with the key of the last row read, or Page.After if none was read.
	Last string
	// Shape is equal for two pages if they were read with the same key and the same columns. If
	// it changes between two pages, the table has to be read again from the beginning.
	Shape string
	Total int64         // estimated number of rows of the table; -1 if that is not known
	Took  time.Duration // time to fetch the rows, excluding the preceding catalog queries
}

// Sizer is a source that has estimates of its tables' sizes.
type Sizer interface {
	// TablesLargerThan returns those of the tables that have more rows, by the server's statistics.
	TablesLargerThan(ctx context.Context, tables []string, rows int64) ([]string, error)
}
