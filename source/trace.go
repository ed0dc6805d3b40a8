package source

import (
	"context"
	"errors"
	"slices"
)

// Tracer is a source that can derive which documents of a query a changed row affects.
type Tracer interface {
	// Trace analyzes a query without running it. As for a Loader, documents are identified by the
	// table's message key. A query that a Loader would refuse fails with the same Fault. SQL that
	// the analysis does not understand is no error: its tables are marked Dependency.Untraced.
	Trace(ctx context.Context, q Query) (*Trace, error)
	// NewFinder returns a Finder with its own connections; it does not connect. checkpoint returns
	// the committed position of the pipeline, or "" if any primary will do.
	NewFinder(checkpoint func() Position) Finder
}

// SessionTracer is a Tracer that can keep its connection between two analyses.
type SessionTracer interface {
	// NewTraceSession returns a session without connecting.
	NewTraceSession() TraceSession
}

// TraceSession runs Tracer.Trace on one connection, which avoids reconnecting and keeps the
// server's catalog caches warm. It is not safe for concurrent use.
type TraceSession interface {
	Trace(ctx context.Context, q Query) (*Trace, error)
	Close(ctx context.Context)
}

// Trace holds the dependencies of a query. It is stored as JSON.
type Trace struct {
	// Fingerprint changes when a view, function, column or enum label that the query uses is
	// redefined, since documents can then change although no row does.
	Fingerprint string `json:"fingerprint"`
	// Identity changes with DDL on the query's tables that the WAL does not report. It is "" for a
	// source that sets Batch.Altered instead, and in the traces of earlier releases.
	Identity string `json:"identity,omitempty"`
	// Earlier lists previous values of Identity after which no document has changed: one from
	// before the creation of each of the newest partitions that are still empty.
	Earlier []string `json:"earlier,omitempty"`

	Key    []string     `json:"key"`    // the key columns of the root table
	Tables []Dependency `json:"tables"` // sorted by name; includes the root table
	// Children is set if the query reads a table that inherits from the root table. The rows of
	// such tables have documents too, although their messages carry other table names.
	Children bool `json:"children,omitempty"`
	// Volatile lists the reasons why documents can change without a WAL or binlog entry, such as
	// "the query calls now()". Such a query needs regular reconciliation passes.
	Volatile []string `json:"volatile,omitempty"`
	// Warnings are mistakes in the query that the database accepts, such as the key filter /*ids*/
	// restricting the input of a window function.
	Warnings []Advice `json:"warnings,omitempty"`
}

// Dependency is a table that a query reads.
type Dependency struct {
	Table string `json:"table"` // as the source names it: a partitioned table, not its partitions
	Reads Reads  `json:"reads"` // the union over all occurrences in the query
	// Mentioned lists the columns whose names occur in the query, in its views, or in the
	// expression of a generated column that they use, regardless of what the name is bound to
	// there. See WatchedColumns.
	Mentioned []string `json:"mentioned,omitempty"`
	// Lookups map a changed row to the affected documents. There is one for each analyzable
	// occurrence of the table in the query, except where a row of the root table affects only its
	// own document.
	Lookups []Lookup `json:"lookups,omitempty"`
	// Untraced is the reason why Lookups can miss documents; "" if they find every document that a
	// change of the table affects.
	Untraced string `json:"untraced,omitempty"`
	// Unlogged is set if the table's changes do not appear in the WAL or binlog, as for a
	// materialized view. Such a table has Untraced set, and is named in Trace.Volatile.
	Unlogged bool `json:"unlogged,omitempty"`
	// Scanned estimates the rows that are read to load one document, if the plan scans the whole
	// table; else 0.
	Scanned int64    `json:"scanned,omitempty"`
	Advice  []Advice `json:"advice,omitempty"`
}

// WatchedColumns returns the columns whose change can affect a document; an update of other columns
// is skipped. reads is the Reads field of the Dependency or of one of its lookups.
func (d *Dependency) WatchedColumns(reads Reads) Reads {
	if !reads.All {
		reads.Columns = slices.Compact(slices.Sorted(slices.Values(slices.Concat(reads.Columns, d.Mentioned))))
	}
	return reads
}

// Reads is the set of columns that a query reads according to name binding. A generated column that
// the WAL or binlog lacks is replaced by its inputs.
type Reads struct {
	Columns []string `json:"columns,omitempty"`
	All     bool     `json:"all,omitempty"` // every column, including those added later
}

// Lookup finds the keys of the documents that a row is part of. It has to run for the old and for
// the new version of a changed row.
type Lookup struct {
	Reads  Reads    `json:"reads"`  // of this occurrence
	Inputs []string `json:"inputs"` // the columns whose values the lookup needs
	// Direct is set if the Inputs are the root key, in key order and with the same text format, so
	// that no SQL has to run. The Kind of an integer may differ. A row with a NULL input affects no
	// document.
	Direct bool `json:"direct,omitempty"`
	// LacksOld is set if the WAL or binlog lacks the old value of an input. The lookup then works
	// only for new rows, and an update or delete needs a reconciliation pass.
	LacksOld bool `json:"lacks_old,omitempty"`
	// Scans is set if the statement scans a large table, so that looking up many rows costs little
	// more than looking up one.
	Scans bool `json:"scans,omitempty"`
	// Equals is set if the lookup is a plain equality join: the root table's column Equals[i] must
	// equal the changed row's column Inputs[i], for each i.
	Equals []string `json:"equals,omitempty"`

	// The other fields are for the Finder. A Direct lookup has them too.
	SQL   string   `json:"sql"`
	Types []string `json:"types"` // of the inputs
	// for a recursive query: the recursive SELECT that walks the tree from the changed rows
	Step       string `json:"step,omitempty"`
	KeyColumns int    `json:"key_columns"`
}

// AdviceKind classifies Advice.
type AdviceKind string

// The kinds of advice.
const (
	AdviceIndex    AdviceKind = "index"    // a load or a lookup scans a large table
	AdviceIdentity AdviceKind = "identity" // the WAL or binlog lacks old values
	AdviceIDs      AdviceKind = "ids"      // /*ids*/ changes the result of the query
	AdviceRows     AdviceKind = "rows"     // the query returns rows that the root table lacks
)

// Advice suggests how to make a store faster, or how to correct its query.
type Advice struct {
	Kind AdviceKind `json:"kind"`
	What string     `json:"what"`
	// for AdviceIndex and AdviceIdentity, SQL that runs as printed; "" if none is known
	Fix string `json:"fix,omitempty"`
	SQL string `json:"-"` // the statements in Fix; not stored
}

// ErrLookupFailed is in the chain of the error for a lookup that the server refuses, or that times
// out even for few rows. A retry will not help: the documents need a reconciliation pass, and the
// query a new Trace.
var ErrLookupFailed = errors.New("the query that finds the affected documents failed")

// Finder runs lookups, the queries that find the documents affected by changed rows, over read-only
// connections with a statement timeout. Its methods may be called concurrently.
type Finder interface {
	// AwaitVisible returns once these transactions are visible to other sessions. A lookup that
	// runs earlier may miss documents.
	AwaitVisible(ctx context.Context, commits []Commit) error
	// Find runs a lookup of the query for a root table. Each row holds the values of l.Inputs as
	// the stream decoded them, and none is Absent. found receives the keys in batches of bounded
	// size, with the values and kinds that the stream would give them; a key may be repeated in
	// another batch. found may block and may keep the keys. If found fails, Find returns that error
	// unchanged.
	Find(ctx context.Context, table string, l *Lookup, rows [][]Value, found func(keys [][]Value) error) error
	// Close closes the connections.
	Close(ctx context.Context)
}
