package pgoutput

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// decodeOldRow decodes the row before the change. In a tuple of kind K, the server sends NULL for
// every column outside the replica identity. Identity columns are never NULL, so each NULL is
// decoded as Absent. The Relation message's key flags cannot be used instead, because a partition's
// replica identity can differ from its parent's.
func (rel *relation) decodeOldRow(b *source.Batch, r *reader, kind byte) ([]source.Value, error) {
	row, err := rel.decodeRow(b, r, true)
	if err != nil || kind == 'O' && rel.defaulted == nil {
		return row, err
	}

	for i := range row {
		if row[i].Kind != source.Null {
			continue
		}

		if isLogged := kind == 'O' || slices.Contains(rel.trackedInFull, i); !isLogged || slices.Contains(rel.defaulted, i) {
			row[i] = source.Value{}
		}
	}
	return row, nil
}

// findUnloggedTrackedColumns sets Table.OldUnlogged and rel.trackedInFull. The kind of a tuple
// follows the partitioned table, so one of kind K can hold the whole row of a partition.
func (d *Decoder) findUnloggedTrackedColumns(rel *relation) {
	rel.trackedInFull = nil

	for _, name := range d.Selector.TrackedColumns(rel.table.Name) {
		if d.relations.walLacksOldValues(rel, []string{name}) {
			rel.table.OldUnlogged = append(rel.table.OldUnlogged, name)
		} else {
			rel.trackedInFull = append(rel.trackedInFull, slices.Index(rel.table.Columns, name))
		}
	}
}

// findDefaultedColumns sets rel.defaulted. A change from such a default to NULL looks like no
// change, so no update of the table can be ignored.
func (d *Decoder) findDefaultedColumns(ctx context.Context, rel *relation) error {
	rel.defaulted = nil
	if d.DefaultedColumns == nil {
		return nil
	}

	names, err := d.DefaultedColumns(ctx, rel.message.oid)
	for _, name := range names {
		rel.ignored = nil
		rel.defaulted = append(rel.defaulted, slices.Index(rel.table.Columns, name))
	}
	return err
}

// decodeRow decodes the wanted columns of a tuple. If `whole` is set, it also reads past the
// remaining columns, so that the next tuple can be read.
func (rel *relation) decodeRow(b *source.Batch, r *reader, whole bool) ([]source.Value, error) {
	n := int(r.uint16())
	if n != len(rel.columns) {
		if r.broken {
			return nil, nil
		}
		return nil, fmt.Errorf("decoding the WAL: a row of %s has %d columns, but the Relation message has %d", rel.table.Name, n, len(rel.columns))
	}

	row := b.AllocRow(len(rel.table.Columns))
	for i := range rel.columns {
		if i > rel.last && !whole {
			return row, nil
		}

		c := &rel.columns[i]
		before := *r
		value, err := c.decodeValue(b, r)
		if err != nil && c.optional {
			if _, raw := before.readTupleColumn(); raw != nil {
				value = source.Value{Kind: source.Undecoded, Bytes: b.CopyToArena(raw)}
				err = nil
			}
		}
		if err != nil {
			return nil, fmt.Errorf("decoding the WAL: column %q of %s: %w", c.name, rel.table.Name, err)
		}

		if c.rowIndex >= 0 {
			row[c.rowIndex] = value
		}
	}
	return row, nil
}

// decodeValue reads one column of a tuple, and decodes it if it is wanted.
func (c *column) decodeValue(b *source.Batch, r *reader) (source.Value, error) {
	switch kind := r.byte(); kind {
	case 'n':
		return source.Value{Kind: source.Null}, nil
	case 'u': // unchanged TOAST
		return source.Value{}, nil
	case omitted:
		if c.rowIndex < 0 {
			return source.Value{}, nil
		}
		if c.optional {
			return source.Value{Kind: source.Undecoded}, nil
		}
		return source.Value{}, errOmitted
	case 't':
		text := r.take(int(r.uint32()))
		if c.rowIndex < 0 || r.broken {
			return source.Value{}, nil
		}
		return c.text(b, text)
	case 'b':
		wire := r.take(int(r.uint32()))
		if c.rowIndex < 0 || r.broken {
			return source.Value{}, nil
		}
		return c.binary(b, wire)
	default:
		if r.broken {
			return source.Value{}, nil
		}
		return source.Value{}, fmt.Errorf("unknown column format %q", kind)
	}
}

// expectTupleKind reads the type byte of the next tuple, such as 'N' for a new row, and returns an
// error if it is not the expected one.
func expectTupleKind(r *reader, kind byte) error {
	if got := r.byte(); got != kind && !r.broken {
		return fmt.Errorf("decoding the WAL: the tuple type is %q, but %q was expected", got, kind)
	}
	return nil
}
