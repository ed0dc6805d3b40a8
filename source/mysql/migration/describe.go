package migration

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// Describe returns a table's columns at the stream's position, for a binlog that does not name
// them. It returns nil if they are unknown. A text column that a statement has just added or
// restated may lack its character set, and then cannot be decoded.
func (f *Follower) Describe(table string) *rows.TableInfo {
	t := f.definitionInTransaction(table)
	if t == nil {
		return nil
	}

	info := new(rows.TableInfo)
	for i, column := range t.Columns {
		is := latestType(t, &t.Columns[i])
		described := rows.DescribeColumn(column.Name, is.Name, "", is.Charset)
		described.Unsigned = is.Unsigned
		described.RowEnd = column.Expression == "ROW END"

		if is.HasLabels() {
			described.Elements = is.Arguments
		}
		if hasFraction(is) {
			described.Fraction = argument(is, 0, 0)
		}
		info.Columns = append(info.Columns, described)
	}

	names := info.Definition().Columns
	for _, name := range primaryKeyOf(t) {
		info.PrimaryKey = append(info.PrimaryKey, slices.Index(names, name))
	}
	return info
}
