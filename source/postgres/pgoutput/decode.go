// Package pgoutput decodes the messages of the pgoutput plugin, protocol version 1 or 2
// (PostgreSQL manual, "Logical Replication Message Formats"), into batches of package source.
//
// A Decoder has no connection. It asks its Catalog for metadata that the WAL does not contain. The
// server sends values in text or binary format, and both produce the same source.Value. A change
// that cannot be decoded is an error, and is skipped only if the SkipPolicy allows it.
//
// The package does not use the parser of pglogrepl, which parses the messages but neither decodes
// column values nor spools streamed transactions to disk.
package pgoutput

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Catalog provides what the WAL does not contain. It is queried only after a schema change.
type Catalog interface {
	// Describe returns the current definition of a table, or the zero Definition if the table does
	// not exist.
	Describe(ctx context.Context, table uint32) (source.Definition, error)
	// BinaryEqualsText reports whether a user-defined type sends the same bytes in the binary
	// format as in the text format.
	BinaryEqualsText(ctx context.Context, oid uint32) (bool, error)
	// NewestMatchingPrimaryKey returns the most recent of the table's known primary keys that the
	// filter function accepts, or nil. A nil filter accepts every key. The table may have been
	// dropped or have a different key by now.
	NewestMatchingPrimaryKey(table uint32, filter func(key []string) bool) []string
}

// SkipPolicy decides which rows of captured tables are skipped, and ensures that they are recorded
// as missed changes (a gap).
type SkipPolicy interface {
	// DecisionVersion returns a number that changes whenever cached results of
	// ShouldSkipRowsOfTable become invalid.
	DecisionVersion() uint64
	// ShouldSkipRowsOfTable reports whether the rows of a table are skipped.
	ShouldSkipRowsOfTable(ctx context.Context, oid uint32, name string) (bool, error)
	// OnUndecodableRow is called for a row that cannot be decoded; why is the decoding error, which
	// a retry cannot fix (class Stop). It returns nil to skip the row, or else the error that ends
	// the stream, usually why.
	OnUndecodableRow(ctx context.Context, oid uint32, name string, why error) error
}

// Names corrects the name in a Relation message, which a rename may have outdated.
type Names interface {
	// NameAt returns a table's name for the transaction with the given commit LSN. sent is the name
	// in its latest Relation message, and sentAt the commit LSN of that message's transaction.
	NameAt(oid uint32, sent string, sentAt, commit pglogrepl.LSN) string
}

// Observer is told of the writes that explain a change of a table's files. xid is that of the
// top-level transaction.
type Observer interface {
	// PartitionWritten is called for a partition's first row on the connection, and for its first
	// row after DDL. A call may also name two tables that are not related.
	PartitionWritten(table, partition, xid uint32, commit pglogrepl.LSN)
	TableTruncated(table, xid uint32)
}

// Transactions reports the outcome of transactions.
type Transactions interface {
	// AnyRolledBack reports whether any of these transactions was rolled back, or is so old that
	// the server does not know.
	AnyRolledBack(ctx context.Context, ids []uint32) (bool, error)
}

// Decoder decodes the messages of one stream, in order. It decodes only the wanted columns and does
// not allocate per row. Selector and Catalog must be set.
type Decoder struct {
	Selector source.Selector
	Catalog  Catalog
	Skipped  SkipPolicy // nil: no rows are skipped
	Names    Names      // nil: tables have the names that the server has sent
	Observer Observer   // may be nil
	// Transactions is used to check whether savepoints of a streamed transaction were rolled back.
	// If it is nil, they are not checked.
	Transactions Transactions

	// DefaultedColumns returns the columns that old rows of a table have only through a default. It
	// is set for the server versions that send NULL as the old value of such a column.
	DefaultedColumns func(ctx context.Context, table uint32) ([]string, error)

	Charset Charset // of the server's text, if it does not send UTF-8
	Binary  bool    // the server was asked for binary output
	// TextOnly, if not nil, is set to true when the decoder meets a column that has no binary
	// decoder. The next stream must then use text format.
	TextOnly *atomic.Bool
	TempDir  string // for spooling streamed transactions; "" for the system default
	// Unstreamed, if not nil, receives the end LSN of a streamed transaction whose changes could
	// not be buffered. A connection that starts before that LSN must not enable streaming.
	Unstreamed *atomic.Uint64

	// Open is true while the decoder is inside a transaction: between Begin and Commit, within a
	// chunk of a streamed transaction, and while it decodes a buffered transaction after its
	// commit.
	Open      bool
	CommitLSN pglogrepl.LSN // commit LSN of the current transaction
	// End is the end LSN of the last complete transaction. The caller may advance End over WAL that
	// it knows to contain no changes.
	End pglogrepl.LSN

	relations relationsByOID
	row       *relation // table of the row being decoded; nil for other messages
	// describedOIDs lists the table OIDs of the Relation messages received since the last row.
	// Before a partition's first row, the server sends two such messages: one for the partitioned
	// table, then one for the partition.
	describedOIDs []uint32
	types         map[uint32]typeName // names of user-defined and extension types, by OID
	committed     time.Time
	xid           uint32 // ID of the top-level transaction, never of a subtransaction
	commitLSNText string // CommitLSN as text, formatted on first use
	streams       streams
}

// Decode decodes one pgoutput message, and appends its changes, if any, to b.
func (d *Decoder) Decode(ctx context.Context, b *source.Batch, message []byte) error {
	r := &reader{rest: message}
	var err error
	kind := r.byte()

	switch {
	case kind == 'E': // Stream Stop
		d.streams.current = nil
		d.Open = false
	case d.InStream():
		err = d.bufferMessage(kind, r)
	default:
		whole := len(b.Changes)
		d.row = nil
		if err = d.decodeMessage(ctx, b, kind, r); err != nil {
			b.Changes = b.Changes[:whole]
			return d.skipRowOrFail(ctx, err)
		}
	}

	if err != nil {
		return err
	}
	if r.broken {
		return fmt.Errorf("decoding the WAL: message %q of %d bytes is truncated", kind, len(message))
	}
	return nil
}

// skipRowOrFail handles an error from decoding the current row. It returns nil if the row can be
// skipped, and otherwise the error that ends the stream.
func (d *Decoder) skipRowOrFail(ctx context.Context, why error) error {
	if d.Skipped == nil || d.row == nil || kafkasync.ClassOf(why) != kafkasync.Stop {
		return why
	}
	return d.Skipped.OnUndecodableRow(ctx, d.row.message.oid, d.row.name, why)
}

func (d *Decoder) decodeMessage(ctx context.Context, b *source.Batch, kind byte, r *reader) (err error) {
	switch kind {
	case 'B':
		d.decodeBegin(r)
	case 'C':
		d.decodeCommit(r)
	case 'S':
		d.handleStreamStart(r)
	case 'A':
		d.streams.handleStreamAbort(r)
	case 'c':
		err = d.handleStreamCommit(ctx, r)
	case 'I', 'U', 'D', ignoredUpdateMarker:
		err = d.decodeRowMessage(ctx, b, kind, r)
	case 'T':
		err = d.decodeTruncate(ctx, b, r)
	case 'R':
		d.decodeRelation(r)
	case 'Y':
		d.decodeTypeMessage(r)
	case 'M', 'O': // logical message, origin: not used
	default:
		err = fmt.Errorf("decoding the WAL: unknown message type %q", kind)
	}
	return err
}

func (d *Decoder) decodeBegin(r *reader) {
	d.CommitLSN = pglogrepl.LSN(r.uint64())
	d.committed = timeFromPostgresMicros(r.uint64())
	d.xid = r.uint32()
	d.Open = true
	d.commitLSNText = ""
}

func (d *Decoder) decodeCommit(r *reader) {
	r.byte()   // flags
	r.uint64() // LSN of the commit record
	d.End = pglogrepl.LSN(r.uint64())
	d.Open = false
}

func (d *Decoder) decodeRowMessage(ctx context.Context, b *source.Batch, kind byte, r *reader) error {
	rel, err := d.readOIDAndFindRelation(ctx, r)
	if rel == nil || err != nil || kind == ignoredUpdateMarker {
		return err
	}

	if kind == 'I' {
		if err := expectTupleKind(r, 'N'); err != nil {
			return err
		}

		row, err := rel.decodeRow(b, r, false)
		d.appendChange(b, rel, kafkasync.Created, row, nil)
		return err
	}

	if err := d.relations.requireOldKeysInWAL(rel, d.Selector); err != nil {
		return err
	}
	if kind == 'U' {
		return d.decodeUpdate(b, rel, r)
	}
	return d.decodeDelete(b, rel, r)
}

func (d *Decoder) decodeUpdate(b *source.Batch, rel *relation, r *reader) (err error) {
	if changesOnlyIgnoredColumns(*r, rel.ignored) {
		return nil
	}

	var old []source.Value
	kind := r.byte()
	if kind == 'K' || kind == 'O' {
		if old, err = rel.decodeOldRow(b, r, kind); err != nil {
			return err
		}
		kind = r.byte()
	}
	if kind != 'N' {
		return fmt.Errorf("decoding the WAL: an update has the unexpected tuple type %q", kind)
	}

	row, err := rel.decodeRow(b, r, false)
	d.appendChange(b, rel, kafkasync.Updated, row, old)
	return err
}

func (d *Decoder) decodeDelete(b *source.Batch, rel *relation, r *reader) error {
	kind := r.byte()
	if kind != 'K' && kind != 'O' {
		return fmt.Errorf("decoding the WAL: a delete has the unexpected tuple type %q", kind)
	}

	old, err := rel.decodeOldRow(b, r, kind)
	d.appendChange(b, rel, kafkasync.Deleted, nil, old)
	return err
}

func (d *Decoder) decodeTruncate(ctx context.Context, b *source.Batch, r *reader) error {
	n := int(r.uint32())
	r.byte() // options: cascade, restart identity

	// The tables in a TRUNCATE message are never partitions of each other. Clear describedOIDs, so
	// that readOIDAndFindRelation does not mistake these tables for partitions.
	d.describedOIDs = d.describedOIDs[:0]
	for range n {
		rel, err := d.readOIDAndFindRelation(ctx, r)
		if err != nil {
			err = d.skipRowOrFail(ctx, err) // skips only this table
		}
		if err != nil || r.broken {
			return err
		}
		if rel == nil {
			continue
		}

		d.appendChange(b, rel, kafkasync.Truncated, nil, nil)
		if d.Observer != nil {
			d.Observer.TableTruncated(rel.message.oid, d.xid)
		}
	}
	return nil
}

func (d *Decoder) decodeRelation(r *reader) {
	m := parseRelation(r, d.Charset)
	if r.broken {
		return // Decode reports it
	}

	d.streams.relationCount++
	rel := &relation{message: m, arrivalSeq: d.streams.relationCount, sentAt: d.CommitLSN, name: m.tableName}
	if before := d.relations[m.oid]; before != nil {
		rel.root = before.root
		if !m.primaryKeyDiffers(&before.message) {
			rel.partitions = before.partitions // the server does not resend their Relation messages
		}
	}

	if d.relations == nil {
		d.relations = relationsByOID{}
	}
	d.relations[m.oid] = rel
	d.describedOIDs = append(d.describedOIDs, m.oid)
}

// readOIDAndFindRelation reads the table's OID at the start of a row message. It returns the
// relation, or nil if its rows are not wanted.
func (d *Decoder) readOIDAndFindRelation(ctx context.Context, r *reader) (*relation, error) {
	oid := r.uint32()
	if r.broken {
		return nil, nil
	}
	if !d.Open {
		return nil, fmt.Errorf("decoding the WAL: received a row outside of a transaction")
	}

	rel, known := d.relations[oid]
	if !known {
		return nil, fmt.Errorf("decoding the WAL: a row refers to table OID %d, which has no Relation message", oid)
	}

	rel.root = oid // also for a TRUNCATE, which has no Relation messages for partitions
	for i, heap := range d.describedOIDs {
		d.relations[heap].root = oid
		if i > 0 && d.Observer != nil {
			d.Observer.PartitionWritten(d.describedOIDs[i-1], heap, d.xid, d.CommitLSN)
		}
	}

	rel.addPartitions(d.Selector, d.describedOIDs)
	d.describedOIDs = d.describedOIDs[:0]
	d.row = rel

	if d.Names != nil && rel.namedAt != d.CommitLSN {
		rel.namedAt = d.CommitLSN
		rel.setName(d.Names.NameAt(oid, rel.message.tableName, rel.sentAt, d.CommitLSN))
	}
	if !rel.resolved && !rel.isStillSkipped(d.Skipped) {
		if err := d.applyCaptureRules(ctx, rel); err != nil {
			return nil, err
		}
	}
	if rel.table == nil {
		return nil, nil
	}
	return rel, nil
}

func (d *Decoder) appendChange(b *source.Batch, rel *relation, op kafkasync.Op, row, old []source.Value) {
	if d.commitLSNText == "" {
		d.commitLSNText = d.CommitLSN.String()
	}
	b.Changes = append(b.Changes, source.Change{
		Table: rel.table, Op: op, New: row, Old: old, Committed: d.committed, Place: d.commitLSNText, Xid: d.xid,
	})
}

// Epoch is 2000-01-01 UTC, the epoch of Postgres' timestamps, in microseconds since 1970.
const Epoch = 946_684_800_000_000

// timeFromPostgresMicros converts a timestamp of the server, in microseconds since Epoch.
func timeFromPostgresMicros(micros uint64) time.Time {
	return time.UnixMicro(int64(micros) + Epoch).UTC()
}
