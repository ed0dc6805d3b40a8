package source

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// JSONFormat says how a field of a document becomes JSON.
type JSONFormat uint8

// The ways to write a field's value as JSON.
const (
	Plain   JSONFormat = iota // as docs/reference/messages.md describes for the value's kind
	Decimal                   // digits, which become a number; NaN and the infinities become null
	JSON                      // valid JSON already
	Date                      // a date or timestamp; like Plain, but see route.Encoding.FiniteDates
)

// Field is a named value of a document.
type Field struct {
	Name  string
	Value Value
	As    JSONFormat
	// Type and Key are those of the field's ResultColumn.
	Type BaseType
	Key  bool
	// Tenant is set for the field with the tenant's name, which is the first.
	Tenant bool
}

// IsZeroDate reports whether the field holds the value that stands for no date in MySQL.
func (f *Field) IsZeroDate() bool {
	return f.As == Date && bytes.HasPrefix(f.Value.Bytes, []byte("0000-00-00"))
}

// ResultColumn is a column of a query's result.
type ResultColumn struct {
	Name string
	// Type is the column's type or, for an array, the type of its elements. A decimal column is
	// TypeDecimal only if it allows a fractional part. Otherwise it holds integers with any number
	// of digits, and is TypeUnknown. JSON is TypeUnknown too.
	Type BaseType
	Key  bool // part of the document's key
	// Tenant is set for the column with the tenant's name, which the query does not return.
	Tenant bool
	// Spatial is set for a geometry or geography, which a JSON document holds as encoded bytes.
	Spatial bool

	// The remaining fields are set only if the query asks for its values in Postgres's lossless
	// text format (Query.Exact).

	// SQLType is the Postgres type that holds the column's values, such as "numeric(10,2)". The
	// name of a user-defined type is schema-qualified.
	SQLType  string
	KeyOrder int // the 1-based position in the key; 0 for other columns

	// With tenants, SQLType holds the values of all tenants, and belongs to none of them. UsualType
	// is then the column's type in most tenants.
	UsualType string
	Tenants   []string // all of them; must not be changed
}

// ColumnNames returns the names of the columns.
func ColumnNames(columns []ResultColumn) []string {
	return slicesx.Map(columns, func(c ResultColumn) string { return c.Name })
}

// KeyColumns returns a copy of the columns that are part of the document's key.
func KeyColumns(columns []ResultColumn) []ResultColumn {
	return slicesx.Filter(columns, func(c ResultColumn) bool { return c.Key })
}

// IsTenantType reports whether a Postgres type, as the server prints it, would be dropped with one
// of the tenants. That leaves out public, which holds the types of extensions even if it is a
// tenant.
func (c *ResultColumn) IsTenantType(sqlType string) bool {
	schema, rest, _ := parseNamePart(sqlType)
	return strings.HasPrefix(rest, ".") && schema != "public" && slices.Contains(c.Tenants, schema)
}

// SessionDifference is a session setting whose value in a Loader's session differs from the default
// for other clients.
type SessionDifference struct {
	Setting, Value, Default string
	IsTimeZone              bool
	// Effect says how the setting changes the result of a query; "" if no change was found.
	Effect string
	Fix    string
}

// Commit identifies a transaction. Its fields come from the `pos`, `xid` and `ts` headers of one of
// the transaction's Kafka messages. Any field may be zero.
type Commit struct {
	Pos string
	Xid uint32
	At  time.Time
}

// Query defines one document per row of a table.
type Query struct {
	Table string // as the source names it: "public.products"
	SQL   string // "": the document is the row itself
	// Exact requests lossless values: each field is NULL, or Text in the Postgres input format of
	// ResultColumn.SQLType. The default JSON forms lose NaN and array bounds, for example.
	Exact bool

	// Tenants is set for the query of all tenants, which only package tenant can run.
	Tenants *Tenants
	// Shape is set for the query of one tenant. Queries with the same Shape differ only in the
	// tenant, so a Loader prepares only one of them. Their Trace omits the tenant's own tables from
	// its Fingerprint and Identity.
	Shape string
}

// Tenant returns the schema of the one tenant that the query is for, or "".
func (q *Query) Tenant() string {
	if q.Shape == "" {
		return ""
	}
	schema, _ := SplitName(q.Table)
	return schema
}

// QueryError is a mistake in a user's query. It is wrapped in a Fault.
type QueryError struct {
	Line, Column int // 1-based, within Query.SQL; 0 if unknown
	Err          error
}

// Error returns the database's error message, without the line and column.
func (e *QueryError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *QueryError) Unwrap() error { return e.Err }

// KeyCodec formats and parses message keys.
type KeyCodec interface {
	// AppendKey appends the message key for the values of the key columns.
	AppendKey(dst []byte, values []Value) ([]byte, error)
	// ParseKey parses a message key whose columns have the given kinds. The returned values are
	// allocated in b, so they are valid only until b is reset.
	ParseKey(b *Batch, key string, kinds []Kind) ([]Value, error)
}

// Loader loads documents. All readers that it creates share three database connections.
type Loader interface {
	Pool
	TenantCatalog

	// NewDocumentReader returns an object that reads the documents of a query. It does not connect.
	NewDocumentReader(q Query) Documents
	// ResultColumns returns the names and types of the columns that a query returns.
	ResultColumns(ctx context.Context, q Query) ([]ResultColumn, error)
	// DiffSessionFromDefaults returns the session settings, such as the time zone, that differ
	// between the Loader's connections and an ordinary client such as psql. It loads the documents
	// of keys to test whether each difference changes the query's result.
	DiffSessionFromDefaults(ctx context.Context, q Query, keys []string) ([]SessionDifference, error)
	// DefaultTimeZone returns the time zone of an ordinary client's session; "" if that is UTC.
	DefaultTimeZone(ctx context.Context) (string, error)
	// FollowServer keeps the Loader off the clones of the server with the given StreamServerID. ""
	// lifts the restriction.
	FollowServer(id string)
	// Close closes the connections.
	Close(ctx context.Context)
}

// Documents loads the results of a query for rows of one table. Keys have the format of that
// table's message keys. The methods may be called concurrently.
type Documents interface {
	Guard[Documents]

	// AwaitVisible waits until the given transactions are visible to other sessions. This is needed
	// because a change's Kafka message can arrive before the changed row is visible. No connection
	// is held during the wait.
	AwaitVisible(ctx context.Context, commits []Commit) error
	// Load runs the query for the given keys, and calls onDocument for every document. The callback
	// receives the index of the document's key and the document's fields, which are valid only
	// during the call. If the query cannot produce a usable document for a key, the callback
	// receives the reason as its error argument.
	//
	// The callback may run more than once for a key, and the last call wins. It must not block,
	// because the statement holds locks. If it fails, Load returns that error unchanged. Without
	// keys, Load only prepares the statement, which validates the query.
	Load(ctx context.Context, keys []string, onDocument func(i int, fields []Field, rejected error) error) error
	// Keys returns one page of the table's row keys, with at most the given number of keys. Rows of
	// child tables are included if the query reads them. All pages together contain the key of
	// every document.
	//
	// Pass an empty cursor for the first page, and the returned cursor for each following page. The
	// returned cursor is empty after the last page.
	Keys(ctx context.Context, cursor string, limit int) (keys []string, nextCursor string, err error)
	// KeysOnly returns a copy whose Load does not run the query. It reads only the table's key
	// columns, and so finds exactly the keys that Keys would list.
	KeysOnly() Documents
	// Reconnect makes later calls use new connections.
	Reconnect()
	// DocumentCost returns the database time that one of many documents takes to load; 0 if
	// unknown.
	DocumentCost() time.Duration
}

// Replicated is an optional interface of Documents, for loading documents from a read replica
// instead of the primary. It is implemented only if a read replica is configured.
type Replicated interface {
	// ReaderOnReplica returns a reader that queries the read replica. It first waits, up to the
	// timeout, for the replica to replay the primary's current position. Every query of the reader
	// either fails or sees all commits that were visible before this call. The reader may miss
	// later commits, so write its documents only with versions from before this call.
	ReaderOnReplica(ctx context.Context, timeout time.Duration) (Documents, error)
	// ReaderAtNextMark is ReaderOnReplica for frequent callers, who share one reading of the
	// primary's position: the mark. It returns ErrNotVisible unless the commits were visible at the
	// mark. It waits out the timeout only for a replica that lags, not for one that is refused.
	ReaderAtNextMark(ctx context.Context, commits []Commit, timeout time.Duration) (Documents, error)
	// NextMarkTime returns the time before which no further shared mark is read.
	NextMarkTime() time.Time
}

// TenantCatalog is the part of a Loader that finds the tables of tenants.
type TenantCatalog interface {
	// ListTables returns the tables and views that have one of the names, in one schema or, for "",
	// in all schemas. It may return more.
	ListTables(ctx context.Context, schema string, names []string) ([]TableState, error)
	// ExplainAbsence says why ListTables has not returned a table.
	ExplainAbsence(ctx context.Context, table string) (Absence, error)
}

// TableState describes a tenant's table, in texts that can only be compared.
type TableState struct {
	Schema, Name string
	SchemaID     string // differs in a recreated schema; "" if the log reports a drop
	Structure    string // equal for tables with the same columns, key and privileges
	Identity     string // changes with DDL that the log does not report
	// Traits is all else that an analysis reads, such as indexes and foreign keys. Unlike Structure
	// and Identity, it can change without a change to any document.
	Traits string

	IsView    bool
	FoldsCase bool  // the server finds the table by its name in any letter case
	Rows      int64 // an estimate

	// These fields split Structure and Identity by column. Frame has all that belongs to no present
	// column. Versions has a word for each column, unless the log reports DDL. Columns is set only
	// in the list of one schema.
	Frame    string
	Versions string
	Columns  []ColumnState

	// LabelRevisions has a word for each column, unless the log reports DDL. It changes with the
	// column's enum labels, even if the change was undone. It is "-" for a column without labels.
	LabelRevisions string
}

// ColumnState is a column's part of TableState.Structure.
type ColumnState struct{ Name, Definition string }

// Absence is why the catalog lacks a table.
type Absence uint8

// The reasons for the absence of a table.
const (
	Hidden Absence = iota // the user may not know whether it exists
	NoTable
	NoSchema
)

// Rebinder is an optional interface of Documents. Those of a database have it, and those of all
// tenants do not.
type Rebinder interface {
	// WithQuery returns a copy that runs another query on the same server, with the same checks.
	WithQuery(q Query) Documents
}
