package rows

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
)

// ErrPartial is the error for a selected JSON column whose update the binlog holds only as a diff.
var ErrPartial = errors.New("the binlog contains only a partial update of the value")

// Layout decodes the rows of one version of a table. It decodes the wanted columns, and skips the
// others by their length. It is not safe for concurrent use. It allocates nothing per row: the rows
// that it yields live in its own memory.
type Layout struct {
	table    string
	columns  []column // in binlog order
	ignores  bool     // some column is ignored
	json     int      // number of JSON columns; a partial update has a bit for each
	old, new []source.Value
	arena    arena
	inflater inflater

	concealed bool    // see DecodedValuesHideChange
	rowEnd    *column // nil unless the table is system-versioned
}

// column is one column of a table's rows.
type column struct {
	name string
	field
	slot     int     // index in the decoded row; -1 if not wanted
	decode   decoder // set if the column is wanted
	ignored  bool    // an update that changes only such columns is skipped
	optional bool    // see AddOptionalColumns
	unsigned bool
	raw      [2][]byte // the bytes in each image of the current row; nil if absent or NULL
}

// The images of a row, as indexes of column.raw.
const imageBefore, imageAfter = 0, 1

// NewLayout returns the layout of the rows that follow a table map. wanted lists the binlog indexes
// of the wanted columns in output order, with -1 for a column that is Absent. It is an error if a
// wanted column cannot be decoded, or if info contradicts the binlog.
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
		c.name = info.Columns[i].Name
		c.slot = -1
		c.unsigned = info.Columns[i].Unsigned
		if info.Columns[i].RowEnd {
			l.rowEnd = c
		}

		var err error
		if c.field, err = newField(m.ColumnType[i], m.ColumnMeta[i]); err == nil {
			err = c.checkAgainstCatalog(&info.Columns[i])
		}
		if err != nil {
			return nil, fmt.Errorf("column %q of %s: %w", c.name, l.table, err)
		}

		if c.isJSON() {
			l.json++
		}
	}

	return l, l.selectColumns(info, wanted)
}

// selectColumns gives each wanted column its decoder and its index in the decoded row.
func (l *Layout) selectColumns(info *TableInfo, wanted []int) error {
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

// AddOptionalColumns appends the named columns to the decoded rows, on a best-effort basis. A value
// of these columns that cannot be decoded is no error, and becomes source.Undecoded.
func (l *Layout) AddOptionalColumns(info *TableInfo, names []string) {
	for _, name := range names {
		if i := slices.IndexFunc(l.columns, func(c column) bool { return c.name == name }); i >= 0 {
			c := &l.columns[i]
			c.slot = len(l.old)
			c.optional = true

			var err error
			if c.decode, err = decoderOf(c.field, &info.Columns[i]); err != nil {
				c.decode = leaveUndecoded
			}
		}
		l.old = append(l.old, source.Value{})
		l.new = append(l.new, source.Value{})
	}
}

func leaveUndecoded(_ *arena, wire []byte) (source.Value, error) {
	return source.Value{Kind: source.Undecoded, Bytes: wire}, nil
}

// DecodeRows decodes the rows in an event body, which must exclude the checksum. It calls the
// function each with every row's before and after images: old is nil for an insert, and new is nil
// for a delete. The rows and their bytes are valid only during the call. A column that an image
// lacks is source.Absent.
func (l *Layout) DecodeRows(kind replication.EventType, body []byte, each func(old, new []source.Value) error) error {
	e, err := parseRows(kind, body, len(l.columns))
	if err != nil {
		return fmt.Errorf("decoding rows of %s: %w", l.table, err)
	}

	if e.compressed {
		if e.rest.rest, err = l.inflater.inflate(e.rest.rest); err != nil {
			return fmt.Errorf("decoding rows of %s: %w", l.table, err)
		}
	}

	defer l.dropEventReferences()
	for {
		l.arena.reset()
		left := len(e.rest.rest)

		if !l.skipIgnoredUpdate(&e) {
			old, now, err := l.decodeRow(&e)
			if err != nil {
				return fmt.Errorf("decoding rows of %s: %w", l.table, err)
			}
			if err := each(old, now); err != nil {
				return err
			}
		}

		switch len(e.rest.rest) {
		case 0: // end of the event; a row can have zero bytes, as when it has only defaults
			return nil
		case left:
			return fmt.Errorf("decoding rows of %s: the event lists no columns, but contains %d bytes of row data", l.table, left)
		}
	}
}

// dropEventReferences drops the layout's references to an event, which may be huge.
func (l *Layout) dropEventReferences() {
	l.arena.freeIfOversized()
	for i := range l.columns {
		l.columns[i].raw = [2][]byte{}
	}
}

// decodeRow decodes the images of one row.
func (l *Layout) decodeRow(e *rowsEvent) (old, now []source.Value, err error) {
	l.concealed = false

	if e.before != nil {
		if err := l.decodeImage(&e.rest, e.before, e.beforeCount, nil, imageBefore); err != nil {
			return nil, nil, err
		}
		old = l.old
	}

	if e.after == nil {
		return old, nil, nil
	}

	var partial []byte
	if e.partial {
		if partial, err = e.rest.readPartialJSONBitmap(l.json); err != nil {
			return nil, nil, err
		}
	}

	if err := l.decodeImage(&e.rest, e.after, e.afterCount, partial, imageAfter); err != nil {
		return nil, nil, err
	}

	l.concealed = e.before != nil && l.hasChangeLostInDecoding()
	return old, l.new, nil
}

// errTruncated is the error for a body that ends inside a row.
var errTruncated = errors.New("the event is truncated")

// decodeImage decodes one row image into l.old or l.new. present is the bitmap of the columns in
// the image, and count is their number. partial is the bitmap of the JSON columns for which the
// image holds only a diff.
func (l *Layout) decodeImage(r *rowReader, present []byte, count int, partial []byte, which int) error {
	row := l.old
	if which == imageAfter {
		row = l.new
	}
	clear(row) // every column starts as source.Absent

	nulls := r.take((count + 7) / 8)
	if r.broken {
		return errTruncated
	}

	at := 0
	json := 0
	for i := range l.columns {
		c := &l.columns[i]

		isPartial := false
		if partial != nil && c.isJSON() {
			isPartial = isBitSet(partial, json)
			json++
		}

		c.raw[which] = nil
		if !isBitSet(present, i) {
			continue
		}

		null := isBitSet(nulls, at)
		at++
		if null {
			if c.slot >= 0 {
				row[c.slot] = source.Value{Kind: source.Null}
			}
			continue
		}

		wire := r.readRawValue(&c.field)
		if !isPartial {
			c.raw[which] = wire
		}

		switch {
		case r.broken:
			return fmt.Errorf("column %q: %w", c.name, errTruncated)
		case c.slot < 0:
			continue
		case isPartial && len(wire) == 0: // an empty diff: the value is unchanged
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
			row[c.slot], err = leaveUndecoded(nil, wire)
		}
		if err != nil {
			return fmt.Errorf("column %q: %w", c.name, err)
		}
	}

	return nil
}

func isBitSet(bitmap []byte, i int) bool { return bitmap[i>>3]>>(i&7)&1 != 0 }

// countBits counts the set bits among the first n bits of a bitmap.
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
