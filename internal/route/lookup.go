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

// These bound the conditions that are kept for one table. Above them, all of its rows are looked up.
const (
	maxConditions     = 500
	maxConditionBytes = 24 << 10
)

// Lookup selects rows that a change touches, and that only the database can name.
type Lookup struct {
	Table string
	Where string // a condition in the database's SQL; "": all rows
	// Through is set if the rows themselves have their messages already, and only those of the tables that they touch are missing.
	Through bool
}

// Lookups is a set of lookups of bounded size. The zero value is an empty set.
type Lookups struct{ conditions map[target]*conditions }

type target struct {
	table   string
	through bool
}

// conditions are those for one table; texts is nil if all of its rows are looked up.
type conditions struct {
	texts map[string]struct{}
	bytes int
}

// Add adds a lookup.
func (l *Lookups) Add(one Lookup) {
	at := target{one.Table, one.Through}
	c := l.conditions[at]
	if c == nil {
		if l.conditions == nil {
			l.conditions = map[target]*conditions{}
		}
		c = &conditions{texts: map[string]struct{}{}}
		l.conditions[at] = c
	}
	if _, known := c.texts[one.Where]; known || c.texts == nil {
		return
	}
	c.texts[one.Where] = struct{}{}
	c.bytes += len(one.Where)
	if one.Where == "" || len(c.texts) > maxConditions || c.bytes > maxConditionBytes {
		c.texts = nil
	}
}

// Merge adds the lookups of another set.
func (l *Lookups) Merge(other *Lookups) {
	for at, c := range other.conditions {
		if c.texts == nil {
			l.Add(Lookup{Table: at.table, Through: at.through})
		}
		for where := range c.texts {
			l.Add(Lookup{at.table, where, at.through})
		}
	}
}

// Empty reports whether the set is empty.
func (l *Lookups) Empty() bool { return len(l.conditions) == 0 }

// Needed returns the lookups of a set, sorted. The conditions for a table are joined in one. If all rows of a table are looked up, all
// rows of the tables that they touch are, too, so that no row has to be followed.
func (r *Router) Needed(l *Lookups) []Lookup {
	whole := map[string]bool{}
	for at, c := range l.conditions {
		if c.texts != nil {
			continue
		}
		whole[at.table] = whole[at.table] || !at.through
		for _, table := range r.Touched(at.table) {
			whole[table] = true
		}
	}
	var all []Lookup
	for table, is := range whole {
		if is {
			all = append(all, Lookup{Table: table})
		}
	}
	for at, c := range l.conditions {
		if c.texts != nil && (at.through || !whole[at.table]) {
			all = append(all, Lookup{at.table, strings.Join(slices.Sorted(maps.Keys(c.texts)), " OR "), at.through})
		}
	}
	slices.SortFunc(all, func(a, b Lookup) int { return strings.Compare(a.Table+a.Where, b.Table+b.Where) })
	return all
}

// condition is the condition of a touch in SQL: texts[0], the value of column columns[0] of the changed row, texts[1] and so on.
type condition struct {
	texts   []string
	columns []int
	padded  []bool        // whether the blanks at the end of a value do not count, by index in columns
	forms   []source.Form // of the column of the touched table that is to equal the value, by index in columns; FormUnknown in a Touch.Where
	mySQL   bool
}

// newCondition makes the condition of a touch. columns are those of the changed row, and padded some of them: see source.Description.
// forms are those of the touched table.
func newCondition(t *Touch, columns, padded []string, forms map[string]source.Form, mySQL bool) condition {
	c := condition{mySQL: mySQL}
	text := "("
	add := func(column string, equals source.Form) {
		c.texts, c.columns = append(c.texts, text), append(c.columns, slices.Index(columns, column))
		c.padded, c.forms = append(c.padded, slices.Contains(padded, column)), append(c.forms, equals)
		text = ""
	}
	for i, one := range t.Columns {
		if i > 0 {
			text += " AND "
		}
		text += c.name(one.Name) + " = "
		add(one.Source, forms[one.Name])
	}
	rest := t.Where
	for _, at := range reference.FindAllStringIndex(t.Where, -1) {
		text += t.Where[len(t.Where)-len(rest) : at[0]]
		add(t.Where[at[0]+1:at[1]], source.FormUnknown)
		rest = t.Where[at[1]:]
	}
	c.texts = append(c.texts, text+rest+")")
	return c
}

// name quotes the name of a column.
func (c *condition) name(column string) string {
	quote := `"`
	if c.mySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(column, quote, quote+quote) + quote
}

// of returns the condition for a changed row. Columns that are absent in row are taken from rest. It reports false if no row can meet the
// condition, because a column of the touched table cannot hold the value.
func (c *condition) of(row, rest []source.Value) (sql string, possible bool) {
	var text strings.Builder
	for i, column := range c.columns {
		text.WriteString(c.texts[i])
		v := *pick(column, row, rest)
		if c.padded[i] {
			v.Bytes = bytes.TrimRight(v.Bytes, " ")
		}
		if v.Kind == source.Text && !c.mySQL {
			if v, possible = converted(v, c.forms[i]); !possible {
				return "", false
			}
		}
		text.WriteString(c.value(&v))
	}
	text.WriteString(c.texts[len(c.columns)])
	return text.String(), true
}

// converted returns a text as a value of the column that is to equal it. It reports false if the column cannot hold such a value, as a
// number cannot be 'about-us'. Postgres would refuse the whole condition, also for the rows that other changes touch. MySQL and MariaDB
// convert such a text themselves.
func converted(v source.Value, to source.Form) (source.Value, bool) {
	text := strings.TrimSpace(string(v.Bytes))
	switch to {
	case source.FormInt, source.FormBigInt:
		if whole, rest, _ := strings.Cut(text, "."); strings.Trim(rest, "0") == "" { // a column of type numeric has 5 as 5.00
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

// value returns a value as SQL.
func (c *condition) value(v *source.Value) string {
	text := string(v.Bytes)
	switch {
	case v.Kind == source.Null:
		return "NULL"
	case v.Kind == source.Binary && c.mySQL:
		return "x'" + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Binary:
		return `'\x` + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Text, v.Kind == source.Float && !isNumber(v.Bytes):
		if c.mySQL { // its strings know escapes
			text = strings.ReplaceAll(text, `\`, `\\`)
		}
		return "'" + strings.ReplaceAll(text, "'", "''") + "'"
	case strings.HasPrefix(text, "-"):
		return "(" + text + ")" // x-$id must not begin a comment
	}
	return text
}
