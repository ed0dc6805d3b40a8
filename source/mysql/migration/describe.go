package migration

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// Unless binlog_row_metadata is FULL, a row event has no column names, character sets or ENUM
// labels. The catalog has those only for the table's present state, and the stream may be behind.
// So old row events are decoded with the definition that was derived from the DDL before them.

// Describe returns the columns of a definition in the form that decoding rows needs. incomplete
// names the text columns whose DDL states no character set or labels.
func Describe(t *definition.Table) (info *rows.TableInfo, incomplete []string) {
	info = new(rows.TableInfo)

	for i, column := range t.Columns {
		is := latestType(t, &t.Columns[i])
		described := rows.DescribeColumn(column.Name, is.Name, "", statedCharset(is))
		described.Unsigned = is.Unsigned
		described.RowEnd = column.Expression == "ROW END"

		if is.HasLabels() {
			described.Elements = is.Arguments
		}
		if hasFraction(is) {
			described.Fraction = argument(is, 0, 0)
		}
		info.Columns = append(info.Columns, described)

		if isText(is) && described.Charset == "" && len(described.Elements) == 0 {
			incomplete = append(incomplete, column.Name)
		}
	}

	names := info.Definition().Columns
	for _, name := range primaryKeyOf(t) {
		info.PrimaryKey = append(info.PrimaryKey, slices.Index(names, name))
	}
	return info, incomplete
}

// statedCharset returns "" for a column that gets a default of its table or database.
func statedCharset(t ddl.ColumnType) string {
	if t.Charset == "default" {
		return ""
	}
	return t.Charset
}

// decodesAlike reports whether a predicted type has decoded the rows of the real type correctly. It
// ignores what is checked elsewhere: the table map event shows a different base type, and the
// catalog supplies a character set that the DDL does not state.
func decodesAlike(predicted, is ddl.ColumnType) bool {
	if predicted.Name != is.Name {
		return true
	}

	if predicted.HasLabels() {
		// The catalog shows ? for a character that it cannot.
		isSame := func(was, label string) bool { return was == label || strings.Contains(label, "?") }
		shared := min(len(predicted.Arguments), len(is.Arguments))
		return slices.EqualFunc(predicted.Arguments[:shared], is.Arguments[:shared], isSame)
	}

	isUTF8 := func(t ddl.ColumnType) bool { return strings.HasPrefix(t.Charset, "utf8") }
	areBothUTF8 := isUTF8(predicted) && isUTF8(is)
	hasSameBytes := statedCharset(predicted) == "" || predicted.Charset == is.Charset || areBothUTF8
	return hasSameBytes && predicted.Unsigned == is.Unsigned
}
