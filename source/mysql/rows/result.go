package rows

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// ErrAltered means that a result has other columns than the catalog said.
var ErrAltered = errors.New("the table was altered while it was being read")

// Result decodes the rows of a prepared SELECT. They come in the binary protocol, which encodes numbers as the log does.
// The values are the same as those that a Layout gives of the same row in the log.
type Result struct {
	// Ahead is by how much the time zone of the session is ahead of UTC. A TIMESTAMP is handed out in UTC.
	Ahead time.Duration

	columns []string // the names of those that are handed out; the cells after them are only of the key
	cells   []cell
	places  []int    // of the key's columns among the cells
	sent    [][]byte // the key of the row that was read last, as the server sent it
}

// Buffer is the memory that a row is decoded into. It is used again for the next one.
type Buffer struct {
	arena arena
	row   []source.Value
}

func (b *Buffer) reset() {
	b.arena.reset()
	b.row = b.row[:0]
}

// NewResult makes a result that hands out its first columns, which have these names. key are the places of the columns
// by which the rows are read in order. All columns have to be added before the first row.
func NewResult(columns []string, key []int) *Result {
	return &Result{columns: columns, places: key, sent: make([][]byte, len(key))}
}

// Add adds the next column as the server describes it. dataType is the one that information_schema has for it.
func (r *Result) Add(f *mysql.Field, dataType string) error {
	c, err := newCell(f, dataType)
	if err != nil {
		return err
	}
	c.part = slices.Index(r.places, len(r.cells))
	c.text = keyDecoder(f, c.decode)
	r.cells = append(r.cells, c)
	return nil
}

// Row decodes a row with this number of columns, given without its first byte. The row is valid until the buffer is
// used again. If the row has a column more than the result, that is a condition: meets reports whether it is true.
func (r *Result) Row(b *Buffer, wire []byte, columns int) (row []source.Value, meets bool, err error) {
	const reserved = 2 // bits that stand before those of the columns
	rest := rowReader{rest: wire}
	nulls := rest.take((columns + reserved + 7) / 8)
	if rest.broken {
		return nil, false, errCutShort
	}
	b.reset()
	for i := range r.cells {
		c := &r.cells[i]
		value := source.Value{Kind: source.Null}
		if !bit(nulls, i+reserved) {
			sent := c.take(&rest)
			if rest.broken {
				return nil, false, errCutShort
			}
			if c.stamp && r.Ahead != 0 {
				sent = shifted(sent, -r.Ahead)
			}
			if c.part >= 0 {
				r.sent[c.part] = append(r.sent[c.part][:0], sent...)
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

// Key returns a part of the key of the row that was decoded last, as text for a condition. It is valid until the buffer
// is used again.
func (r *Result) Key(b *Buffer, part int) ([]byte, error) {
	b.reset()
	value, err := r.cells[r.places[part]].text(&b.arena, r.sent[part])
	return value.Bytes, err
}

// Blank makes up a row, with a value that each of its columns may have.
func (r *Result) Blank(b *Buffer) ([]source.Value, error) {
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
