package rows

import (
	"bytes"
	"slices"
)

// IgnoreColumns makes DecodeRows skip updates that change only these columns, provided that the
// binlog has the full before image. Unknown column names have no effect.
func (l *Layout) IgnoreColumns(columns []string) {
	for i := range l.columns {
		c := &l.columns[i]
		c.ignored = slices.Contains(columns, c.name)
		l.ignores = l.ignores || c.ignored
	}
}

// skipIgnoredUpdate skips the next row if it is an update that changed only ignored
// columns. It compares the raw bytes. If the event is truncated, the row is not skipped, so that
// decoding it reports the error.
func (l *Layout) skipIgnoredUpdate(e *rowsEvent) bool {
	if !l.ignores || e.before == nil || e.after == nil || e.beforeCount != len(l.columns) {
		return false
	}

	old := e.rest
	now := e.rest
	l.skipRowImage(&now, e.before, e.beforeCount)

	var partial []byte
	if e.partial {
		var err error
		if partial, err = now.readPartialJSONBitmap(l.json); err != nil {
			return false
		}
	}

	wasNull := old.take((e.beforeCount + 7) / 8)
	isNull := now.take((e.afterCount + 7) / 8)
	if old.broken || now.broken {
		return false
	}

	at := 0
	json := 0
	for i := range l.columns {
		c := &l.columns[i]
		var before, after []byte
		if !isBitSet(wasNull, i) {
			before = old.readRawValue(&c.field)
		}

		isPartial := false
		if partial != nil && c.isJSON() {
			isPartial = isBitSet(partial, json)
			json++
		}

		if !isBitSet(e.after, i) { // the image omits unchanged columns
			continue
		}

		null := isBitSet(isNull, at)
		at++
		if !null {
			after = now.readRawValue(&c.field)
		}

		same := null == isBitSet(wasNull, i) && bytes.Equal(before, after)
		if isPartial && !null { // the image holds a diff of the value
			same = len(after) == 0
		}
		if now.broken || !same && !c.ignored {
			return false
		}
	}

	e.rest = now
	return true
}

// skipRowImage moves past one image of a row.
func (l *Layout) skipRowImage(r *rowReader, columnBitmap []byte, columnCount int) {
	nulls := r.take((columnCount + 7) / 8)
	at := 0
	for i := range l.columns {
		if r.broken {
			return
		}
		if !isBitSet(columnBitmap, i) {
			continue
		}

		if !isBitSet(nulls, at) {
			r.readRawValue(&l.columns[i].field)
		}
		at++
	}
}
