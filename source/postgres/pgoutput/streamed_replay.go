package pgoutput

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// replay holds the state for decoding a buffered transaction after its commit. Such a transaction
// has its own Relation messages, so the decoder starts with an empty relation cache. The field
// `relations` saves the decoder's normal cache, which is restored at the end.
type replay struct {
	*transaction
	end       pglogrepl.LSN
	relations relationsByOID
	rest      reader                      // unread part of the current block
	layouts   map[uint32]*bufferedColumns // by table OID, from its latest Relation message
	table     uint32                      // table OID for row records that omit it
	message   []byte                      // the current message; its memory is reused
}

// errOmitted is the error for a wanted column that was omitted when the transaction was buffered.
var errOmitted = errors.New("the transaction's buffered changes lack a column that is now required")

// handleStreamCommit begins the replay of a transaction.
func (d *Decoder) handleStreamCommit(ctx context.Context, r *reader) error {
	id := r.uint32()
	r.byte() // flags
	commit := pglogrepl.LSN(r.uint64())
	end := pglogrepl.LSN(r.uint64())
	committed := timeFromPostgresMicros(r.uint64())
	if r.broken {
		return nil
	}

	t := d.streams.running[id]
	if t == nil { // it had no changes
		d.End = end
		return nil
	}
	delete(d.streams.running, id)

	d.CommitLSN = commit
	d.committed = committed
	d.xid = id
	d.Open = true
	d.commitLSNText = ""

	d.streams.replay = &replay{transaction: t, end: end, relations: d.relations, layouts: map[uint32]*bufferedColumns{}}
	d.relations = nil
	d.describedOIDs = nil

	if t.abandoned == nil {
		t.abandoned = t.checkNoRolledBackSavepoints(ctx, d.Transactions)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return d.failAndDisableStreaming(t.abandoned)
}

// checkNoRolledBackSavepoints returns an error if changes of a rolled-back savepoint are still
// buffered. The server normally reports such a rollback with Stream Abort. It fails to do so if it
// has spilled more than 4096 of the savepoint's changes to disk. The server spills what it cannot
// stream yet: changes from before the connection's start position, and the chunks of a
// multi-megabyte value.
func (t *transaction) checkNoRolledBackSavepoints(ctx context.Context, server Transactions) error {
	if server == nil || len(t.savepoints) == 0 {
		return nil
	}

	rolledBack, err := server.AnyRolledBack(ctx, slicesx.Map(t.savepoints, func(s savepoint) uint32 { return s.id }))
	if err == nil && rolledBack {
		err = errors.New("the server has not reported which of the transaction's savepoints were rolled back")
	}
	return err
}

// IsDecodingBufferedTx reports whether a buffered transaction has committed and is being decoded.
// Until it is false, call DecodeNextBufferedMessage and not Decode.
func (d *Decoder) IsDecodingBufferedTx() bool { return d.streams.replay != nil }

// BufferedBytesLeft returns how many buffered bytes of the committed transaction remain to be
// decoded.
func (d *Decoder) BufferedBytesLeft() int {
	p := d.streams.replay
	if p == nil {
		return 0
	}

	left := len(p.rest.rest)
	for i := range p.spool.blocks {
		left += p.spool.blocks[i].size
	}
	return left
}

// DecodeNextBufferedMessage decodes the next message of a committed transaction.
func (d *Decoder) DecodeNextBufferedMessage(ctx context.Context, b *source.Batch) error {
	p := d.streams.replay
	for len(p.rest.rest) == 0 {
		block, err := p.spool.readBlock()
		if errors.Is(err, io.EOF) {
			d.finishBufferedTransaction()
			return nil
		}
		if err != nil {
			return d.failAndDisableStreaming(fmt.Errorf("reading the transaction's changes from a spool file: %w", err))
		}
		p.rest = reader{rest: block}
	}

	p.unpackNextMessage()
	if p.rest.broken {
		return d.failAndDisableStreaming(errors.New("the transaction's buffered changes are damaged"))
	}

	err := d.Decode(ctx, b, p.message)
	if errors.Is(err, errOmitted) {
		return d.failAndDisableStreaming(err)
	}
	return err
}

// failAndDisableStreaming returns an error that ends the stream, and makes the next stream read the
// transaction again without the streaming option. It does nothing if `why` is nil.
func (d *Decoder) failAndDisableStreaming(why error) error {
	if why == nil {
		return nil
	}
	if d.Unstreamed != nil {
		d.Unstreamed.Store(uint64(d.streams.replay.end))
	}
	return fmt.Errorf("a large transaction has committed, and must be read from the WAL again: %w", why)
}

// unpackNextMessage unpacks the transaction's next message into rp.message.
func (rp *replay) unpackNextMessage() {
	r := &rp.rest
	kind := r.byte()
	if kind == 't' {
		rp.table = r.uint32()
		kind = r.byte()
	}

	rp.message = append(rp.message[:0], kind)
	switch kind {
	case 'R':
		keep := r.take(int(r.uvarint()))
		message := r.take(int(r.uvarint()))
		if len(message) >= 4 {
			rp.layouts[binary.BigEndian.Uint32(message)] = newBufferedColumns(bytes.Clone(keep))
		}
		rp.message = append(rp.message, message...)
	case 'T':
		rp.message = append(rp.message, r.take(int(r.uvarint()))...)
	case ignoredUpdateMarker:
		rp.message = binary.BigEndian.AppendUint32(rp.message, rp.table)
	default:
		l := rp.layouts[rp.table]
		if l == nil {
			r.broken = true
			return
		}
		rp.message = l.unpackRow(binary.BigEndian.AppendUint32(rp.message, rp.table), kind, r)
	}
}

// finishBufferedTransaction ends the replay, and merges the transaction's Relation messages into
// the decoder's normal cache. If both describe a table, the message that arrived last wins, because
// the server does not describe a table again unless it has changed.
func (d *Decoder) finishBufferedTransaction() {
	p := d.streams.replay
	if p.relations == nil {
		p.relations = relationsByOID{}
	}

	for oid, rel := range d.relations {
		rel.arrivalSeq = 0 // stays 0 if its Relation message was rolled back
		if table := p.tables[oid]; table != nil {
			rel.arrivalSeq = table.arrivalSeq
		}

		known := p.relations[oid]
		if known != nil && known.arrivalSeq > rel.arrivalSeq {
			known, rel = rel, known
		}
		if known != nil && !rel.message.primaryKeyDiffers(&known.message) {
			rel.addPartitions(d.Selector, known.partitions)
		}
		p.relations[oid] = rel
	}

	d.relations = p.relations
	d.describedOIDs = nil

	p.spool.free()
	d.End = p.end
	d.Open = false
	d.streams.replay = nil
}
