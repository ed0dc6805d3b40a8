package source

import (
	"bytes"
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
)

// Position is an opaque token for a point in the WAL or binlog at which reading can resume. Equal
// positions are equal strings; the zero Position means that there is none yet.
type Position string

// RereadSeparator precedes the part of a checkpoint that says what a resumed stream must read again.
const RereadSeparator = "+xa="

// Published returns how far changes are published. Users and their programs see only that part.
func (p Position) Published() Position {
	published, _, _ := strings.Cut(string(p), RereadSeparator)
	return Position(published)
}

// Table is a captured table as the WAL or binlog describes it between two schema changes. It is
// immutable; a schema change creates a new Table.
type Table struct {
	Name       string   // as the source names it: "public.products"
	Columns    []string // the columns of the rows in a Change, in their order
	Types      []Type   // by index in Columns
	PrimaryKey []string // in the order of the key; empty if the table has none
	// LacksOld is set if the WAL or binlog lacks the old values of the columns that reference a
	// parent row, such as an order line's order_id. An update may then have moved the row to
	// another parent although Change.Old is nil. This matters only for touches.
	LacksOld bool
	// Optional is the number of columns at the end of Columns that are decoded only because they
	// are tracked, or the queries of stores read them: see AppendOptionalColumns.
	Optional int
	// OldUnlogged names the tracked columns that a replica identity lacks. A nil Change.Old, or a
	// NULL in it, says nothing about them.
	OldUnlogged []string
	// OldUnknown names the columns that stores read and whose old values are not in the WAL or
	// binlog. Ignore what Change.Old holds for these columns.
	OldUnknown []string
	// Identity names columns that are unique among all rows, and whose old values are logged if
	// they change. It is set only together with OldUnknown, and only if there are such columns.
	Identity []string
	// Lossy names the columns whose decoded values may differ from the values in the database.
	Lossy []string
	// RenamedTo is the table's name in the database if Name is a former name, and otherwise "".
	RenamedTo string
}

// Under returns the table as it is published under a former name.
func (t *Table) Under(name string) *Table {
	former := *t
	former.Name = name
	former.RenamedTo = t.Name
	return &former
}

// Kind is the type of a Value, and so the format of its bytes.
type Kind uint8

// The kinds of a value.
const (
	Absent Kind = iota // not in the WAL or binlog: unchanged TOAST, or outside the replica identity
	Null
	Int    // decimal digits with sign, fits 32 bits
	BigInt // decimal digits with sign, 64 bits, signed or unsigned
	Float  // the shortest decimal that round-trips, or NaN, Infinity, -Infinity
	Bool   // "true" or "false"
	Text   // UTF-8
	Binary // raw bytes
	// Undecoded is a value of an optional column (Table.Optional) that cannot be decoded. It holds
	// the raw bytes from the WAL or binlog, which are only good for comparison. If there are no
	// bytes, the value is unknown.
	Undecoded
)

// Value is the value of one column. Bytes belongs to the Batch that contains the value.
type Value struct {
	Kind  Kind
	Bytes []byte
}

// Equal reports whether two values have the same kind and bytes.
func (v Value) Equal(other Value) bool {
	return v.Kind == other.Kind && bytes.Equal(v.Bytes, other.Bytes)
}

// UUIDText formats 16 bytes as a UUID, without allocating.
func UUIDText(u []byte) (text [36]byte) {
	copy(text[:], "00000000-0000-0000-0000-000000000000")
	hex.Encode(text[0:], u[0:4])
	hex.Encode(text[9:], u[4:6])
	hex.Encode(text[14:], u[6:8])
	hex.Encode(text[19:], u[8:10])
	hex.Encode(text[24:], u[10:16])
	return text
}

// Change is one row that a committed transaction has changed, or a truncated table.
type Change struct {
	Table *Table
	Op    kafkasync.Op // Created, Updated, Deleted or Truncated; Refreshed from a Reader
	// Concealed is set if an update has changed more than New and Old show. Either two different
	// values decode to the same Value, or an implicit column has changed, such as the row end time
	// of a system-versioned table.
	Concealed bool
	// History is set for a past version of a row of a system-versioned table. MariaDB inserts one
	// for each UPDATE, and logs a DELETE as the update that turns the row into one.
	History bool
	Xid     uint32 // the Postgres transaction id, or 0; the message header "xid"
	// New is the row after the change, and Old the row before it, each with the values of
	// Table.Columns. New is nil for Deleted. Old is nil if the WAL or binlog lacks the old row, as
	// for an update that does not change the replica identity. Both are nil for Truncated.
	New, Old []Value
	// Effect is set for a cascade of a tracked table, whose New and Old can span other changes.
	Effect    *Effect
	Committed time.Time // by the server's clock; the message header "ts"
	Place     string    // the transaction's position; the message header "pos"
	// ClockOffset is how far the server's clock is ahead: see Batch.SetClockOffset.
	ClockOffset time.Duration
}

// LocalTime returns the commit time by the local clock.
func (c *Change) LocalTime() time.Time { return c.Committed.Add(-c.ClockOffset) }

// Commit returns the change's transaction.
func (c *Change) Commit() Commit { return Commit{Pos: c.Place, Xid: c.Xid, At: c.LocalTime()} }

// Alteration is DDL that may change query results without producing row events. Only the binlog has
// DDL; for Postgres, see Trace.Identity.
type Alteration struct {
	Table   string
	Dropped bool
	// Added lists the new columns if the DDL has changed nothing else, and is otherwise empty.
	Added []string
	// Cascaded means that there was no DDL, but a cascade that the source has failed to follow.
	Cascaded bool
	// ClearedPartitions means that the DDL has only dropped or truncated partitions.
	ClearedPartitions bool
	// DroppedSchema replaces the other fields but Commit if a whole schema was dropped.
	DroppedSchema string
	// View or Function replaces the other fields but Commit if that name may have a new definition.
	// Both have the form schema.name.
	View, Function string
	Commit         Commit
}

// Merge adds later DDL on the same table.
func (a *Alteration) Merge(next *Alteration) {
	a.Dropped = a.Dropped || next.Dropped
	a.Cascaded = a.Cascaded && next.Cascaded
	a.ClearedPartitions = a.ClearedPartitions && next.ClearedPartitions

	if len(a.Added) > 0 && len(next.Added) > 0 {
		a.Added = slices.Concat(a.Added, next.Added)
	} else {
		a.Added = nil
	}
}

// Source is a database whose WAL or binlog can be read.
type Source interface {
	// PrepareFirstStart prepares the server for the pipeline's first start, saves the list of
	// captured tables in the PipelineState, and returns the position at which reading starts. For
	// Postgres, it creates the publication, then saves the list, then creates the slot.
	//
	// It calls PipelineState.MarkServerSetupStarted before it creates anything. An object that
	// already exists is adopted if an earlier run made that call. Otherwise the object belongs to
	// another program, and the error is a Fault of class Stop.
	PrepareFirstStart(ctx context.Context, memory PipelineState) (Position, error)
	// Open starts reading the WAL or binlog at the given position. The position must come from
	// PrepareFirstStart or a Batch, and the caller must have stored it durably. Canceling ctx does
	// not close an open stream. An open stream records new tables, dropped tables and missed
	// changes in the PipelineState.
	//
	// Open also confirms the start position to the server, because the previous run may have
	// crashed between storing and confirming it. The server may then discard older WAL. The caller
	// must not confirm the start position, because only the source knows whether that is safe. It
	// is unsafe, for example, if a failover has moved the server to another timeline.
	Open(ctx context.Context, from Position, memory PipelineState) (Stream, error)
}

// Repairable is a source that can resume after a loss of WAL or binlog, and supports admin commands
// such as `kafkasync recover`. The caller of its methods holds the pipeline's lease, and the
// pipeline is not running.
type Repairable interface {
	// RecoverFromLogLoss makes the server readable again after the WAL or binlog that follows the
	// pipeline's position, `from`, was lost (a LostError whose After field is empty). It returns
	// the position at which reading resumes: the current end of the WAL or binlog, or later. The
	// caller must then record that every captured table has missed changes since `from` (a gap).
	// Until then, Open fails as before.
	//
	// `earlier` is the position that the pipeline had a few minutes before `from`. A server whose
	// history lacks that position is rejected, so that a stale standby or a restored copy is not
	// mistaken for the original server.
	RecoverFromLogLoss(ctx context.Context, from, earlier Position, memory PipelineState) (Position, error)
	// CanonicalPosition returns an operator's text in the spelling of checkpoints. It returns
	// other text unchanged, for ValidateSeek to reject.
	CanonicalPosition(text string) Position
	// ValidateSeek checks an operator's request to move the pipeline from its current position,
	// `from`, to the position `to`. It moves nothing. It returns an error if reading cannot start
	// at `to`, for example because the server has already discarded that WAL or binlog.
	//
	// skips is true if the move is forward, so the changes in between would never be published. It
	// is also true if the two positions cannot be compared, as when `from` is empty.
	ValidateSeek(ctx context.Context, from, to Position) (skips bool, err error)
	// DropSlot drops the pipeline's Postgres replication slot, so that the server can discard the
	// WAL that it retains for the pipeline. It does nothing if there is no slot, as on MySQL and
	// MariaDB. It fails and keeps the slot if another client is reading it, or if it cannot be the
	// pipeline's: a physical slot, or one of another database or output plugin.
	DropSlot(ctx context.Context) error
	// DropServerObjects removes everything that the pipeline has created on the database server
	// (Postgres: the slot and the publication). It leaves an object in place if the role may not
	// drop it or another program may need it, and returns the statements that would drop it. The
	// slot is treated as in DropSlot.
	DropServerObjects(ctx context.Context) (left []string, err error)
}

// Stream reads the WAL or binlog. Next and Close must be called by one goroutine; Confirm may be
// called concurrently with Next.
type Stream interface {
	LagReporter
	ClockReporter
	SilenceReporter

	// Next resets b and fills it with the changes that have arrived, up to the stream's
	// limit. It blocks only while there are none, or for b.Busy. b belongs to the caller.
	Next(ctx context.Context, b *Batch) error
	// Confirm lets the server discard its WAL or binlog before p. It may return before the server
	// has been told.
	Confirm(ctx context.Context, p Position) error
	// Close sends the last confirmed position to the server, and ends the stream.
	Close() error
}

// LagReporter is the part of a Stream that knows its lag.
type LagReporter interface {
	// Behind returns how many bytes of WAL or binlog are known to follow the last batch of Next, or
	// -1 if that is unknown. since is when the stream was last seen to be caught up, or zero if it
	// never was. Both stay current while Next is not being called. Behind does not block.
	Behind() (bytes int64, since time.Time)
}

// BlockNotifier is a Source whose first start can wait for other sessions of the database.
type BlockNotifier interface {
	// NotifyBlocked sets a function that is called with the cause while another session blocks the
	// source, and with nil afterwards. Call it before the source is used.
	NotifyBlocked(notify func(error))
}
