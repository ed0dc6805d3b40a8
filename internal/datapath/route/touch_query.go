package route

import (
	"bytes"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Each changed row can add a WHERE condition that selects rows to republish in another table. If
// the conditions for one table exceed these limits, all rows of that table are republished instead.
const (
	maxConditions     = 500
	maxConditionBytes = 24 << 10
)

// TouchQuery selects the rows to republish after a change to another table, when the changed row
// does not contain their keys. An example is all products of a renamed category. These queries come
// from the config file (see TouchRule); stores derive their own, as source.Lookup.
type TouchQuery struct {
	Table string
	Where string // a condition in the database's SQL; "": all rows
	// Through is set for the middle table of a chained touch, such as image -> variant ->
	// product. The selected rows (variants) were already published. They are read only to find and
	// publish the rows of the next table (products).
	Through bool
}

// TouchQuerySet is a bounded set of TouchQuery values. The zero value is an empty set.
type TouchQuerySet struct{ conditions map[touchTarget]*conditions }

type touchTarget struct {
	table   string
	through bool
}

// conditions holds the WHERE conditions that select rows of one table. texts is nil if all of its
// rows are selected.
type conditions struct {
	texts map[string]struct{}
	bytes int
}

// Add adds a query to the set. If the conditions for the query's table become too many or too long,
// they are replaced by a query for all rows.
func (l *TouchQuerySet) Add(query TouchQuery) {
	at := touchTarget{query.Table, query.Through}
	c := l.conditions[at]
	if c == nil {
		if l.conditions == nil {
			l.conditions = map[touchTarget]*conditions{}
		}
		c = &conditions{texts: map[string]struct{}{}}
		l.conditions[at] = c
	}

	if _, known := c.texts[query.Where]; known || c.texts == nil {
		return
	}

	c.texts[query.Where] = struct{}{}
	c.bytes += len(query.Where)
	if query.Where == "" || len(c.texts) > maxConditions || c.bytes > maxConditionBytes {
		c.texts = nil
	}
}

// Merge adds all elements of another set.
func (l *TouchQuerySet) Merge(other *TouchQuerySet) {
	for at, c := range other.conditions {
		if c.texts == nil {
			l.Add(TouchQuery{Table: at.table, Through: at.through})
		}
		for where := range c.texts {
			l.Add(TouchQuery{at.table, where, at.through})
		}
	}
}

// Empty reports whether the set is empty.
func (l *TouchQuerySet) Empty() bool { return len(l.conditions) == 0 }

// CombineTouchQueries merges the collected queries by joining the WHERE conditions for each
// table with OR, and returns them sorted. If a query selects all rows of a table, the result also
// selects all rows of every table that it touches. That is cheaper than following the
// references row by row.
func (r *Router) CombineTouchQueries(set *TouchQuerySet) []TouchQuery {
	whole := map[string]bool{}
	for at, c := range set.conditions {
		if c.texts != nil {
			continue
		}
		whole[at.table] = whole[at.table] || !at.through
		for _, table := range r.TablesRepublishedByChangeTo(at.table) {
			whole[table] = true
		}
	}

	var all []TouchQuery
	for table, is := range whole {
		if is {
			all = append(all, TouchQuery{Table: table})
		}
	}
	for at, c := range set.conditions {
		if c.texts != nil && (at.through || !whole[at.table]) {
			where := strings.Join(slices.Sorted(maps.Keys(c.texts)), " OR ")
			all = append(all, TouchQuery{at.table, where, at.through})
		}
	}

	slices.SortFunc(all, func(a, b TouchQuery) int { return strings.Compare(a.Table+a.Where, b.Table+b.Where) })
	return all
}

// whereTemplate is the template of the WHERE condition that selects a changed row's related rows.
// The condition consists of texts[0], the changed row's value in columns[0], texts[1], and so on.
type whereTemplate struct {
	texts   []string
	columns []int
	padded  []bool // by index in columns: trailing spaces are insignificant
	// forms[i] is the text format of the target column that columns[i] is compared with. In a
	// condition that the user wrote, the target column is not known, and forms[i] is FormUnknown.
	forms []source.TextFormat
	mySQL bool
}

// newWhereTemplate builds the template of the WHERE condition that selects the rows to republish
// under a touch rule. `columns` lists the columns of the changed row. spacePadded lists the
// columns among them whose trailing spaces are insignificant. targetForms holds the text format of
// each column of the republished table.
func newWhereTemplate(touch *TouchRule, columns, spacePadded []string, targetForms map[string]source.TextFormat, mySQL bool) whereTemplate {
	c := whereTemplate{mySQL: mySQL}
	text := "("
	add := func(column string, equals source.TextFormat) {
		c.texts = append(c.texts, text)
		c.columns = append(c.columns, slices.Index(columns, column))
		c.padded = append(c.padded, slices.Contains(spacePadded, column))
		c.forms = append(c.forms, equals)
		text = ""
	}

	for i, one := range touch.Columns {
		if i > 0 {
			text += " AND "
		}
		text += c.quoteColumn(one.Name) + " = "
		add(one.Source, targetForms[one.Name])
	}

	rest := touch.Where
	for _, at := range columnPlaceholder.FindAllStringIndex(touch.Where, -1) {
		text += touch.Where[len(touch.Where)-len(rest) : at[0]]
		add(touch.Where[at[0]+1:at[1]], source.FormUnknown)
		rest = touch.Where[at[1]:]
	}

	c.texts = append(c.texts, text+rest+")")
	return c
}

func (c *whereTemplate) quoteColumn(column string) string {
	quote := `"`
	if c.mySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(column, quote, quote+quote) + quote
}

// renderWithRowValues fills in the template with the values of a changed row, and returns the WHERE
// condition that selects the rows to republish. Columns that are absent in row are taken from
// fallback. It reports false if no row can match, as when an integer column would be compared with
// 'about-us'.
func (c *whereTemplate) renderWithRowValues(row, fallback []source.Value) (sql string, possible bool) {
	var text strings.Builder
	for i, column := range c.columns {
		text.WriteString(c.texts[i])

		v := *columnValueOrFallback(column, row, fallback)
		if c.padded[i] {
			v.Bytes = bytes.TrimRight(v.Bytes, " ")
		}
		if v.Kind == source.Text && !c.mySQL {
			if v, possible = convertTextToColumnType(v, c.forms[i]); !possible {
				return "", false
			}
		}
		text.WriteString(c.sqlLiteral(&v))
	}

	text.WriteString(c.texts[len(c.columns)])
	return text.String(), true
}

// convertTextToColumnType converts a text value to the type of the column that a WHERE condition
// compares it with. It reports false if the column cannot hold the value. For example, an integer
// column cannot hold 'about-us'.
//
// On Postgres, the caller must then omit the condition. One query combines the conditions for many
// changed rows with OR, and a single invalid value would fail the whole query. MySQL and MariaDB
// convert such text themselves.
func convertTextToColumnType(v source.Value, to source.TextFormat) (source.Value, bool) {
	text := strings.TrimSpace(string(v.Bytes))
	switch to {
	case source.FormInt, source.FormBigInt:
		if whole, rest, _ := strings.Cut(text, "."); strings.Trim(rest, "0") == "" {
			// Drop a fraction of zeros: a numeric column may format 5 as 5.00.
			text = whole
		}
		text = strings.ReplaceAll(text, "_", "") // Postgres 16 reads 1_000 and 0x1f as numbers, too

		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			n, err = strconv.ParseInt(text, 0, 64)
		}
		return source.Value{Kind: source.BigInt, Bytes: strconv.AppendInt(nil, n, 10)}, err == nil

	case source.FormUUID:
		const size = 16
		digits := strings.NewReplacer("-", "", "{", "", "}", "").Replace(text)
		id, err := hex.DecodeString(digits)
		return source.Value{Kind: source.Text, Bytes: []byte(digits)}, err == nil && len(id) == size

	default:
		return v, true
	}
}

// sqlLiteral returns a value as an SQL literal.
func (c *whereTemplate) sqlLiteral(v *source.Value) string {
	text := string(v.Bytes)
	switch {
	case v.Kind == source.Null:
		return "NULL"
	case v.Kind == source.Binary && c.mySQL:
		return "x'" + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Binary:
		return `'\x` + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Text, v.Kind == source.Float && !isNumber(v.Bytes):
		if c.mySQL { // a backslash is an escape character in MySQL strings
			text = strings.ReplaceAll(text, `\`, `\\`)
		}
		return "'" + strings.ReplaceAll(text, "'", "''") + "'"
	case strings.HasPrefix(text, "-"):
		return "(" + text + ")" // without parentheses, x-$id would start a -- comment
	}
	return text
}
