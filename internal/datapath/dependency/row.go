package dependency

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// columnLayout holds the offsets, within a row, of the columns that a store depends on. It is valid
// for one version of the table's schema. A column that the WAL or binlog lacks has the offset -1.
type columnLayout struct {
	table              *source.Table
	reads, joinColumns []int
	filters            []int
	oldUnknown         []bool // by column of the table
	lossy              bool   // the decoded value of a join column may be wrong
}

func newColumnLayout(table *source.Table, e *tableDependency) columnLayout {
	l := columnLayout{table: table}

	reads := e.reads.Columns
	if e.reads.All {
		reads = table.Columns
	}
	for _, name := range slices.Concat(reads, e.joinColumns()) {
		l.reads = append(l.reads, slices.Index(table.Columns, name))
	}

	l.joinColumns = l.reads[len(reads):]
	l.lossy = slices.ContainsFunc(e.joinColumns(), func(name string) bool { return slices.Contains(table.Lossy, name) })

	for _, f := range e.filters {
		l.filters = append(l.filters, slices.Index(table.Columns, f.Column))
	}
	for _, name := range table.Columns {
		l.oldUnknown = append(l.oldUnknown, slices.Contains(table.OldUnknown, name))
	}
	return l
}

// newAndOldValue returns a column's value after and before a change. A value that the WAL or binlog
// lacks is taken from remembered (see memory.exchange), or else is Absent.
func (l *columnLayout) newAndOldValue(c *source.Change, remembered []source.Value, column int) (now, old source.Value) {
	if column < 0 {
		return now, old
	}
	if c.New != nil {
		now = c.New[column]
	}

	switch {
	case l.oldUnknown[column] && remembered != nil:
		old = remembered[column]
	case l.oldUnknown[column]:
	case c.Old == nil: // Postgres logs no old row if the replica identity is unchanged
		old = now
	default:
		old = c.Old[column]
	}

	if now.Kind == source.Absent { // unchanged TOAST
		now = old
	}
	return now, old
}

// watchedColumnChanged reports whether an update may have changed a column that the store's query
// reads. name is such a column, or "" if none has certainly changed.
func (l *columnLayout) watchedColumnChanged(c *source.Change, remembered []source.Value) (name string, changed bool) {
	for _, column := range l.reads {
		switch now, old := l.newAndOldValue(c, remembered, column); {
		case areCertainlyEqual(now, old):
		case isKnown(old):
			return l.table.Columns[column], true
		default:
			changed = true
		}
	}
	return "", changed || c.Concealed
}

// checksum sums up the new values that the store's query reads, and is never 0. It only decides
// whether a lookup may be deferred, so a collision loses nothing.
func (l *columnLayout) checksum(c *source.Change) uint64 {
	var sum uint32
	for _, column := range l.reads {
		if column >= 0 {
			sum = crc32.Update(sum+1, crc32.IEEETable, c.New[column].Bytes)
		}
	}
	return uint64(sum) + 1
}

// isFilteredOut reports whether a row certainly fails one of the query's constant conditions, both
// before and after a change.
func (d *tableDependency) isFilteredOut(c *source.Change, remembered []source.Value) bool {
	if c.Op == kafkasync.Truncated || c.Concealed {
		return false
	}

	oldFails := c.Op == kafkasync.Created
	newFails := c.Op == kafkasync.Deleted
	for i, column := range d.layout.filters {
		now, old := d.layout.newAndOldValue(c, remembered, column)
		oldFails = oldFails || d.filters[i].Rejects(old)
		newFails = newFails || d.filters[i].Rejects(now)
	}
	return oldFails && newFails
}

func isKnown(v source.Value) bool {
	return v.Kind != source.Absent && (v.Kind != source.Undecoded || len(v.Bytes) > 0)
}

func areCertainlyEqual(a, b source.Value) bool {
	return isKnown(a) && a.Kind == b.Kind && bytes.Equal(a.Bytes, b.Bytes)
}

// encodeRow appends values, each as its kind, its length and its bytes.
func encodeRow(dst []byte, values []source.Value) []byte {
	for _, v := range values {
		dst = append(dst, byte(v.Kind))
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(v.Bytes)))
		dst = append(dst, v.Bytes...)
	}
	return dst
}

// decodeRow is the inverse of encodeRow. The values refer to encoded.
func decodeRow(dst []source.Value, encoded []byte) []source.Value {
	const header = 5
	for len(encoded) >= header {
		end := min(len(encoded), header+int(binary.BigEndian.Uint32(encoded[1:])))
		dst = append(dst, source.Value{Kind: source.Kind(encoded[0]), Bytes: encoded[header:end:end]})
		encoded = encoded[end:]
	}
	return dst
}

func decodeRows(encoded []string) [][]source.Value {
	return slicesx.Map(encoded, func(row string) []source.Value { return decodeRow(nil, []byte(row)) })
}
