package query

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// sqlForKeys returns the SQL that loads the documents with the given keys.
func (s *documentStatement) sqlForKeys(keys []documents.Key) (string, error) {
	f := keyFilter{
		columns: slicesx.Map(s.key, func(name string) string { return "q." + server.QuoteName(name) }),
		values:  make([][]string, len(s.key)),
	}

	// Given a single key, MySQL treats the row as a constant and evaluates some subqueries wrongly:
	// GROUP_CONCAT with ORDER BY returns "" for NULL. Repeating the key forces a range scan
	// instead.
	if f.repeated = len(keys) == 1 && !s.session.MariaDB; f.repeated {
		keys = []documents.Key{keys[0], keys[0]}
	}

	var literal []byte
	for i := range f.values {
		f.values[i] = make([]string, len(keys))
		for n, key := range keys {
			var err error
			if literal, err = s.types[i].appendLiteral(literal[:0], key[i].Bytes); err != nil {
				return "", &documents.RowError{Err: err}
			}
			f.values[i][n] = string(literal)
		}
	}

	return "SELECT * FROM (" + s.text.SubstituteIDs(f.listSQL()) + ") q WHERE " + s.c.pinned(f.conditionSQL()), nil
}

// keyFilter writes the SQL that selects some keys.
type keyFilter struct {
	columns  []string
	values   [][]string // for each column, the literal of each key
	repeated bool       // no column may be compared with a single value
}

// listSQL returns the keys for an IN list.
func (f keyFilter) listSQL() string {
	if len(f.columns) == 1 {
		return strings.Join(f.values[0], ",")
	}

	rows := make([]string, len(f.values[0]))
	for n := range rows {
		rows[n] = "(" + strings.Join(slicesx.Map(f.values, func(column []string) string { return column[n] }), ",") + ")"
	}
	return strings.Join(rows, ",")
}

// termsPerGroup is about the square root of the keys of a full statement.
const termsPerGroup = 32

// conditionSQL returns the condition that matches the keys. It compares individual columns, which
// the optimizer pushes down into more kinds of queries than (a, b) IN (...).
//
// The server tests each row that it finds against the terms of an OR one by one, which takes
// quadratic time, whereas it bisects an IN list. So keys that differ in only one column share a
// term. If many terms remain, a list rules out a group of them at once. The "> 0" hides that list
// from the range optimizer, which would multiply it with the group's terms.
func (f keyFilter) conditionSQL() string {
	if len(f.columns) == 1 {
		return f.inSQL(0, f.values[0])
	}

	listed := f.mostVariedColumn()
	terms, valuesOf := f.groupByOtherColumns(listed)

	var groups []string
	for group := range slices.Chunk(terms, termsPerGroup) {
		var matches, values []string
		for _, term := range group {
			matches = append(matches, term+f.inSQL(listed, valuesOf[term]))
			values = append(values, valuesOf[term]...)
		}

		condition := strings.Join(matches, " OR ")
		if len(terms) > termsPerGroup {
			condition = "(" + f.inSQL(listed, values) + ") > 0 AND (" + condition + ")"
		}
		groups = append(groups, condition)
	}

	return strings.Join(groups, " OR ")
}

func (f keyFilter) inSQL(column int, values []string) string {
	return f.columns[column] + " IN (" + strings.Join(values, ",") + ")"
}

func (f keyFilter) mostVariedColumn() int {
	counts := slicesx.Map(f.values, func(column []string) int { return len(slicesx.SortedSet(column)) })
	return slices.Index(counts, slices.Max(counts))
}

// groupByOtherColumns returns the distinct conditions on all columns but one, each with a trailing
// AND, and for each condition the values of that one column.
func (f keyFilter) groupByOtherColumns(listed int) (terms []string, valuesOf map[string][]string) {
	format := "%s=%s AND "
	if f.repeated {
		format = "%s IN (%s,%[2]s) AND "
	}

	valuesOf = map[string][]string{}
	var term []byte
	for n, value := range f.values[listed] {
		term = term[:0]
		for i, column := range f.columns {
			if i != listed {
				term = fmt.Appendf(term, format, column, f.values[i][n])
			}
		}

		if valuesOf[string(term)] == nil {
			terms = append(terms, string(term))
		}
		valuesOf[string(term)] = append(valuesOf[string(term)], value)
	}

	return terms, valuesOf
}
