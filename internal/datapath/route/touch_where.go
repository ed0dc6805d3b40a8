package route

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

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

func (t *whereTemplate) quoteColumn(column string) string {
	quote := `"`
	if t.mySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(column, quote, quote+quote) + quote
}

// renderWithRowValues fills in the template with the values of a changed row, and returns the WHERE
// condition that selects the rows to republish. Columns that are absent in row are taken from
// fallback. It reports false if no row can match, as when an integer column would be compared with
// 'about-us'.
func (t *whereTemplate) renderWithRowValues(row, fallback []source.Value) (sql string, possible bool) {
	var text strings.Builder
	for i, column := range t.columns {
		text.WriteString(t.texts[i])

		v := *columnValueOrFallback(column, row, fallback)
		if t.padded[i] {
			v.Bytes = bytes.TrimRight(v.Bytes, " ")
		}
		if v.Kind == source.Text && !t.mySQL {
			if v, possible = convertTextToColumnType(v, t.forms[i]); !possible {
				return "", false
			}
		}
		text.WriteString(t.sqlLiteral(&v))
	}

	text.WriteString(t.texts[len(t.columns)])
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
func (t *whereTemplate) sqlLiteral(v *source.Value) string {
	text := string(v.Bytes)
	switch {
	case v.Kind == source.Null:
		return "NULL"
	case v.Kind == source.Binary && t.mySQL:
		return "x'" + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Binary:
		return `'\x` + hex.EncodeToString(v.Bytes) + "'"
	case v.Kind == source.Text, v.Kind == source.Float && !isNumber(v.Bytes):
		if t.mySQL { // a backslash is an escape character in MySQL strings
			text = strings.ReplaceAll(text, `\`, `\\`)
		}
		return "'" + strings.ReplaceAll(text, "'", "''") + "'"
	case strings.HasPrefix(text, "-"):
		return "(" + text + ")" // without parentheses, x-$id would start a -- comment
	}
	return text
}
