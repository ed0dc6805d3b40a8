package route

import (
	"bytes"
	"hash/maphash"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Buffer holds the memory that Append reuses between calls: the bytes of the messages, and the
// cached message layout of each table. Reset frees neither. The zero Buffer is ready to use. A
// Buffer is not safe for concurrent use, so each caller of Append needs its own.
type Buffer struct {
	bytes []byte
	last  *tableMessageLayout            // cached, because consecutive rows are mostly from one table
	plans map[string]*tableMessageLayout // by table name; a schema change replaces the plan

	sentRows rowsSentInTransaction
	// TouchQueries holds the touch queries collected since the last Reset. They select the rows
	// of other tables that the changes republish; see TouchRule.
	TouchQueries TouchQuerySet
	// Unknown holds the tables whose messages since the last Reset lack a tracked change.
	Unknown map[string]UnknownChange
}

// Reset lets the Buffer reuse the bytes of all messages.
func (b *Buffer) Reset() {
	b.bytes = b.bytes[:0]
	b.TouchQueries = TouchQuerySet{}
	b.Unknown = nil
}

// bytesFromOffset returns b.bytes[at:]. The result has no spare capacity, so that appending to it
// cannot overwrite the next message. When b.bytes grows, earlier messages keep the old array alive.
func (b *Buffer) bytesFromOffset(at int) []byte { return b.bytes[at:len(b.bytes):len(b.bytes)] }

// messageLayoutFor returns the cached message layout of a table, and builds the layout if the table
// or its schema is new.
func (b *Buffer) messageLayoutFor(r *Router, table *source.Table) (*tableMessageLayout, error) {
	if p := b.last; p != nil && p.table == table && p.router == r {
		return p, nil
	}

	p := b.plans[table.Name]
	if p == nil || p.table != table || p.router != r {
		var err error
		if p, err = r.reserveTopicAndBuildLayout(table); err != nil {
			return nil, err
		}
		if p.ancestors, err = r.layoutsOfAncestors(table); err != nil {
			return nil, err
		}

		if b.plans == nil {
			b.plans = map[string]*tableMessageLayout{}
		}
		b.plans[table.Name] = p

		if p.isTouchTarget || len(p.rule.Touches) > 0 {
			r.outdated.Store(true) // the table may have been altered
		}
	}

	b.last = p
	return p, nil
}

// maxSentRowsBytes limits the memory of rowsSentInTransaction, in bytes. At the limit the set is
// cleared. The transaction may then publish a row a second time, which only costs a duplicate
// message.
const maxSentRowsBytes = 4 << 20

// rowsSentInTransaction holds the rows for which the current transaction already has a message, so
// that changing 100 variants of a product republishes the product only once. One message is enough,
// because the consumer loads the row from the database after the commit, and so sees all changes of
// the transaction.
type rowsSentInTransaction struct {
	position string // of the transaction
	seed     maphash.Seed
	rows     map[uint64][2]int // by hash: each row's start and end index in the field bytes
	bytes    []byte
}

// addIfNew adds m's row to the set. It reports whether m is the first message for that row in its
// transaction.
func (r *rowsSentInTransaction) addIfNew(m *kafkasync.Message) bool {
	if m.Pos == "" {
		return true // not from the WAL or binlog
	}
	if m.Pos != r.position || len(r.bytes) > maxSentRowsBytes {
		r.beginTransaction(m.Pos)
	}

	at := len(r.bytes)
	for _, part := range [...][]byte{m.Key, m.Value} {
		r.bytes = append(append(r.bytes, part...), 0)
	}
	r.bytes = append(append(append(r.bytes, m.Table...), 0), m.For...)

	hash := maphash.Bytes(r.seed, r.bytes[at:])
	if known, found := r.rows[hash]; found && bytes.Equal(r.bytes[known[0]:known[1]], r.bytes[at:]) {
		r.bytes = r.bytes[:at]
		return false
	}

	r.rows[hash] = [2]int{at, len(r.bytes)}
	return true
}

func (r *rowsSentInTransaction) beginTransaction(position string) {
	const small = 1000 // clearing a large map is slow even if it is nearly empty
	if r.rows == nil || len(r.rows) > small {
		r.rows = map[uint64][2]int{}
		r.seed = maphash.MakeSeed()
	}

	clear(r.rows)
	r.position = position
	r.bytes = r.bytes[:0]
}
