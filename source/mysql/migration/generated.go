package migration

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// When ALTER TABLE changes a column's type, the server recomputes the generated columns that read
// it, and writes no row events. Their values can change although the column's own do not: HEX(name)
// depends on the character set, and size + 0 on the order of an ENUM's labels.

// computesAlike reports whether an expression has the same result for equal values of two types.
// It can see a value's bytes, its collation, its digits after the point, and the number of a label.
func computesAlike(from, to ddl.ColumnType) bool {
	keepsLabelNumbers := from.Name == to.Name && startsWith(to.Arguments, from.Arguments)

	switch {
	case from.HasLabels() && !keepsLabelNumbers:
		return false
	case isString(from):
		hasSameBytes := from.Charset == "utf8mb3" && to.Charset == "utf8mb4"
		hasSameCollation := from.Charset == to.Charset && from.Collation == to.Collation
		return hasSameBytes || hasSameCollation
	case from.Name == "decimal":
		return argument(from, 1, 0) == argument(to, 1, 0)
	case hasFraction(from):
		return argument(from, 0, 0) == argument(to, 0, 0)
	}
	return true // convert finds a change of any other value
}

func startsWith(list, prefix []string) bool {
	return len(list) >= len(prefix) && slices.Equal(list[:len(prefix)], prefix)
}

// doubtReadersOf records a gap for the generated columns that read a column, because the server has
// computed them again.
func (j *Judge) doubtReadersOf(id int) {
	read := j.Table.ColumnWithID(id)

	names := []string{read.Name} // an expression has the names of the last confirmed definition
	for _, former := range j.Table.Former {
		if former.ID == id {
			names = append(names, former.Name)
		}
	}

	isGenerated := func(id int) bool { return cmp.Or(j.Table.ColumnWithID(id), new(definition.Column)).Expression != "" }
	mayChangeIDs := slices.ContainsFunc(j.Table.Key, isGenerated)
	if !mayChangeIDs && !j.unexplained && !j.selector.HasConsumers(j.name) {
		return // the statement starts a pass
	}

	for _, column := range j.Table.Columns {
		if slices.ContainsFunc(names, func(name string) bool { return mayName(column.Expression, name) }) {
			j.doubt("the generated column %q reads column %q, whose type has changed", column.Name, read.Name)
			j.Verdict.ChangesIDs = j.Verdict.ChangesIDs || mayChangeIDs
		}
	}
}

// mayName reports whether an expression contains a name. It uses no lexer, because MySQL's catalog
// escapes the quotes of strings, so that the text is no SQL.
func mayName(expression, name string) bool {
	if expression == "" {
		return false
	}

	quoted := regexp.QuoteMeta(strings.ReplaceAll(name, "`", "``"))
	found, err := regexp.MatchString(`(?i)(^|\W)`+quoted+`(\W|$)`, expression)
	return found || err != nil
}
