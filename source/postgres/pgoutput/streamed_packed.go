package pgoutput

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// Until a streamed transaction commits, its rows are buffered in a packed format that omits
// unwanted columns and uses varint lengths. unpackRow converts them back to messages. An UPDATE
// with one wanted bigint column takes 11 bytes.

// omitted is the format byte of a column that was not buffered. The server never sends it.
const omitted = 'x'

// Column formats in packed rows. For text and binary, the length is stored in the higher bits.
const (
	packedNull = iota
	packedUnchanged
	packedText
	packedBinary
)

// bufferedColumns selects the columns of a table that are buffered.
type bufferedColumns struct {
	keep []byte // for each column: 1 if it is kept, else 0
	last int    // index of the last kept column; -1: none is kept

	ignored []bool // see ignoredColumnMask; only while the transaction runs
}

func newBufferedColumns(keepMask []byte) *bufferedColumns {
	return &bufferedColumns{keep: keepMask, last: bytes.LastIndexByte(keepMask, 1)}
}

// appendLengthPrefixed appends data with a length prefix.
func appendLengthPrefixed(dst, data []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(data))), data...)
}

// packRow appends the tuples of an insert, update or delete message to dst. The caller must already
// have read the message up to and including the table OID.
func (c *bufferedColumns) packRow(dst []byte, kind byte, r *reader) ([]byte, error) {
	for {
		tuple := r.byte()
		n := int(r.uint16())
		switch {
		case r.broken:
			return dst, nil // the caller reports it
		case tuple != 'K' && tuple != 'O' && tuple != 'N':
			return nil, fmt.Errorf("decoding the WAL: unexpected tuple type %q", tuple)
		case n != len(c.keep):
			return nil, fmt.Errorf("decoding the WAL: a row has %d columns, but the Relation message has %d", n, len(c.keep))
		}

		dst = append(dst, tuple)
		followed := kind == 'U' && tuple != 'N'
		for i, kept := range c.keep {
			if i > c.last && !followed {
				break
			}
			var err error
			if dst, err = packColumnIfWanted(dst, kept == 1, r); err != nil {
				return nil, err
			}
		}

		if !followed {
			return dst, nil
		}
	}
}

// packColumnIfWanted reads a column value from r and, if it is wanted, appends it to dst in
// packed format.
func packColumnIfWanted(dst []byte, wanted bool, r *reader) ([]byte, error) {
	form := r.byte()

	var packed uint64
	var value []byte
	switch form {
	case 'n':
		packed = packedNull
	case 'u':
		packed = packedUnchanged
	case 't', 'b':
		value = r.take(int(r.uint32()))
		packed = uint64(len(value))<<2 | packedText
		if form == 'b' {
			packed++
		}
	default:
		if !r.broken {
			return nil, fmt.Errorf("decoding the WAL: unknown column format %q", form)
		}
	}

	if !wanted || r.broken {
		return dst, nil
	}
	return append(binary.AppendUvarint(dst, packed), value...), nil
}

// unpackRow reads a packed row and appends its tuples to dst, as they were in the message except
// for the columns that were left out.
func (c *bufferedColumns) unpackRow(dst []byte, kind byte, r *reader) []byte {
	for !r.broken {
		tuple := r.byte()
		dst = binary.BigEndian.AppendUint16(append(dst, tuple), uint16(len(c.keep)))

		for _, kept := range c.keep {
			if kept == 0 {
				dst = append(dst, omitted)
				continue
			}
			dst = unpackColumn(dst, r)
		}

		if kind != 'U' || tuple == 'N' {
			break
		}
	}
	return dst
}

func unpackColumn(dst []byte, r *reader) []byte {
	packed := r.uvarint()
	form := byte('t')
	switch packed & 3 {
	case packedNull:
		return append(dst, 'n')
	case packedUnchanged:
		return append(dst, 'u')
	case packedBinary:
		form = 'b'
	}

	value := r.take(int(packed >> 2))
	dst = binary.BigEndian.AppendUint32(append(dst, form), uint32(len(value)))
	return append(dst, value...)
}

// chooseColumnsToBuffer predicts which columns of a table will be needed once an uncommitted
// transaction commits. The capture rules and the catalog are evaluated only after the commit. If a
// column then turns out to be needed but was not buffered, decoding fails. All columns are buffered
// if neither the WAL nor Catalog.NewestMatchingPrimaryKey gives the primary key.
func (d *Decoder) chooseColumnsToBuffer(m *relationMessage) *bufferedColumns {
	var identity []string
	columns := make([]string, len(m.columns))
	for i, c := range m.columns {
		columns[i] = c.name
		if c.identity && m.identity == 'd' {
			identity = append(identity, c.name)
		}
	}

	keep := make([]byte, len(columns))
	if !d.Selector.Captures(m.tableName) {
		return newBufferedColumns(keep)
	}

	if len(identity) == 0 {
		identity = d.Catalog.NewestMatchingPrimaryKey(m.oid, m.hasColumns)
	}
	wanted, err := d.Selector.WantedColumns(m.tableName, columns, identity)
	wanted, _ = source.AppendOptionalColumns(d.Selector, m.tableName, wanted, columns, m.uniqueColumns()...)

	for i, name := range columns {
		if err != nil || len(identity) == 0 || slices.Contains(wanted, name) {
			keep[i] = 1
		}
	}

	l := newBufferedColumns(keep)
	if len(identity) > 0 && d.DefaultedColumns == nil { // else the replay decides
		l.ignored = ignoredColumnMask(d.Selector, m.tableName, columns, identity)
	}
	return l
}
