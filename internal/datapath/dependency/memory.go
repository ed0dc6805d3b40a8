package dependency

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// maxJoinValueBytes is the longest join value that is remembered. Of a longer one, and of any other
// value that is longer than a hash, only the hash is kept.
const maxJoinValueBytes = 1024

// memory remembers the values that stores read from recently changed rows. It supplies the old row,
// which Postgres does not log under the default replica identity.
//
// It must see every change of its tables, once and in order. So it never outlives a run of the
// pipeline: the next run replays changes, and would find that they change nothing. Only the
// goroutine that publishes the change stream uses it, except for the field missed.
type memory struct {
	missed atomic.Bool    // a gap has made the rows unreliable
	rows   recent[[]byte] // encoded by encodeRow
	epochs uint64

	key, encoded []byte
	before, old  []source.Value
	hash         [sha256.Size]byte
}

// tableMemory says how the rows of one version of a table are remembered.
type tableMemory struct {
	table   *source.Table
	epoch   uint64 // starts each key, so that a new epoch forgets the table's rows
	key     []int  // offsets of the replica identity; nil if rows are not remembered
	columns []int  // offsets of the columns whose old values are not logged
	limits  []int  // for each of columns, the longest value that is kept whole
}

// inheritMemory keeps the remembered rows of the tables that before has also tracked. Otherwise
// each reindex of one store would make every busy row of all stores count as changed again.
func (g *trackedGenerations) inheritMemory(before *trackedGenerations) {
	if before == nil {
		return
	}

	g.memory = before.memory
	for name, old := range before.tablesInUse() {
		table := g.tableNamed(name)
		// Of a new join column, only hashes may have been kept.
		if old != nil && table != nil && slices.Equal(old.joinColumns(), table.joinColumns()) {
			table.memory = old.memory
		}
	}
}

func (m *memory) newTableMemory(table *source.Table, joinColumns []string) tableMemory {
	m.epochs++
	t := tableMemory{table: table, epoch: m.epochs}
	if len(table.OldUnknown) == 0 {
		return t
	}

	for _, name := range table.Identity {
		t.key = append(t.key, slices.Index(table.Columns, name))
	}

	for _, name := range table.OldUnknown {
		limit := sha256.Size
		if slices.Contains(joinColumns, name) {
			limit = maxJoinValueBytes
		}
		t.columns = append(t.columns, slices.Index(table.Columns, name))
		t.limits = append(t.limits, limit)
	}
	return t
}

// exchange remembers a changed row, and returns its previous values by column, or nil if the row
// was not remembered. Only the columns in Table.OldUnknown are set. A value of which only the hash
// is known is Undecoded, unless it equals the new value. The result is valid until the next call.
func (m *memory) exchange(tracked *trackedTable, c *source.Change) (old []source.Value) {
	if m.missed.Load() && m.missed.Swap(false) {
		m.rows = recent[[]byte]{}
	}

	// Each Relation message makes a new Table, also if it looks the same. DDL may have rewritten A
	// to B, and an update back to A must not be skipped.
	t := tracked.memory
	if t.table != c.Table || c.Op == kafkasync.Truncated {
		*t = m.newTableMemory(c.Table, tracked.joinColumns())
	}
	if t.key == nil || c.Op == kafkasync.Truncated {
		return nil
	}

	if c.Op != kafkasync.Created && m.setKey(t, c.Old, c.New) {
		if encoded, found := m.rows.get(m.key); found {
			m.before = decodeRow(m.before[:0], encoded)
			m.old = slices.Grow(m.old[:0], len(c.Table.Columns))[:len(c.Table.Columns)]
			old = m.old
			for i, column := range t.columns {
				old[column] = m.before[i]
			}
		}
		if c.Old != nil { // deleted, or its key may have changed
			m.rows.remove(m.key)
		}
	}

	if c.New != nil && m.setKey(t, c.New, c.Old) {
		m.remember(t, c.New, old)
	}
	return old
}

// setKey sets m.key to the key of row. It takes from other what row lacks. If the key is unknown,
// any row may have changed, so the table's rows are forgotten.
func (m *memory) setKey(t *tableMemory, row, other []source.Value) bool {
	m.key = binary.AppendUvarint(m.key[:0], t.epoch)
	for _, column := range t.key {
		from := row
		if from == nil || from[column].Kind == source.Absent {
			from = other
		}
		if from == nil || !isKnown(from[column]) {
			t.table = nil
			return false
		}
		m.key = encodeRow(m.key, from[column:column+1])
	}
	return true
}

// remember stores row under m.key. In old, it replaces the hash of an unchanged value by the value.
func (m *memory) remember(t *tableMemory, row, old []source.Value) {
	m.encoded = m.encoded[:0]
	for i, column := range t.columns {
		v := row[column]
		switch {
		case v.Kind == source.Absent && old != nil: // unchanged TOAST
			v = old[column]
		case v.Kind == source.Absent: // it equals nothing but the next unchanged TOAST
			v = source.Value{Kind: source.Undecoded, Bytes: []byte("\x00unchanged TOAST")}
		case len(v.Bytes) > t.limits[i]:
			m.hash = sha256.Sum256(v.Bytes)
			v = source.Value{Kind: source.Undecoded, Bytes: m.hash[:]}
			if old != nil && areCertainlyEqual(v, old[column]) {
				old[column] = row[column]
			}
		}
		m.encoded = encodeRow(m.encoded, []source.Value{v})
	}

	if !bytes.Equal(m.rows.newer[string(m.key)], m.encoded) {
		m.rows.put(m.key, bytes.Clone(m.encoded), len(m.encoded))
	}
}
