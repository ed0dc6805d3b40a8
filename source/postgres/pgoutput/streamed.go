package pgoutput

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
)

// With the streaming option, the server sends a large transaction while it is in progress, in
// chunks between Stream Start and Stream Stop. Other transactions commit between the chunks.
//
// The chunks cannot be decoded yet: the transaction or a savepoint may be rolled back, and its
// schema changes are not visible in the catalog. So they are buffered, in a compact encoding (see
// streamed_packed.go). After Stream Commit, the buffer is decoded like any other transaction.

const (
	maxStreamedBytes = 16 << 20 // across all streamed transactions; the excess goes to files
	maxSavepoints    = 1 << 20  // subtransactions of one transaction, 24 bytes each
)

// streams holds the streamed transactions of a decoder.
type streams struct {
	running       map[uint32]*transaction // by id
	current       *transaction            // between Stream Start and Stream Stop; else nil
	replay        *replay                 // the committed transaction being decoded, or nil
	limit         int                     // overrides maxStreamedBytes in tests, unless 0
	record        []byte                  // reusable buffer
	relationCount uint64                  // number of Relation messages of this connection
}

// transaction is a streamed transaction that has not ended.
type transaction struct {
	id    uint32
	spool spool
	// savepoints holds the subtransactions in start order, which is also ID order. Rolling one back
	// discards everything after its start, because subtransactions nest.
	savepoints []savepoint
	tables     map[uint32]*streamedTable // by OID
	// table is the table OID of the last buffered row; a row record repeats the OID only when it
	// changes. 0 forces the next row to include it.
	table         uint32
	afterRelation bool  // the last record is a Relation message
	abandoned     error // why buffering was given up, or nil
}

// savepoint is a subtransaction, with the position of its first record.
type savepoint struct {
	id    uint32
	begin spoolPosition
}

// streamedTable is a table as a streamed transaction sees it.
type streamedTable struct {
	*bufferedColumns
	captured   bool
	message    string        // the Relation message
	at         spoolPosition // where the Relation message is in the spool
	arrivalSeq uint64        // sequence number of the Relation message on this connection
}

// InStream reports whether the server is sending a chunk of an in-progress transaction.
func (d *Decoder) InStream() bool { return d.streams.current != nil }

func (d *Decoder) handleStreamStart(r *reader) {
	id := r.uint32()
	first := r.byte() == 1
	if r.broken {
		return
	}

	t := d.streams.running[id]
	if t == nil || first {
		d.streams.discardTransaction(id) // left over if the server crashed before sending its end
		t = &transaction{id: id, tables: map[uint32]*streamedTable{}}
		if d.streams.running == nil {
			d.streams.running = map[uint32]*transaction{}
		}
		d.streams.running[id] = t
	}

	d.streams.current = t
	d.Open = true
}

// handleStreamAbort removes a transaction, or one of its subtransactions.
func (s *streams) handleStreamAbort(r *reader) {
	id := r.uint32()
	sub := r.uint32()

	t := s.running[id]
	switch {
	case r.broken || t == nil:
	case id == sub:
		s.discardTransaction(id)
	case t.abandoned == nil:
		t.rollBackSubtransaction(sub)
	}
}

func (s *streams) discardTransaction(id uint32) {
	if t := s.running[id]; t != nil {
		t.spool.free()
		delete(s.running, id)
	}
}

// Close frees the memory and the files of all streamed transactions.
func (d *Decoder) Close() {
	for id := range d.streams.running {
		d.streams.discardTransaction(id)
	}
	if d.streams.replay != nil {
		d.streams.replay.spool.free()
		d.streams.replay = nil
	}
}

// rollBackSubtransaction discards everything that was buffered since the subtransaction `sub`
// began.
func (t *transaction) rollBackSubtransaction(sub uint32) {
	// The subtraction handles ID wraparound.
	i, _ := slices.BinarySearchFunc(t.savepoints, sub, func(s savepoint, id uint32) int { return int(int32(s.id - id)) })
	if i == len(t.savepoints) {
		return
	}

	from := t.savepoints[i].begin
	t.savepoints = t.savepoints[:i]
	t.spool.truncateAt(from)

	for oid, table := range t.tables {
		if !table.at.before(from) {
			delete(t.tables, oid) // the server resends the table's Relation message
		}
	}

	t.table = 0
	t.afterRelation = false
}

// bufferMessage appends a message of the current streamed transaction to its spool.
func (d *Decoder) bufferMessage(kind byte, r *reader) error {
	if kind == 'M' || kind == 'O' {
		return nil // logical message, origin: not used
	}

	t := d.streams.current
	id := r.uint32() // ID of the transaction or subtransaction
	if kind == 'Y' {
		d.decodeTypeMessage(r) // the type information that we use never changes
		return nil
	}

	t.beginSubtransaction(id)
	if t.abandoned != nil {
		return nil //nolint:nilerr // the reason matters only if the transaction commits
	}

	var err error
	record := d.streams.record[:0]
	switch kind {
	case 'R':
		record = d.bufferRelation(record, t, r)
	case 'T':
		record = appendLengthPrefixed(append(record, kind), r.rest)
		t.afterRelation = false
	case 'I', 'U', 'D':
		record, err = t.bufferRow(record, kind, r)
	default:
		err = fmt.Errorf("decoding the WAL: unknown message type %q in a streamed transaction", kind)
	}
	if err != nil || r.broken {
		return err
	}

	d.streams.record = record
	if len(record) > 0 && t.spool.write(record) {
		d.streams.spillLargestTransactions(d.TempDir)
	}
	return nil
}

// beginSubtransaction records where a subtransaction starts.
func (t *transaction) beginSubtransaction(id uint32) {
	n := len(t.savepoints)
	switch {
	case id == t.id || n > 0 && int32(id-t.savepoints[n-1].id) <= 0:
	case n == maxSavepoints:
		t.abandonBuffering(fmt.Errorf("the transaction has more than %d savepoints", maxSavepoints))
	default:
		t.savepoints = append(t.savepoints, savepoint{id, t.spool.end()})
	}
}

// abandonBuffering frees a transaction whose messages cannot be buffered. If it commits, it has to
// be read again.
func (t *transaction) abandonBuffering(why error) {
	t.spool.free()
	t.savepoints = nil
	t.tables = nil
	t.abandoned = why
}

// bufferRelation appends a Relation message to record, with a mask of the columns that buffered
// rows include. It skips a message that the transaction already has, because the server resends all
// Relation messages after each rollback to a savepoint.
func (d *Decoder) bufferRelation(record []byte, t *transaction, r *reader) []byte {
	message := r.rest
	m := parseRelation(r, d.Charset)
	d.streams.relationCount++
	known := t.tables[m.oid]
	switch {
	case r.broken:
		return record
	case known != nil && known.message == string(message):
		known.arrivalSeq = d.streams.relationCount
		return record
	}

	table := &streamedTable{
		bufferedColumns: d.chooseColumnsToBuffer(&m), captured: d.Selector.Captures(m.tableName), message: string(message), at: t.spool.end(), arrivalSeq: d.streams.relationCount,
	}
	t.tables[m.oid] = table
	t.table = 0
	t.afterRelation = true

	record = appendLengthPrefixed(append(record, 'R'), table.keep)
	return appendLengthPrefixed(record, message)
}

// bufferRow appends a compact encoding of a row, without its unwanted columns, to the given byte
// slice. It appends nothing for a table that is not captured, or for an update of only ignored
// columns.
//
// The first row after a Relation message is always kept. The decoder needs that row's table OID to
// tell whether the Relation message described a table or a partition.
func (t *transaction) bufferRow(record []byte, kind byte, r *reader) ([]byte, error) {
	oid := r.uint32()
	table := t.tables[oid]
	switch {
	case r.broken:
		return record, nil
	case table == nil:
		return record, fmt.Errorf("decoding the WAL: a row refers to table OID %d, which has no Relation message in its streamed transaction", oid)
	case !table.captured && !t.afterRelation:
		return record, nil
	}

	skip := kind == 'U' && changesOnlyIgnoredColumns(*r, table.ignored)
	if skip && !t.afterRelation {
		return record, nil
	}

	t.afterRelation = false
	if t.table != oid {
		record = binary.BigEndian.AppendUint32(append(record, 't'), oid)
		t.table = oid
	}

	if skip {
		return append(record, ignoredUpdateMarker), nil
	}
	return table.packRow(append(record, kind), kind, r)
}

// spillLargestTransactions moves the largest transactions to files until the total is within the
// limit.
func (s *streams) spillLargestTransactions(dir string) {
	limit := cmp.Or(s.limit, maxStreamedBytes)
	for {
		var held int
		var largest *transaction
		for _, t := range s.running {
			held += t.spool.memoryBytes
			if largest == nil || t.spool.memoryBytes > largest.spool.memoryBytes {
				largest = t
			}
		}

		if held <= limit {
			return
		}
		if err := largest.spool.moveToFile(dir); err != nil {
			largest.abandonBuffering(fmt.Errorf("writing the transaction's changes to a spool file: %w", err))
		}
	}
}
