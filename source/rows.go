package source

import (
	"context"
	"errors"
	"time"
)

// ErrLocked is in the chain of the Fault for a table that another session keeps locked.
var ErrLocked = errors.New("the read timed out after waiting one second for the lock")

// ErrExhausted is in the chain of the Fault for a table that takes more to read than the server has for all of its sessions together. An
// attempt can make statements of the application fail, so there are long pauses between them.
var ErrExhausted = errors.New("reading the table exhausts a shared server resource, " +
	"so each attempt can make statements in other sessions fail")

// Readable is a source whose tables can be queried, besides reading its log.
type Readable interface {
	// Read connects to the server. The Reader must be used by one goroutine.
	Read(ctx context.Context) (Reader, error)
}

// Reader reads the rows of captured tables in the order of a key, a page at a
// time. Each page is a short read of its own, so that the server keeps no old
// versions of rows for us.
type Reader interface {
	// Settle returns once every transaction that was open when it was called has
	// ended. From then on their rows can be read, also those that are missing in the log.
	Settle(ctx context.Context) error
	// Next resets b and fills it with the rows after page.After, as changes with
	// Op Refreshed and the same values as in the log. It returns a Fault if the table
	// cannot be read in the order of a key. context.DeadlineExceeded is in the chain of
	// its error if the server has not read the page in time.
	Next(ctx context.Context, page Page, b *Batch) (Progress, error)
	// Blank resets b and fills it with one row for a message about a table that has no rows. The columns of
	// its keys have made-up values of the right types (0, "", a UUID of zeros); the others may be NULL.
	Blank(ctx context.Context, table string, b *Batch) error
	// Close ends the connection.
	Close() error
}

// Ending is a Reader that can tell where a table ends now.
type Ending interface {
	// End returns a condition for Page.Where. The last row that the table has now meets it, and so does every row before it in the order
	// of the pages, but no row after it. It is "" if the table is empty. It holds only for pages whose Progress.Shape is shape.
	End(ctx context.Context, table string) (where, shape string, err error)
}

// Page specifies the rows to read.
type Page struct {
	Table string // as the source names it: "public.products"
	Where string // a condition in the database's own SQL, evaluated for each row of the page; "": all rows
	// Indexed means that few rows meet Where, and an index finds them. Then only these rows are read and counted.
	Indexed bool
	// Local means that a person wrote Where, so its times are those of the server's time zone, as in the database's client. Else they are in UTC.
	Local bool
	// Children adds the rows of the tables that inherit from Table, as Postgres does without ONLY.
	Children bool

	After string // Progress.Last of the previous page; "" for the first
	Limit int    // how many rows are read at most, before Where is applied
}

// Progress describes a page that was read.
type Progress struct {
	Read int    // number of rows that were read, also those that Where leaves out; less than Page.Limit if no more follow, except with More
	More bool   // the page ended at MaxBatchBytes, and more rows follow
	Last string // key of the last row that was read, in a form that only the source reads; Page.After if there is none
	// Shape is equal for two pages if they were read with the same key and the same columns. If
	// it changes between two pages, the table has to be read again from the beginning.
	Shape string
	Total int64         // estimated number of rows of the table; -1 if that is not known
	Took  time.Duration // from the request for the rows to the last of them, without what was asked about the table before
}
