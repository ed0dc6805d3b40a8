package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Tracer is a source that can derive which documents of a query a changed row affects.
type Tracer interface {
	// AnalyzeDependencies works out which tables and columns a query reads, and how to find the
	// documents that a changed row affects. It does not run the query. A document's ID is the Kafka
	// message key of its row in q.Table, as in a Loader. An invalid query fails with the same error
	// as in a Loader. Valid SQL that the analysis does not understand is no error: its tables are
	// marked with Dependency.Untraced.
	AnalyzeDependencies(ctx context.Context, q Query) (*Trace, error)
	// NewTraceSession returns a session for several analyses, without connecting.
	NewTraceSession() TraceSession
	// NewAffectedDocumentFinder returns a Finder, which queries the database for the documents that
	// changed rows affect. The Finder opens its own connections on first use.
	//
	// The function `checkpoint` returns the pipeline's committed position. The Finder connects only
	// to the primary that this position belongs to, or to any primary if the position is "".
	NewAffectedDocumentFinder(checkpoint func() Position) Finder
}

// TraceSession analyzes queries like a Tracer, but on one connection, which avoids reconnecting and
// keeps the server's catalog caches warm. It is not safe for concurrent use.
type TraceSession interface {
	AnalyzeDependencies(ctx context.Context, q Query) (*Trace, error)
	// CatalogVersion returns a text that changes with any DDL that can affect an analysis, and when
	// a table has grown tenfold. It may also change in vain, and is "" if it is unknown.
	CatalogVersion(ctx context.Context) (string, error)
	Close(ctx context.Context)
}

// Trace holds the dependencies of a query. It is stored as JSON. The query's root table is
// Query.Table, which has one row for each document.
type Trace struct {
	// Fingerprint changes when a view, function, column or enum label that the query uses is
	// redefined, since documents can then change although no row does.
	Fingerprint string `json:"fingerprint"`
	// Identity is a hash of the system catalog rows that define the query's tables. A changed hash
	// reveals DDL, which the Postgres WAL does not report. Identity is "" if the source reports DDL
	// in Batch.Altered instead. A stored Trace may also lack it.
	Identity string `json:"identity,omitempty"`
	// Earlier lists the values that Identity had before the newest empty partitions were added.
	// Earlier[0] leaves out the newest empty partition, Earlier[1] the newest two, and so on. If a
	// stored Identity is in this list, it still counts as current, because an empty partition
	// changes no document.
	Earlier []string `json:"earlier,omitempty"`
	// Partitions holds, by OID, the share of each of the oldest partitions in Identity. See
	// HasOnlyLostPartitions. A stored Trace may lack it.
	Partitions map[uint32]uint64 `json:"partitions,omitempty"`
	// UsedIdentity is Identity without the columns that the query cannot use (see Dependency.Used).
	// DDL that leaves it equal has changed no document. It is "" where Identity is. A stored Trace
	// may also lack it.
	UsedIdentity string `json:"used_identity,omitempty"`
	// Revision changes whenever a view, function or enum label that the query uses is redefined,
	// even if that was undone and Fingerprint is the same. It is "" if the query uses none, or if
	// the source reports DDL in Batch.Altered. A stored Trace may also lack it.
	Revision string `json:"revision,omitempty"`
	// Views and Functions are those that the query uses, sorted, if the source reports their DDL in
	// Batch.Altered. A function's name has no schema.
	Views     []string `json:"views,omitempty"`
	Functions []string `json:"functions,omitempty"`

	Key    []string     `json:"key"`    // the key columns of the root table
	Tables []Dependency `json:"tables"` // sorted by name; includes the root table
	// Children is set if the query also reads tables that inherit from its main table, Query.Table.
	// The rows of these child tables have documents too, although their messages carry the child's
	// table name.
	Children bool `json:"children,omitempty"`
	// Volatile lists the reasons why documents can change without a WAL or binlog entry, such as
	// "the query calls now()". Such a query needs regular passes.
	Volatile []string `json:"volatile,omitempty"`
	// Clocks lists those of Volatile that only read the current time.
	Clocks []string `json:"clocks,omitempty"`
	// Warnings are mistakes in the query that the database accepts, such as the key filter /*ids*/
	// restricting the input of a window function.
	Warnings []Advice `json:"warnings,omitempty"`
	// Opaque lists those of Volatile for which the query may read more than Tables. It is not
	// stored.
	Opaque []string `json:"-"`
	// Indirect lists the schemas that the query reaches through a view, or through a parent table
	// in another schema. It is not stored.
	Indirect []string `json:"-"`
	// ReadsSearchPath is set if the query's result depends on a call such as current_schema(). It
	// is not stored.
	ReadsSearchPath bool `json:"-"`
	// TimeZoneUse says why the result may depend on the session's time zone; "" if it is known not
	// to. It is not stored.
	TimeZoneUse string `json:"-"`

	// KeyForm is set for the query of all tenants.
	KeyForm KeyForm `json:"key_form,omitempty"`
	// Groups is set for the query of all tenants. Tables then has only the lookups that all groups
	// share. They serve the tenants without a group, and all tenants if a stored Trace lacks
	// Groups.
	Groups []TenantGroup `json:"groups,omitempty"`
	// VolatileIn lists the tenants to which Volatile applies, sorted; nil if it applies to all.
	VolatileIn []string `json:"volatile_in,omitempty"`
}

// TenantGroup is the tenants whose own tables have the same dependencies.
type TenantGroup struct {
	Tenants []string     `json:"tenants"` // sorted
	Tables  []Dependency `json:"tables"`  // without Scanned and Advice
}

// GroupOf returns a tenant's group; nil if it is not known.
func (t *Trace) GroupOf(tenant string) *TenantGroup {
	for i := range t.Groups {
		if _, found := slices.BinarySearch(t.Groups[i].Tenants, tenant); found {
			return &t.Groups[i]
		}
	}
	return nil
}

// HasOnlyLostPartitions reports whether partitions have left the query's tables since an earlier
// trace, and no other DDL has run, except for new empty partitions.
func (t *Trace) HasOnlyLostPartitions(before *Trace) bool {
	identity, err := strconv.ParseUint(before.Identity, 16, 64)

	rest := identity
	for oid, share := range before.Partitions {
		if _, remains := t.Partitions[oid]; !remains {
			rest ^= share
		}
	}

	expected := FormatIdentity(rest)
	return err == nil && rest != identity && (t.Identity == expected || slices.Contains(t.Earlier, expected))
}

// FormatIdentity returns Trace.Identity, given the XOR of the hashes of all relations.
func FormatIdentity(hash uint64) string { return fmt.Sprintf("%016x", hash) }

// MaxScannedRows is the size above which a table must not be scanned to load one document.
const MaxScannedRows = 10_000

// MayUse is Dependency.MayUse for a table. It is true for a table that the trace lacks.
func (t *Trace) MayUse(table, column string) bool {
	at := slices.IndexFunc(t.Tables, func(d Dependency) bool { return d.Table == table })
	return at < 0 || t.Tables[at].MayUse(column)
}

// VolatileDespiteCascades returns those of Volatile that remain if the pipeline follows cascades.
func (t *Trace) VolatileDespiteCascades() []string {
	return slicesx.WithoutFunc(t.Volatile, func(why string) bool {
		return slices.ContainsFunc(t.Tables, func(d Dependency) bool { return slices.Contains(d.Cascades, why) })
	})
}

// MayCall reports whether the query may call a function, which is given as schema.name. The schema
// is ignored, because the analysis does not resolve it.
func (t *Trace) MayCall(function string) bool {
	_, name := SplitName(function)
	return mayContainName(t.Functions, name)
}

// KeyForm says how a message key is written inside a JSON array. The key itself does not tell.
type KeyForm string

// The forms of a key.
const (
	KeyNumber    KeyForm = "number" // or a boolean
	KeyString    KeyForm = "string"
	KeyComposite KeyForm = "composite"
)

// Dependency is a table that a query reads.
type Dependency struct {
	Table string `json:"table"` // as the source names it: a partitioned table, not its partitions
	Reads Reads  `json:"reads"` // the union over all occurrences in the query
	// Mentioned lists every column of the table whose name appears in the query, or in a view or
	// generated column that the query uses. Names are not resolved, so a column is omitted only if
	// each use has the alias of another table. See WatchedColumns.
	Mentioned []string `json:"mentioned,omitempty"`
	// Used lists the only columns whose definitions can affect a document. It is empty if any
	// column can, even a future one, as with SELECT *, and if they are unknown.
	Used []string `json:"used,omitempty"`
	// Lookups are the queries that find the documents affected by a changed row of this table, one
	// for each analyzable occurrence of the table in the query. An occurrence whose rows are
	// themselves the documents needs none, as with "FROM orders" for documents of orders.
	Lookups []Lookup `json:"lookups,omitempty"`
	// Filters must all be passed by a row that affects a document other than its own.
	Filters []Filter `json:"filters,omitempty"`
	// Untraced is "" if the queries in Lookups find every document that a change to this table
	// affects. Otherwise it holds the reason why they may miss some.
	Untraced string `json:"untraced,omitempty"`
	// UntracedFix says how to change the query so that the table is traced. It may be "", and is
	// not stored.
	UntracedFix string `json:"-"`
	// Unlogged is set if the table's changes do not appear in the WAL or binlog, as for a
	// materialized view. Such a table has Untraced set, and is named in Trace.Volatile.
	Unlogged bool `json:"unlogged,omitempty"`
	// Cascades lists those of Trace.Volatile that cease if the pipeline follows the cascades of the
	// table's foreign keys. IgnoresCascades is set if it has such keys, but no document depends on
	// following them. Both are set only by a store process that lacks "cascades: off".
	Cascades        []string `json:"cascades,omitempty"`
	IgnoresCascades bool     `json:"ignores_cascades,omitempty"`
	// Scanned is set if the query that loads documents scans this whole table. It is the estimated
	// number of rows read per document.
	Scanned int64 `json:"scanned,omitempty"`
	// ScannedIn lists the tenants for which Scanned exceeds MaxScannedRows. It is not stored.
	ScannedIn []string `json:"-"`

	Advice []Advice `json:"advice,omitempty"`
}

// WatchedColumns returns the columns whose change can affect a document. An update of any other
// column can be skipped. The result is the union of the given columns and Dependency.Mentioned.
// Pass Dependency.Reads for the whole query, or Lookup.Reads for one occurrence of the table.
func (d *Dependency) WatchedColumns(reads Reads) Reads {
	if !reads.All {
		reads.Columns = slicesx.SortedSet(reads.Columns, d.Mentioned)
	}
	return reads
}

// MayUse reports whether a column of this name, present or future, can affect a document.
func (d *Dependency) MayUse(column string) bool {
	return len(d.Used) == 0 || mayContainName(d.Used, column)
}

// mayContainName errs on the safe side, because MySQL ignores case in the names of columns and
// functions, by rules of its own outside ASCII.
func mayContainName(names []string, name string) bool {
	isASCII := func(name string) bool {
		return !strings.ContainsFunc(name, func(c rune) bool { return c > unicode.MaxASCII })
	}

	return slices.ContainsFunc(names, func(other string) bool {
		return strings.EqualFold(other, name) || !isASCII(other) && !isASCII(name)
	})
}

// Reads is the set of a table's columns that a query references. A generated column that is missing
// from the WAL or binlog is replaced by the columns that it is computed from.
type Reads struct {
	Columns []string `json:"columns,omitempty"`
	All     bool     `json:"all,omitempty"` // every column, including those added later
}

// Lookup is a query that finds the keys of the documents that a changed row affects. Each
// occurrence of the row's table in the store's query has its own Lookup. A Lookup has to run for
// both the old and the new version of the row.
type Lookup struct {
	Reads  Reads    `json:"reads"`  // the columns read at that occurrence of the table
	Inputs []string `json:"inputs"` // the columns whose values the lookup needs
	// Direct is set if the input columns of the changed row already are the affected document's
	// key, so that no SQL has to run. An example is order_lines.order_id for documents of orders.
	// The columns are in key order and have the key's text format, although an integer may have
	// another width. A row with NULL in one of them affects no document.
	Direct bool `json:"direct,omitempty"`
	// LacksOld is set if the WAL or binlog lacks the old value of a column in Inputs. The affected
	// documents can then be found only for an insert. An update or a delete needs a pass pass.
	LacksOld bool `json:"lacks_old,omitempty"`
	// Scans is set if this lookup scans a large table. The lookup then costs about as much for one
	// changed row as for many.
	Scans bool `json:"scans,omitempty"`
	// Equals is set if a plain equality join finds the affected documents: for each i, the column
	// Equals[i] of the documents' main table equals the column Inputs[i] of the changed row.
	Equals []string `json:"equals,omitempty"`

	// The fields below define the SQL query that finds the affected documents. They are set even if
	// Direct makes that query unnecessary.
	SQL   string   `json:"sql"`
	Types []string `json:"types"` // the SQL type of each column in Inputs
	// Step is set for a recursive query. It is the recursive SELECT that walks the tree, starting
	// at the changed rows.
	Step       string `json:"step,omitempty"`
	KeyColumns int    `json:"key_columns"`
	// ShortSQL is SQL without its second read of each row of the main table; "" if it has none. A
	// stored Lookup may also lack it. SQL stays as it is, because it identifies deferred rows.
	ShortSQL string `json:"short_sql,omitempty"`
}

// FastestSQL returns the query to run.
func (l *Lookup) FastestSQL() string { return cmp.Or(l.ShortSQL, l.SQL) }

// AdviceKind classifies Advice.
type AdviceKind string

// The kinds of advice.
const (
	AdviceIndex     AdviceKind = "index"     // a load or a lookup scans a large table
	AdviceCondition AdviceKind = "condition" // no index can serve a join as it is written
	AdviceIdentity  AdviceKind = "identity"  // the WAL or binlog lacks old values
	AdviceIDs       AdviceKind = "ids"       // /*ids*/ changes the result of the query
	AdviceRows      AdviceKind = "rows"      // the query returns rows that the root table lacks
	AdviceNamesake  AdviceKind = "namesake"  // it reads another schema's table for the root table
)

// Advice suggests how to make a store faster, or how to correct its query.
type Advice struct {
	Kind AdviceKind `json:"kind"`
	What string     `json:"what"`
	// Fix is the suggested remedy, as shown to the operator. For a missing index or missing old
	// values (AdviceIndex, AdviceIdentity), it is SQL that can be run as printed. It is "" if no
	// remedy is known.
	Fix string `json:"fix,omitempty"`
	SQL string `json:"-"` // the statements in Fix; not stored
}

// ErrLookupFailed means that the query for the affected documents is rejected, or times out even
// for few rows. A retry will not help: the store must be reconciled with its query, and its
// dependencies analyzed again.
var ErrLookupFailed = errors.New("the query that finds the affected documents failed")

// MaxFoundKeys is the number of keys, including repeated ones, above which a lookup is large.
const MaxFoundKeys = 20000

// ErrLookupLarge means that a lookup works, but finds too much for the method that was called.
var ErrLookupLarge = errors.New("the change affects too many documents for one query")

// Finder runs lookups, the queries that find the documents affected by changed rows, over read-only
// connections with a statement timeout. Its methods may be called concurrently.
type Finder interface {
	Guard[Finder]

	// AwaitVisible returns once these transactions are visible to other sessions. Call it before
	// Find, which could otherwise miss affected documents.
	AwaitVisible(ctx context.Context, commits []Commit) error
	// Find runs the query l to get the keys of the documents that some changed rows affect. table
	// is the documents' main table. Each element of rows holds the columns l.Inputs of one changed
	// row, as decoded from the WAL or binlog. No value may be missing (kind Absent).
	//
	// The callback found receives the keys in batches of bounded size, decoded as the stream would
	// decode them. A key may be repeated in another batch. found may block and may keep the keys.
	// If found fails, Find returns that error unchanged. For a large lookup, it reads little more
	// than MaxFoundKeys keys, and returns ErrLookupLarge.
	Find(ctx context.Context, table string, l *Lookup, rows [][]Value, found func(keys [][]Value) error) error
	// List is Find for a large lookup. It reads all keys in one statement, in any order and with
	// repeats. The statement holds a snapshot, so add must not block. It must not keep the key.
	//
	// After the timeout, List returns ErrLookupLarge. It gives way to a session that waits to lock
	// one of the tables, and then returns ErrLocked.
	List(ctx context.Context, table string, l *Lookup, rows [][]Value, timeout time.Duration, add func(key []Value) error) error
	// Walk is for a lookup that List cannot finish. It reads a page of the main table's keys, and
	// returns those that the lookup finds. next is the After of the next page, or "" at the end. If
	// a page of several keys times out, Walk returns ErrLookupLarge.
	Walk(ctx context.Context, w Walk) (keys [][]Value, next string, err error)
	// Close closes the connections.
	Close(ctx context.Context)
}

// Walk specifies a page for Finder.Walk.
type Walk struct {
	Table    string
	Key      []string // see Trace.Key
	Children bool     // see Trace.Children
	Lookup   *Lookup
	Rows     [][]Value

	After string // "" for the first page
	Limit int
}
