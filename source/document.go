package source

import (
	"context"
	"time"
)

// Notation says how a field of a document becomes JSON.
type Notation uint8

// The notations of a field.
const (
	Plain   Notation = iota // as docs/messages.md describes a value of its kind
	Decimal                 // digits, which become a number; NaN and the infinities become null
	JSON                    // valid JSON already
)

// Field is a named value of a document.
type Field struct {
	Name  string
	Value Value
	As    Notation
}

// ResultColumn is a column of a query's result.
type ResultColumn struct {
	Name string
	// Type is that of the elements for an array. TypeDecimal is any decimal that can have fractions. JSON, and decimals without fractions,
	// which may have any number of digits, are TypeUnknown.
	Type Base
	Key  bool // part of the document's key
}

// SessionDifference is a session setting that a Loader sets to another value than a client of the database gets by default.
type SessionDifference struct {
	Setting, Value, Default string
	// Effect says how the setting changes the result of a query; "" if no change was found.
	Effect string
	Fix    string
}

// Commit names a transaction by the headers pos, xid and ts of one of its messages. Each of them may be zero.
type Commit struct {
	Pos string
	Xid uint32
	At  time.Time
}

// Query makes a document of each row of a table.
type Query struct {
	Table string // as the source names it: "public.products"
	SQL   string // "": the document is the row itself
}

// QueryError is in the chain of the Fault for a mistake in a query.
type QueryError struct {
	Line, Column int // within Query.SQL, from 1; 0: not known
	Err          error
}

// Error returns the words of the database, without the place.
func (e *QueryError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *QueryError) Unwrap() error { return e.Err }

// Spelling is implemented by a Selector that knows how the key of a message is written. A Loader needs it.
type Spelling interface {
	// AppendKey appends the key that the values of its columns make.
	AppendKey(dst []byte, values []Value) ([]byte, error)
	// ParseKey returns the values of a key whose columns are of these kinds. They belong to b.
	ParseKey(b *Batch, key string, kinds []Kind) ([]Value, error)
}

// Loader loads documents over two connections, which all of its Documents share.
type Loader interface {
	// Documents returns the documents of a query. It does not connect.
	Documents(q Query) Documents
	// Columns returns the columns of a query's result.
	Columns(ctx context.Context, q Query) ([]ResultColumn, error)
	// SessionDifferences returns the settings that differ from a client's, with their effects on the documents of a few keys.
	SessionDifferences(ctx context.Context, q Query, keys []string) ([]SessionDifference, error)
	// Close ends the connections.
	Close(ctx context.Context)
}

// Documents loads what a query returns for rows of one table. Keys are spelled as in the messages of that table. The methods may be
// called concurrently.
type Documents interface {
	// Await returns once other sessions see these transactions: a message can be faster than its row. It holds no connection while it waits.
	Await(ctx context.Context, commits []Commit) error
	// Load calls each with the index of every key that has a document; fields are valid only during the call. refused says why a key has no
	// usable document. each may be called again for a key, and the last call counts. An error of each ends Load, which returns it as it
	// is. each must not block, since the statement holds locks. Without keys, Load only prepares the statement, and so reports a
	// wrong query.
	Load(ctx context.Context, keys []string, each func(i int, fields []Field, refused error) error) error
	// Keys returns the keys of up to limit rows of the table, with the rows of inheriting tables if
	// the query reads them. No other key has a document. after is "" at first, and then
	// the next of the call before. next is "" at the end.
	Keys(ctx context.Context, after string, limit int) (keys []string, next string, err error)
}
