// Package pgoutput decodes the messages of the pgoutput plugin, protocol version 1 or 2
// (PostgreSQL manual, "Logical Replication Message Formats"), into batches of package source.
//
// A Decoder has no connection. It asks its Catalog for metadata that the WAL does not contain. The server sends values in
// text or binary format, and both produce the same source.Value. A change that cannot be decoded is an error, and is never skipped.
//
// The package does not use the parser of pglogrepl, which parses the messages but neither decodes column values nor spools
// streamed transactions to disk.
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

// Catalog provides what the log does not contain. It is queried only after a schema change.
type Catalog interface {
	// Describe returns the present definition of a table, the zero Definition if the table does not exist.
	Describe(ctx context.Context, table uint32) (source.Definition, error)
	// Textual reports whether the binary form of a user-defined type is its text.
	Textual(ctx context.Context, oid uint32) (bool, error)
	// LastKey returns the last known primary key of a table that may have been dropped, or have another key now. It is the last one that
	// fits accepts; a nil fits accepts all. LastKey returns nil if there is none.
	LastKey(table uint32, fits func(key []string) bool) []string
}

// Skipped decides about rows of captured tables that are skipped. It sees to it that a gap stands for them.
type Skipped interface {
	// Generation returns a number that changes when earlier decisions have to be made again.
	Generation() uint64
	// Skips reports whether the rows of a table are skipped.
	Skips(ctx context.Context, oid uint32, name string) (bool, error)
	// GivesUp returns nil if a row of a table is skipped because it cannot be decoded for the reason why, a Fault of class Stop. Else it
	// returns the error with which reading has to end, mostly why.
	GivesUp(ctx context.Context, oid uint32, name string, why error) error
}

// Transactions knows how transactions have ended.
type Transactions interface {
	// RolledBack reports whether any of these transactions was rolled back, or is so old that the server does not know.
	RolledBack(ctx context.Context, ids []uint32) (bool, error)
}

// Decoder decodes the messages of one stream, in their order. It looks only at the
// columns that are wanted and allocates nothing per row. Selector and Catalog must be set.
type Decoder struct {
	Selector source.Selector
	Catalog  Catalog
	Skipped  Skipped // nil: no rows are skipped
	// Transactions is asked about the savepoints of streamed transactions. nil: they are not checked.
	Transactions Transactions

	Binary   bool         // the server was asked for binary output
	TextOnly *atomic.Bool // set if a column cannot be decoded from binary output, so that the next stream must be text; may be nil
	Folder   string       // for files with the changes of streamed transactions; "": the system's
	// Unstreamed is set to the end of a streamed transaction whose changes could not be kept. The next connection must not ask for streaming
	// if it starts before that. It may be nil.
	Unstreamed *atomic.Uint64

	Open      bool          // between Begin and Commit, in a piece of a streamed transaction, and during a replay
	CommitLSN pglogrepl.LSN // of the transaction
	End       pglogrepl.LSN // of the last complete transaction, or of log after it that the caller knows to hold no changes

	relations map[uint32]*relation
	row       *relation           // of the message that is being decoded; nil: it has no row
	described []uint32            // tables described since the last row: that of the next row, then its partition
	types     map[uint32]typeName // of user-defined types, also those of extensions
	committed time.Time
	xid       uint32 // of the transaction, never of one of its savepoints
	place     string // of the transaction, made when its first change needs it
	streams   streams
}

// Decode adds one message to the batch.
func (d *Decoder) Decode(ctx context.Context, b *source.Batch, message []byte) error {
	r := &reader{rest: message}
	var err error
	kind := r.byte()
	switch {
	case kind == 'E':
		d.streamStop()
	case d.InStream():
		err = d.keep(kind, r)
	default:
		whole := len(b.Changes)
		d.row = nil
		if err = d.decode(ctx, b, kind, r); err != nil {
			b.Changes = b.Changes[:whole]
			return d.giveUp(ctx, err)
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

// giveUp returns nil if the row that is being decoded is skipped because of an error, else an error.
func (d *Decoder) giveUp(ctx context.Context, why error) error {
	if d.Skipped == nil || d.row == nil || kafkasync.ClassOf(why) != kafkasync.Stop {
		return why
	}
	return d.Skipped.GivesUp(ctx, d.row.message.oid, d.row.message.tableName(), why)
}

func (d *Decoder) decode(ctx context.Context, b *source.Batch, kind byte, r *reader) (err error) {
	switch kind {
	case 'B':
		d.begin(r)
	case 'C':
		d.commit(r)
	case 'S':
		d.streamStart(r)
	case 'A':
		d.streamAbort(r)
	case 'c':
		err = d.streamCommit(ctx, r)
	case 'I':
		err = d.insert(ctx, b, r)
	case 'U':
		err = d.update(ctx, b, r)
	case ignored:
		_, err = d.rowOf(ctx, r)
	case 'D':
		err = d.delete(ctx, b, r)
	case 'T':
		err = d.truncate(ctx, b, r)
	case 'R':
		d.relation(r)
	case 'Y':
		d.typeName(r)
	case 'M', 'O': // logical message, origin: not used
	default:
		err = fmt.Errorf("decoding the WAL: unknown message type %q", kind)
	}
	return err
}

func (d *Decoder) begin(r *reader) {
	d.CommitLSN = pglogrepl.LSN(r.uint64())
	d.committed = pgTime(r.uint64())
	d.xid = r.uint32()
	d.Open, d.place = true, ""
}

func (d *Decoder) commit(r *reader) {
	r.byte()   // flags
	r.uint64() // LSN of the commit record
	d.End = pglogrepl.LSN(r.uint64())
	d.Open = false
}

func (d *Decoder) insert(ctx context.Context, b *source.Batch, r *reader) error {
	rel, err := d.rowOf(ctx, r)
	if rel == nil || err != nil {
		return err
	}
	if err := want(r, 'N'); err != nil {
		return err
	}
	row, err := rel.row(b, r, false)
	d.change(b, rel, kafkasync.Created, row, nil)
	return err
}

func (d *Decoder) update(ctx context.Context, b *source.Batch, r *reader) error {
	rel, err := d.rowOf(ctx, r)
	if rel == nil || err != nil {
		return err
	}
	if err := d.requireKeys(rel); err != nil {
		return err
	}
	var old []source.Value
	if onlyIgnored(*r, rel.ignored) {
		return nil
	}
	kind := r.byte()
	if kind == 'K' || kind == 'O' {
		if old, err = rel.oldRow(b, r, kind); err != nil {
			return err
		}
		kind = r.byte()
	}
	if kind != 'N' {
		return fmt.Errorf("decoding the WAL: an update has the unexpected tuple type %q", kind)
	}
	row, err := rel.row(b, r, false)
	d.change(b, rel, kafkasync.Updated, row, old)
	return err
}

func (d *Decoder) delete(ctx context.Context, b *source.Batch, r *reader) error {
	rel, err := d.rowOf(ctx, r)
	if rel == nil || err != nil {
		return err
	}
	if err := d.requireKeys(rel); err != nil {
		return err
	}
	kind := r.byte()
	if kind != 'K' && kind != 'O' {
		return fmt.Errorf("decoding the WAL: a delete has the unexpected tuple type %q", kind)
	}
	old, err := rel.oldRow(b, r, kind)
	d.change(b, rel, kafkasync.Deleted, nil, old)
	return err
}

func (d *Decoder) truncate(ctx context.Context, b *source.Batch, r *reader) error {
	n := int(r.uint32())
	r.byte()                      // options: cascade, restart identity
	d.described = d.described[:0] // a truncate may name several tables, none of them a partition of another
	for range n {
		rel, err := d.rowOf(ctx, r)
		if err != nil {
			err = d.giveUp(ctx, err) // of this table alone
		}
		if err != nil || r.broken {
			return err
		}
		if rel != nil {
			d.change(b, rel, kafkasync.Truncated, nil, nil)
		}
	}
	return nil
}

func (d *Decoder) relation(r *reader) {
	m := parseRelation(r)
	if r.broken {
		return // decode reports it
	}
	d.streams.arrived++
	rel := &relation{message: m, arrived: d.streams.arrived}
	if before := d.relations[m.oid]; before != nil {
		rel.root = before.root
		if !m.replacesKey(&before.message) {
			rel.partitions = before.partitions // the server does not describe them again
		}
	}
	if d.relations == nil {
		d.relations = map[uint32]*relation{}
	}
	d.relations[m.oid] = rel
	d.described = append(d.described, m.oid)
}

// rowOf reads the table's oid at the start of a row message. It returns the relation, or nil if its rows are not wanted.
func (d *Decoder) rowOf(ctx context.Context, r *reader) (*relation, error) {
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
	rel.root = oid // also at a truncate, which describes no partitions
	for _, heap := range d.described {
		d.relations[heap].root = oid
	}
	d.addPartitions(rel, d.described)
	d.described = d.described[:0]
	d.row = rel
	if !rel.resolved && !d.skips(rel) {
		if err := d.resolve(ctx, rel); err != nil {
			return nil, err
		}
	}
	if rel.table == nil {
		return nil, nil
	}
	return rel, nil
}

func (d *Decoder) change(b *source.Batch, rel *relation, op kafkasync.Op, row, old []source.Value) {
	if d.place == "" {
		d.place = d.CommitLSN.String()
	}
	b.Changes = append(b.Changes, source.Change{
		Table: rel.table, Op: op, New: row, Old: old, Committed: d.committed, Place: d.place, Xid: d.xid,
	})
}

// oldRow decodes the row before the change. A tuple of kind K holds only the replica
// identity, whose columns are NOT NULL; the server sends all other columns as nulls. So each null means
// that the log does not hold the column. The flags in the Relation message would not do: those of a partitioned
// table do not tell the replica identities of its partitions.
func (rel *relation) oldRow(b *source.Batch, r *reader, kind byte) ([]source.Value, error) {
	row, err := rel.row(b, r, true)
	if err != nil || kind == 'O' {
		return row, err
	}
	for i := range row {
		if row[i].Kind == source.Null {
			row[i] = source.Value{}
		}
	}
	return row, nil
}

// row decodes the wanted columns of a tuple. If whole is set, it reads up to the
// tuple's end, because another tuple follows.
func (rel *relation) row(b *source.Batch, r *reader, whole bool) ([]source.Value, error) {
	n := int(r.uint16())
	if n != len(rel.columns) {
		if r.broken {
			return nil, nil
		}
		return nil, fmt.Errorf("decoding the WAL: a row of %s has %d columns, but the Relation message has %d", rel.table.Name, n, len(rel.columns))
	}
	row := b.Row(len(rel.table.Columns))
	for i := range rel.columns {
		if i > rel.last && !whole {
			return row, nil
		}
		c := &rel.columns[i]
		before := *r
		value, err := c.value(b, r)
		if err != nil && c.optional {
			if _, raw := before.field(); raw != nil {
				value, err = source.Value{Kind: source.Undecoded, Bytes: b.Copy(raw)}, nil
			}
		}
		if err != nil {
			return nil, fmt.Errorf("decoding the WAL: column %q of %s: %w", c.name, rel.table.Name, err)
		}
		if c.slot >= 0 {
			row[c.slot] = value
		}
	}
	return row, nil
}

// value reads one column of a tuple, and decodes it if it is wanted.
func (c *column) value(b *source.Batch, r *reader) (source.Value, error) {
	switch kind := r.byte(); kind {
	case 'n':
		return source.Value{Kind: source.Null}, nil
	case 'u': // unchanged TOAST
		return source.Value{}, nil
	case omitted:
		if c.slot < 0 {
			return source.Value{}, nil
		}
		if c.optional {
			return source.Value{Kind: source.Undecoded}, nil
		}
		return source.Value{}, errOmitted
	case 't':
		text := r.take(int(r.uint32()))
		if c.slot < 0 || r.broken {
			return source.Value{}, nil
		}
		return c.text(b, text)
	case 'b':
		wire := r.take(int(r.uint32()))
		if c.slot < 0 || r.broken {
			return source.Value{}, nil
		}
		return c.binary(b, wire)
	default:
		if r.broken {
			return source.Value{}, nil
		}
		return source.Value{}, fmt.Errorf("unknown column format %q", kind)
	}
}

// want reads the kind of the next tuple, and returns an error if it is another one.
func want(r *reader, kind byte) error {
	if got := r.byte(); got != kind && !r.broken {
		return fmt.Errorf("decoding the WAL: the tuple type is %q, but %q was expected", got, kind)
	}
	return nil
}

// Epoch is 2000-01-01 UTC, the epoch of Postgres' timestamps, in microseconds since 1970.
const Epoch = 946_684_800_000_000

// pgTime converts a timestamp of the server, in microseconds since Epoch.
func pgTime(micros uint64) time.Time { return time.UnixMicro(int64(micros) + Epoch).UTC() }
