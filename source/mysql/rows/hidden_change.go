package rows

import (
	"bytes"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// DecodedValuesHideChange reports whether the update that DecodeRows is currently passing to its
// callback has a change that the decoded values do not show. See source.Change.Concealed.
func (l *Layout) DecodedValuesHideChange() bool { return l.concealed }

// IsHistoryRow reports whether the row that DecodeRows is currently passing to its callback is a
// past version, going by its after image unless it is deleted. See source.Change.History.
func (l *Layout) IsHistoryRow(deleted bool) bool {
	if l.rowEnd == nil {
		return false
	}

	end := l.rowEnd.raw[imageAfter]
	if deleted {
		end = l.rowEnd.raw[imageBefore]
	}
	return end != nil && !l.rowEnd.isMaxRowEndValue(end)
}

// hasChangeLostInDecoding reports whether the last decoded update changed more than its decoded
// values show, by comparing the raw bytes of its before and after images.
func (l *Layout) hasChangeLostInDecoding() bool {
	for i := range l.columns {
		c := &l.columns[i]
		before := c.raw[imageBefore]
		after := c.raw[imageAfter]
		if before == nil || after == nil || c.slot < 0 && !c.isMaxRowEndValue(before) || bytes.Equal(before, after) {
			continue
		}

		if c.isMaxRowEndValue(before) || l.old[c.slot].Equal(l.new[c.slot]) {
			return true
		}
	}

	return false
}

// isMaxRowEndValue reports whether raw is the maximum value of BIGINT UNSIGNED or of
// TIMESTAMP(6). MariaDB 11.5 raised the maximum TIMESTAMP, so there are two to compare with.
//
// In a system-versioned table, a current row has the maximum value in its ROW END column, and a
// DELETE is logged as an update of that column. The column must be recognized by its value, because
// the table map does not mark it, and the catalog may be newer than the row.
func (c *column) isMaxRowEndValue(raw []byte) bool {
	switch {
	case c.code == mysql.MYSQL_TYPE_TIMESTAMP2:
		return string(raw) == "\x7f\xff\xff\xff\x0f\x42\x3f" || string(raw) == "\xff\xff\xff\xff\x0f\x42\x3f"
	case c.code == mysql.MYSQL_TYPE_LONGLONG && c.unsigned:
		return string(raw) == "\xff\xff\xff\xff\xff\xff\xff\xff"
	}

	return false
}

// ColumnsWithLossyLabels returns the ENUM and SET columns whose labels may be wrong if they were
// read from information_schema. There, each character outside utf8mb3 appears as "?".
func (t *TableInfo) ColumnsWithLossyLabels() (columns []string) {
	for i := range t.Columns {
		if c := &t.Columns[i]; slices.ContainsFunc(c.Elements, func(label string) bool { return strings.Contains(label, "?") }) {
			columns = append(columns, c.Name)
		}
	}

	return columns
}
