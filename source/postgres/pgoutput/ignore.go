package pgoutput

import (
	"bytes"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// ignoredUpdateMarker is the type byte of a placeholder record in a buffered transaction. The
// server never sends this byte.
//
// An update that changed only ignored columns is normally not buffered. But if it is the first row
// after a Relation message, the placeholder is buffered to preserve the row's table OID. The
// decoder needs that OID to tell whether the Relation message described a table or a partition.
const ignoredUpdateMarker = 'i'

// ignoredColumnMask returns, for each column, whether changes to it are ignored. It returns nil if
// no column is ignored.
func ignoredColumnMask(s source.Selector, table string, columns, primaryKey []string) []bool {
	var found []bool
	for _, name := range s.IgnoredColumns(table, primaryKey) {
		if i := slices.Index(columns, name); i >= 0 {
			if found == nil {
				found = make([]bool, len(columns))
			}
			found[i] = true
		}
	}
	return found
}

// changesOnlyIgnoredColumns reports whether an update changed only ignored columns. r is positioned
// at the old row, if there is one, and is a copy, so the rows can still be decoded. Values are
// compared as raw bytes. A malformed message yields false, and decoding it then reports the error.
func changesOnlyIgnoredColumns(r reader, ignored []bool) bool {
	if ignored == nil || r.byte() != 'O' { // only an O tuple is a full old row
		return false
	}

	old := r
	n := int(r.uint16())
	for range n {
		r.readTupleColumn()
	}
	if r.byte() != 'N' || n != len(ignored) || int(old.uint16()) != n || int(r.uint16()) != n {
		return false
	}

	for i := range ignored {
		was, before := old.readTupleColumn()
		is, after := r.readTupleColumn()
		switch {
		case r.broken:
			return false
		case ignored[i], is == 'u': // u: unchanged TOAST
		case is == omitted: // the update was buffered, so it is not an ignored one
			return false
		case was != is || !bytes.Equal(before, after):
			return false
		}
	}
	return true
}

// readTupleColumn reads one column of a tuple: its format byte, and its value if it has one.
func (r *reader) readTupleColumn() (form byte, value []byte) {
	form = r.byte()
	if form == 't' || form == 'b' {
		value = r.take(int(r.uint32()))
	}
	return form, value
}
