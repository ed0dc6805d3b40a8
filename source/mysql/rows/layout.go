// Package rows decodes MySQL and MariaDB rows into values of package source.
//
// A Layout decodes binlog row events, and a Result decodes the rows of a SELECT. Both produce the same values for the same
// row, as listed in the table of types in docs/messages.md. An unsupported type is an error before the first row.
//
// The package replaces the row decoder of go-mysql, which decodes and allocates every column of every row in an event.
// A Layout decodes only the selected columns, often just the key, and allocates nothing per row. The benchmarks compare the two.
package rows

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
)

// ErrPartial is the error for a wanted JSON column of which an update has logged only the changes.
var ErrPartial = errors.New("the binlog contains only a partial update of the value")

// Layout decodes the rows of one version of a table: the wanted columns are decoded, the others are skipped by their
// length. It is for one goroutine, and allocates nothing per row: the rows that it hands out live in its own memory.
type Layout struct {
	table    string
	columns  []column // of the log, in its order
	ignores  bool     // the changes of a column are ignored
	json     int      // how many of them are JSON: a partial update has a bit for each
	old, new []source.Value
	arena    arena
	inflater inflater

	concealed bool // see Concealed
}

// column is one column of a table's rows.
type column struct {
	name string
	field
	slot     int     // its place in a row that is handed out; -1: not wanted
	decode   decoder // set where it is wanted
	ignored  bool    // an update that changes only such columns is skipped
	optional bool    // see Observe
	unsigned bool
	raw      [2][]byte // its bytes in each image of the current row; nil if it is absent or NULL
}

// The images of a row, as indexes of column.raw.
const imageBefore, imageAfter = 0, 1

// NewLayout makes the layout of the rows that follow a table map. wanted are the places of the wanted columns in the log,
// in the order of the rows to be handed out, -1 for one that is Absent. A wanted column that cannot be decoded, or that
// info and the log describe differently, is an error.
func NewLayout(m *replication.TableMapEvent, info *TableInfo, wanted []int) (*Layout, error) {
	l := &Layout{
		table: source.FullName(string(m.Schema), string(m.Table)),
		old:   make([]source.Value, len(wanted)),
		new:   make([]source.Value, len(wanted)),
	}
	if len(info.Columns) != len(m.ColumnType) || len(m.ColumnMeta) != len(m.ColumnType) {
		return nil, fmt.Errorf("the binlog has %d columns for the rows of %s, but the table definition has %d", len(m.ColumnType), l.table, len(info.Columns))
	}
	l.columns = make([]column, len(m.ColumnType))
	for i := range l.columns {
		c := &l.columns[i]
		c.name, c.slot, c.unsigned = info.Columns[i].Name, -1, info.Columns[i].Unsigned
		var err error
		if c.field, err = newField(m.ColumnType[i], m.ColumnMeta[i]); err == nil {
			err = c.matches(&info.Columns[i])
		}
		if err != nil {
			return nil, fmt.Errorf("column %q of %s: %w", c.name, l.table, err)
		}
		if c.isJSON() {
			l.json++
		}
	}
	return l, l.want(info, wanted)
}

// want gives the wanted columns their slots and decoders.
func (l *Layout) want(info *TableInfo, wanted []int) error {
	for slot, i := range wanted {
		if i < 0 {
			continue
		}
		if i >= len(l.columns) || l.columns[i].slot >= 0 {
			return fmt.Errorf("choosing the columns of %s: column index %d is repeated or out of range (the table has %d columns)",
				l.table, i, len(l.columns))
		}
		c := &l.columns[i]
		c.slot = slot
		var err error
		if c.decode, err = decoderOf(c.field, &info.Columns[i]); err != nil {
			return fmt.Errorf("column %q of %s: %w", c.name, l.table, err)
		}
	}
	return nil
}

// Observe appends optional columns to the rows that are handed out. A value of theirs that cannot be decoded is source.Undecoded.
func (l *Layout) Observe(info *TableInfo, names []string) {
	for _, name := range names {
		if i := slices.IndexFunc(l.columns, func(c column) bool { return c.name == name }); i >= 0 {
			c := &l.columns[i]
			c.slot, c.optional = len(l.old), true
			var err error
			if c.decode, err = decoderOf(c.field, &info.Columns[i]); err != nil {
				c.decode = undecoded
			}
		}
		l.old, l.new = append(l.old, source.Value{}), append(l.new, source.Value{})
	}
}

func undecoded(_ *arena, wire []byte) (source.Value, error) {
	return source.Value{Kind: source.Undecoded, Bytes: wire}, nil
}

// Rows decodes the rows of an event's body, without the checksum. each gets a row before and after the change: old is
// nil for a row that was inserted, new for one that was deleted. Both, and all bytes of their values, are valid only
// during the call. A column that the row's image lacks is source.Absent.
func (l *Layout) Rows(kind replication.EventType, body []byte, each func(old, new []source.Value) error) error {
	e, err := parseRows(kind, body, len(l.columns))
	if err != nil {
		return fmt.Errorf("decoding rows of %s: %w", l.table, err)
	}
	if e.compressed {
		if e.rest.rest, err = l.inflater.inflate(e.rest.rest); err != nil {
			return fmt.Errorf("decoding rows of %s: %w", l.table, err)
		}
	}
	defer l.release()
	for {
		l.arena.reset()
		left := len(e.rest.rest)
		if !l.skipIgnored(&e) {
			old, now, err := l.row(&e)
			if err != nil {
				return fmt.Errorf("decoding rows of %s: %w", l.table, err)
			}
			if err := each(old, now); err != nil {
				return err
			}
		}
		switch len(e.rest.rest) {
		case 0: // also after a row that has no bytes, such as one of nothing but defaults
			return nil
		case left:
			return fmt.Errorf("decoding rows of %s: the event lists no columns, but contains %d bytes of row data", l.table, left)
		}
	}
}

// release drops what the layout holds of an event, which may be huge.
func (l *Layout) release() {
	l.arena.trim()
	for i := range l.columns {
		l.columns[i].raw = [2][]byte{}
	}
}

// row decodes the images of one row.
func (l *Layout) row(e *rowsEvent) (old, now []source.Value, err error) {
	l.concealed = false
	if e.before != nil {
		if err := l.image(&e.rest, e.before, e.beforeCount, nil, imageBefore); err != nil {
			return nil, nil, err
		}
		old = l.old
	}
	if e.after == nil {
		return old, nil, nil
	}
	var partial []byte
	if e.partial {
		if partial, err = e.rest.partialColumns(l.json); err != nil {
			return nil, nil, err
		}
	}
	if err := l.image(&e.rest, e.after, e.afterCount, partial, imageAfter); err != nil {
		return nil, nil, err
	}
	l.concealed = e.before != nil && l.conceals()
	return old, l.new, nil
}

// errCutShort is the error of a body that ends within a row.
var errCutShort = errors.New("the event is truncated")

// image decodes one image of a row into l.old or l.new. The image holds count columns, those that present has bits for. partial
// has a bit for each JSON column: whether the image holds only the changed parts of it.
func (l *Layout) image(r *rowReader, present []byte, count int, partial []byte, which int) error {
	row := l.old
	if which == imageAfter {
		row = l.new
	}
	clear(row) // absent
	nulls := r.take((count + 7) / 8)
	if r.broken {
		return errCutShort
	}
	at, json := 0, 0
	for i := range l.columns {
		c := &l.columns[i]
		isPartial := false
		if partial != nil && c.isJSON() {
			isPartial = bit(partial, json)
			json++
		}
		if c.raw[which] = nil; !bit(present, i) {
			continue
		}
		null := bit(nulls, at)
		at++
		if null {
			if c.slot >= 0 {
				row[c.slot] = source.Value{Kind: source.Null}
			}
			continue
		}
		wire := r.value(&c.field)
		if !isPartial {
			c.raw[which] = wire
		}
		switch {
		case r.broken:
			return fmt.Errorf("column %q: %w", c.name, errCutShort)
		case c.slot < 0:
			continue
		case isPartial && len(wire) == 0: // nothing has changed in it
			row[c.slot] = l.old[c.slot]
			continue
		case isPartial && c.optional:
			row[c.slot] = source.Value{Kind: source.Undecoded}
			continue
		case isPartial:
			return fmt.Errorf("column %q: %w", c.name, ErrPartial)
		}
		var err error
		if row[c.slot], err = c.decode(&l.arena, wire); err != nil && c.optional {
			row[c.slot], err = undecoded(nil, wire)
		}
		if err != nil {
			return fmt.Errorf("column %q: %w", c.name, err)
		}
	}
	return nil
}

func bit(bitmap []byte, i int) bool { return bitmap[i>>3]>>(i&7)&1 != 0 }

// countBits counts the first n bits of a bitmap that are set.
func countBits(bitmap []byte, n int) int {
	count := 0
	for _, b := range bitmap[:n/8] {
		count += bits.OnesCount8(b)
	}
	if n%8 != 0 {
		count += bits.OnesCount8(bitmap[n/8] & (1<<(n%8) - 1))
	}
	return count
}
