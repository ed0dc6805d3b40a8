package route

import (
	"bytes"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Append appends the messages of a change to dst: between zero and three, usually one. An update
// that changes the key becomes a delete and a create. A rule with tombstones adds a tombstone after
// each delete. A truncate may be skipped. Seq is not set; the caller must give a tombstone (nil
// Value) the Seq of the preceding message.
//
// Touch messages for rows of other tables (see TouchRule) follow. If only the database can
// identify those rows, a query for them is added to buf.TouchQueries instead. Last come the
// messages of the tables that this one inherits from.
//
// The bytes of the messages belong to buf, and are valid until its Reset. On an error, dst is
// returned unchanged. A *kafkasync.Fault of class Stop means that the rule does not fit the table,
// or with a RowError, that it does not fit this row.
func (r *Router) Append(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	p, err := buf.messageLayoutFor(r, c.Table)
	if err != nil {
		return dst, err
	}
	if err := p.validateChange(c); err != nil {
		return dst, err
	}

	before := len(dst)
	if dst, err = r.appendByLayout(dst, buf, p, c); err != nil {
		return dst[:before], err
	}

	if len(p.ancestors) > 0 && reachesAncestors(c) {
		for _, ancestor := range p.ancestors {
			if dst, err = r.appendByLayout(dst, buf, ancestor, c); err != nil {
				return dst[:before], err
			}
		}
	}
	return dst, nil
}

func (r *Router) appendByLayout(
	dst []kafkasync.Message, buf *Buffer, p *tableMessageLayout, c *source.Change,
) (_ []kafkasync.Message, err error) {
	if !p.rule.Unpublished {
		if dst, err = p.appendChangedRow(dst, buf, c); err != nil {
			return dst, err
		}
	}
	if len(p.rule.Touches) > 0 {
		return r.appendTouchMessages(dst, buf, p, c)
	}
	return dst, nil
}

// appendChangedRow appends the messages about the changed row itself.
func (l *tableMessageLayout) appendChangedRow(
	dst []kafkasync.Message, buf *Buffer, c *source.Change,
) (_ []kafkasync.Message, err error) {
	before := len(dst)
	switch c.Op {
	case kafkasync.Created, kafkasync.Refreshed:
		dst, err = l.appendRowMessage(dst, buf, c, c.Op, c.New, nil)
	case kafkasync.Updated:
		if !l.rowIdentityChanged(c) {
			dst, err = l.appendRowMessage(dst, buf, c, c.Op, c.New, c.Old)
			break
		}
		if dst, err = l.appendDelete(dst, buf, c); err == nil {
			dst, err = l.appendRowMessage(dst, buf, c, kafkasync.Created, c.New, c.Old)
		}
	case kafkasync.Deleted:
		dst, err = l.appendDelete(dst, buf, c)
	case kafkasync.Truncated:
		dst = l.appendTruncate(dst, buf, c)
	default:
		err = fmt.Errorf("a change to %s has the unknown operation %q", c.Table.Name, byte(c.Op))
	}
	if err != nil {
		return dst, err
	}

	if len(l.tracked) > 0 {
		for i := before; i < len(dst); i++ {
			l.setChanges(&dst[i], buf, c)
		}
	}

	if l.isTouchTarget && c.Op != kafkasync.Truncated {
		for i := before; i < len(dst); i++ {
			buf.sentRows.addIfNew(&dst[i])
		}
	}
	return dst, nil
}

// validateChange returns an error if a change lacks the rows that its operation requires, which
// only a bug in the source can cause. Later code relies on the length of these rows.
func (l *tableMessageLayout) validateChange(c *source.Change) error {
	columns := len(l.table.Columns)
	hasNew := len(c.New) == columns
	hasOld := len(c.Old) == columns

	var ok bool
	switch c.Op {
	case kafkasync.Created, kafkasync.Refreshed:
		ok = hasNew
	case kafkasync.Updated:
		ok = hasNew && (hasOld || c.Old == nil)
	case kafkasync.Deleted:
		ok = hasOld
	default:
		ok = true
	}

	if !ok {
		return fmt.Errorf("a change to %s with operation %s has %d columns in the new row and %d in the old row, but the table has %d",
			l.table.Name, c.Op, len(c.New), len(c.Old), columns)
	}
	return nil
}

// rowIdentityChanged reports whether an update changed an identity column, which makes the result a
// different row. A column whose old or new value is missing from the WAL or binlog counts as
// unchanged.
func (l *tableMessageLayout) rowIdentityChanged(c *source.Change) bool {
	if c.Old == nil {
		return false
	}

	for _, i := range l.identity {
		was, is := &c.Old[i], &c.New[i]
		if was.Kind == source.Absent || is.Kind == source.Absent {
			continue
		}
		if was.Kind != is.Kind || !bytes.Equal(was.Bytes, is.Bytes) {
			return true
		}
	}
	return false
}

func (l *tableMessageLayout) appendDelete(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	dst, err := l.appendRowMessage(dst, buf, c, kafkasync.Deleted, c.Old, nil)
	if err != nil {
		return dst, err
	}
	if !l.rule.Tombstones {
		return dst, nil
	}

	tombstone := dst[len(dst)-1]
	tombstone.Value = nil
	return append(dst, tombstone), nil
}

func (l *tableMessageLayout) appendTruncate(dst []kafkasync.Message, buf *Buffer, c *source.Change) []kafkasync.Message {
	if l.rule.Truncate == SkipTruncate || l.hasChildren {
		return dst
	}

	at := len(buf.bytes)
	buf.bytes = append(buf.bytes, l.truncatePayload...)

	dst = append(dst, l.messageTemplate)
	m := &dst[len(dst)-1]
	m.Value = buf.bytesFromOffset(at)
	m.Op = c.Op
	m.Committed = c.Committed
	m.Pos = c.Place
	m.Xid = c.Xid
	m.Delay = 0 // by the time a delayed message arrived, the table might have rows again
	return dst
}

// appendRowMessage appends the message of one row. Columns that are absent in row are taken from
// fallback.
func (l *tableMessageLayout) appendRowMessage(
	dst []kafkasync.Message, buf *Buffer, c *source.Change, op kafkasync.Op, row, fallback []source.Value,
) ([]kafkasync.Message, error) {
	at := len(buf.bytes)
	if err := l.appendKey(buf, row, fallback); err != nil {
		return dst, err
	}

	middle := len(buf.bytes)
	if err := l.appendPayload(buf, row, fallback); err != nil {
		return dst, err
	}

	dst = append(dst, l.messageTemplate)
	m := &dst[len(dst)-1]
	m.Key = buf.bytes[at:middle:middle]
	m.Value = buf.bytesFromOffset(middle)
	m.Op = op
	m.Committed = c.Committed
	m.Pos = c.Place
	m.Xid = c.Xid
	return dst, nil
}

// appendPayload appends the payload, omitting the columns that are missing from the WAL or binlog.
func (l *tableMessageLayout) appendPayload(buf *Buffer, row, fallback []source.Value) error {
	if l.encoder != nil {
		return l.appendSchemaEncodedPayload(buf, row, fallback)
	}

	out := append(buf.bytes, '{')
	first := true
	for i := range l.payload {
		f := &l.payload[i]
		v := columnValueOrFallback(f.column, row, fallback)
		if v.Kind == source.Absent {
			continue
		}

		if !first {
			out = append(out, ',')
		}
		first = false

		var problem string
		if out, problem = appendJSON(append(out, f.name...), v, l.enc); problem != "" {
			return l.unencodableValueError(f.column, problem)
		}
	}

	buf.bytes = append(out, '}')
	return nil
}

// columnValueOrFallback returns the value of a column. If the column is absent in row, as it can be
// when an update did not write it, the value comes from fallback (the old row), unless that is nil.
func columnValueOrFallback(column int, row, fallback []source.Value) *source.Value {
	if v := &row[column]; v.Kind != source.Absent || fallback == nil {
		return v
	}
	return &fallback[column]
}
