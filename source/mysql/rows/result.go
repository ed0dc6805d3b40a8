package rows

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// ErrAltered means that the columns of a result differ from those in the catalog.
var ErrAltered = errors.New("the table was altered while it was being read")

// SelectRowDecoder decodes the rows of a prepared SELECT. They arrive in the binary protocol, which
// encodes numbers as the binlog does. The values equal those that a Layout returns for the same
// row.
type SelectRowDecoder struct {
	// Ahead is the session time zone's offset from UTC. The decoder uses it to convert TIMESTAMP
	// values to UTC.
	Ahead time.Duration

	// columns names the columns that the decoder returns. The SELECT may have more columns after
	// these, which are read only to build the pagination key.
	columns    []string
	cells      []resultColumn
	keyIndexes []int    // indexes of the key columns in cells
	rawKey     [][]byte // the raw key of the last row
}

// Buffer is the reusable memory into which a row is decoded.
type Buffer struct {
	arena arena
	row   []source.Value
}

func (b *Buffer) reset() {
	b.arena.reset()
	b.row = b.row[:0]
}

// NewSelectRowDecoder returns a decoder for the rows of a SELECT. columns names the leading result
// columns, which make up the decoded row. key lists the indexes of the result columns that order
// the rows. The caller must call AddColumn for every result column before decoding the first row.
func NewSelectRowDecoder(columns []string, key []int) *SelectRowDecoder {
	return &SelectRowDecoder{columns: columns, keyIndexes: key, rawKey: make([][]byte, len(key))}
}

// AddColumn adds the next column from the server's column definition and its DATA_TYPE in
// information_schema.
func (r *SelectRowDecoder) AddColumn(f *mysql.Field, dataType string) error {
	c, err := newResultColumn(f, dataType)
	if err != nil {
		return err
	}

	c.keyIndex = slices.Index(r.keyIndexes, len(r.cells))
	c.decodeKey = paginationKeyDecoder(f, c.decode)
	r.cells = append(r.cells, c)

	return nil
}

// DecodeRow decodes a row that has the given number of columns. wire excludes the packet's header
// byte. The row is valid until the buffer is reused. The SELECT may have one extra column, the
// boolean value of a filter condition; matchesFilter then reports whether that value is true.
func (r *SelectRowDecoder) DecodeRow(b *Buffer, wire []byte, columns int) (row []source.Value, matchesFilter bool, err error) {
	const reserved = 2 // unused bits at the start of the NULL bitmap
	rest := rowReader{rest: wire}
	nulls := rest.take((columns + reserved + 7) / 8)
	if rest.broken {
		return nil, false, errTruncated
	}

	b.reset()
	for i := range r.cells {
		c := &r.cells[i]

		value := source.Value{Kind: source.Null}
		if !isBitSet(nulls, i+reserved) {
			sent := c.readRawValue(&rest)
			if rest.broken {
				return nil, false, errTruncated
			}

			if c.timestamp && r.Ahead != 0 {
				sent = shiftDatetime(sent, -r.Ahead)
			}
			if c.keyIndex >= 0 {
				r.rawKey[c.keyIndex] = append(r.rawKey[c.keyIndex][:0], sent...)
			}

			if i < len(r.columns) {
				if value, err = c.decode(&b.arena, sent); err != nil {
					return nil, false, fmt.Errorf("column %q: %w", r.columns[i], err)
				}
			}
		}

		if i < len(r.columns) {
			b.row = append(b.row, value)
		}
	}

	return b.row, columns == len(r.cells) || rest.byte() != 0, nil
}

// KeyValueOfLastRow returns one key column of the last decoded row, as text for the WHERE clause
// that selects the next page. It is valid until the buffer is reused.
func (r *SelectRowDecoder) KeyValueOfLastRow(b *Buffer, keyColumn int) ([]byte, error) {
	b.reset()
	value, err := r.cells[r.keyIndexes[keyColumn]].decodeKey(&b.arena, r.rawKey[keyColumn])
	return value.Bytes, err
}

// SampleRow returns a placeholder row with a valid value for each column.
func (r *SelectRowDecoder) SampleRow(b *Buffer) ([]source.Value, error) {
	b.reset()
	for i := range r.columns {
		value, err := r.cells[i].decode(&b.arena, r.cells[i].blank)
		if err != nil {
			return nil, err
		}
		b.row = append(b.row, value)
	}

	return b.row, nil
}
