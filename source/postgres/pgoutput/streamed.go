package pgoutput

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// A server that was asked for streaming sends a large transaction while it runs, in pieces between Stream Start and Stream
// Stop. Other transactions commit between them. How the transaction ends is not known yet: all of it, or a savepoint, may be
// rolled back, and the catalog does not show its schema changes. So its messages are only kept, in packed form. Stream Commit
// begins the replay, which decodes them like those of any other transaction.

const (
	maxStreamedBytes = 16 << 20 // for all streamed transactions; what is more goes into files
	maxSavepoints    = 1 << 20  // subtransactions of one transaction, 24 bytes each
)

// streams holds the streamed transactions of a decoder.
type streams struct {
	running map[uint32]*transaction // by id
	current *transaction            // between Stream Start and Stream Stop; else nil
	replay  *replay                 // of a transaction that has committed; nil: none
	limit   int                     // instead of maxStreamedBytes, for tests; 0: that
	record  []byte                  // the memory of the last record
	arrived uint64                  // number of Relation messages of this connection
}

// transaction is a streamed transaction that has not ended.
type transaction struct {
	id    uint32
	spool spool
	// savepoints holds subtransactions in the order in which they began, which is also that of their ids. Everything after the
	// beginning of a subtransaction is rolled back with it, because a session has only one at a time.
	savepoints []savepoint
	tables     map[uint32]*described // by oid
	table      uint32                // of the last row in the spool; 0: the next one names its table
	announced  bool                  // the last record is a Relation message
	lost       error                 // why its messages are not kept any more; nil: they are
}

// savepoint is a subtransaction, and the place of its first record.
type savepoint struct {
	id    uint32
	begin mark
}

// described is a table as the transaction sees it.
type described struct {
	*layout
	captured bool
	message  string // the Relation message
	at       mark   // of its record
	arrived  uint64 // its number among the Relation messages of the connection
}

// InStream reports whether the server is sending a piece of a transaction that has not ended.
func (d *Decoder) InStream() bool { return d.streams.current != nil }

func (d *Decoder) streamStart(r *reader) {
	id, first := r.uint32(), r.byte() == 1
	if r.broken {
		return
	}
	t := d.streams.running[id]
	if t == nil || first {
		d.forget(id) // of a server that crashed and did not send its end
		t = &transaction{id: id, tables: map[uint32]*described{}}
		if d.streams.running == nil {
			d.streams.running = map[uint32]*transaction{}
		}
		d.streams.running[id] = t
	}
	d.streams.current, d.Open = t, true
}

func (d *Decoder) streamStop() { d.streams.current, d.Open = nil, false }

// streamAbort removes a transaction, or one of its subtransactions.
func (d *Decoder) streamAbort(r *reader) {
	id, sub := r.uint32(), r.uint32()
	t := d.streams.running[id]
	switch {
	case r.broken || t == nil:
	case id == sub:
		d.forget(id)
	case t.lost == nil:
		t.rollBack(sub)
	}
}

func (d *Decoder) forget(id uint32) {
	if t := d.streams.running[id]; t != nil {
		t.spool.free()
		delete(d.streams.running, id)
	}
}

// Close frees the memory and the files of all streamed transactions.
func (d *Decoder) Close() {
	for id := range d.streams.running {
		d.forget(id)
	}
	if d.streams.replay != nil {
		d.streams.replay.spool.free()
		d.streams.replay = nil
	}
}

// rollBack removes everything since the beginning of a subtransaction.
func (t *transaction) rollBack(sub uint32) {
	i, _ := slices.BinarySearchFunc(t.savepoints, sub, func(s savepoint, id uint32) int { return int(int32(s.id - id)) }) // ids wrap around
	if i == len(t.savepoints) {
		return
	}
	from := t.savepoints[i].begin
	t.savepoints = t.savepoints[:i]
	t.spool.cut(from)
	for oid, table := range t.tables {
		if !table.at.before(from) {
			delete(t.tables, oid) // the server describes it again
		}
	}
	t.table, t.announced = 0, false
}

// keep puts a message of the current transaction aside.
func (d *Decoder) keep(kind byte, r *reader) error {
	if kind == 'M' || kind == 'O' {
		return nil // logical message, origin: not used
	}
	t, id := d.streams.current, r.uint32() // of the subtransaction, or the transaction's own
	if kind == 'Y' {
		d.typeName(r) // what is used of a type never changes
		return nil
	}
	if t.begin(id); t.lost != nil {
		return nil //nolint:nilerr // the reason matters only if the transaction commits
	}
	record, err := d.streams.record[:0], error(nil)
	switch kind {
	case 'R':
		record = d.keepRelation(record, t, r)
	case 'T':
		record = appendSized(append(record, kind), r.rest)
		t.announced = false
	case 'I', 'U', 'D':
		record, err = t.keepRow(record, kind, r)
	default:
		err = fmt.Errorf("decoding the WAL: unknown message type %q in a streamed transaction", kind)
	}
	if err != nil || r.broken {
		return err
	}
	if d.streams.record = record; len(record) > 0 && t.spool.write(record) {
		d.limitMemory()
	}
	return nil
}

// begin notes where a subtransaction begins.
func (t *transaction) begin(id uint32) {
	n := len(t.savepoints)
	switch {
	case id == t.id || n > 0 && int32(id-t.savepoints[n-1].id) <= 0:
	case n == maxSavepoints:
		t.lose(fmt.Errorf("the transaction has more than %d savepoints", maxSavepoints))
	default:
		t.savepoints = append(t.savepoints, savepoint{id, t.spool.end()})
	}
}

// lose frees the memory of a transaction whose messages cannot be kept. If it commits, it has to be read again.
func (t *transaction) lose(why error) {
	t.spool.free()
	t.savepoints, t.tables, t.lost = nil, nil, why
}

// keepRelation appends a table and its layout. It appends nothing if the transaction has the same description already: after
// each rollback to a savepoint, the server describes all tables again.
func (d *Decoder) keepRelation(record []byte, t *transaction, r *reader) []byte {
	message := r.rest
	m := parseRelation(r)
	d.streams.arrived++
	known := t.tables[m.oid]
	switch {
	case r.broken:
		return record
	case known != nil && known.message == string(message):
		known.arrived = d.streams.arrived
		return record
	}
	table := &described{
		layout: d.layoutOf(&m), captured: d.Selector.Captures(m.tableName()), message: string(message), at: t.spool.end(), arrived: d.streams.arrived,
	}
	t.tables[m.oid] = table
	t.table, t.announced = 0, true
	record = appendSized(append(record, 'R'), table.keep)
	return appendSized(record, message)
}

// keepRow appends a row in packed form. Rows that no rule captures are left out, except for the first one after a description: it
// tells whether a partition was described, or a table of its own.
func (t *transaction) keepRow(record []byte, kind byte, r *reader) ([]byte, error) {
	oid := r.uint32()
	table := t.tables[oid]
	switch {
	case r.broken:
		return record, nil
	case table == nil:
		return record, fmt.Errorf("decoding the WAL: a row refers to table OID %d, which has no Relation message in its streamed transaction", oid)
	case !table.captured && !t.announced:
		return record, nil
	}
	skip := kind == 'U' && onlyIgnored(*r, table.ignored)
	if skip && !t.announced {
		return record, nil
	}
	t.announced = false
	if t.table != oid {
		record = binary.BigEndian.AppendUint32(append(record, 't'), oid)
		t.table = oid
	}
	if skip {
		return append(record, ignored), nil
	}
	return table.pack(append(record, kind), kind, r)
}

// limitMemory moves the largest transactions to files while all together take too much memory.
func (d *Decoder) limitMemory() {
	limit := d.streams.limit
	if limit == 0 {
		limit = maxStreamedBytes
	}
	for {
		held, largest := 0, (*transaction)(nil)
		for _, t := range d.streams.running {
			held += t.spool.held
			if largest == nil || t.spool.held > largest.spool.held {
				largest = t
			}
		}
		if held <= limit {
			return
		}
		if err := largest.spool.moveToFile(d.Folder); err != nil {
			largest.lose(fmt.Errorf("writing the transaction's changes to a spool file: %w", err))
		}
	}
}
