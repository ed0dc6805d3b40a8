package backfill

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// keyPart is a column of the index by which the rows of a table are read in order.
type keyPart struct {
	catalog.IndexPart

	at          int // index among the selected columns
	quote       func(text string) (sql string, err error)
	isEnumOrSet bool     // an ENUM or SET, which sorts by its numeric value
	elements    []string // of an ENUM
	timestamp   bool     // a TIMESTAMP, which the server parses in the session's time zone
}

// chooseLiteralFormat sets k.quote, which formats a key value as an SQL literal, for the column
// type that the server reports.
func (k *keyPart) chooseLiteralFormat(f *mysql.Field) {
	k.timestamp = f.Type == mysql.MYSQL_TYPE_TIMESTAMP

	switch f.Type {
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_YEAR, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_LONGLONG,
		mysql.MYSQL_TYPE_BIT, mysql.MYSQL_TYPE_NEWDECIMAL, mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_DOUBLE:
		k.quote = validateNumericLiteral
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE, mysql.MYSQL_TYPE_TIME, mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP:
		k.quote = quoteLiteral
	default:
		charset := rows.CharsetOf(uint64(f.Charset))
		k.quote = func(text string) (string, error) { return fmt.Sprintf("_%s X'%x'", charset, text), nil }
	}
}

func quoteLiteral(text string) (string, error) { return server.QuoteText(text), nil }

func validateNumericLiteral(text string) (string, error) {
	if text == "" || strings.Trim(text, "0123456789+-.e") != "" {
		return "", fmt.Errorf("%q is not a number", text)
	}
	return text, nil
}

// sortKey is the key by which the rows of a table are read in order.
type sortKey []keyPart

// orderBySQL returns the columns for ORDER BY.
func (s sortKey) orderBySQL() string {
	parts := make([]string, len(s))
	for i, k := range s {
		parts[i] = server.QuoteName(k.Column)
		if k.Descends {
			parts[i] += " DESC"
		}
	}

	return strings.Join(parts, ", ")
}

// conditionAfterKey returns the SQL condition for the rows that sort after lastKey. The condition
// compares the columns one by one, because the server cannot seek in an index with (a, b) > (1, 2).
func (s sortKey) conditionAfterKey(lastKey []string) (string, error) {
	if len(lastKey) != len(s) {
		return "", errors.New("the table's key now has a different number of columns")
	}

	condition := ""
	for i := range slices.Backward(s) {
		value, err := s[i].quote(lastKey[i])
		if err != nil {
			return "", err
		}

		sign := ">"
		if s[i].Descends {
			sign = "<"
		}

		further := s[i].comparisonSQL(sign, value)
		if condition == "" {
			condition = further
			continue
		}
		condition = fmt.Sprintf("%s AND (%s OR %s AND %s)", s[i].comparisonSQL(sign+"=", value), further, s[i].comparisonSQL("=", value), condition)
	}

	return condition, nil
}

// comparisonSQL returns an SQL condition that compares this column with a key value.
//
// ENUM and SET columns sort by their numeric values, so they are compared as numbers. The CAST
// keeps the server from treating a SET that includes its 64th member as negative.
//
// The server uses an index only if an ENUM is compared with its labels, so the matching labels are
// listed too: `c IN ('b', 'c') AND CAST(c AS UNSIGNED) > 1`. The labels alone are not enough,
// because the label "" also matches the invalid value 0.
func (k *keyPart) comparisonSQL(sign, value string) string {
	column := server.QuoteName(k.Column)
	if !k.isEnumOrSet {
		return column + " " + sign + " " + value
	}

	condition := fmt.Sprintf("CAST(%s AS UNSIGNED) %s %s", column, sign, value)
	at, err := strconv.Atoi(value)
	if k.elements == nil || err != nil {
		return condition
	}

	fits := func(n int) bool {
		return n == at && strings.HasSuffix(sign, "=") || n > at && sign[0] == '>' || n < at && sign[0] == '<'
	}

	var words, found []string
	for i, word := range k.elements {
		if fits(i + 1) {
			words = append(words, server.QuoteText(word))
		}
	}

	if len(words) > 0 {
		found = append(found, column+" IN ("+strings.Join(words, ", ")+")")
	}
	if fits(0) {
		found = append(found, column+" = 0")
	}
	if len(found) == 0 {
		return "FALSE"
	}

	return "(" + strings.Join(found, " OR ") + ") AND " + condition
}

// encodeCursor returns the value for Progress.Last: a hash of the key and column definitions
// (p.schemaHash), and the key of the last row read.
func (p *readPlan) encodeCursor(b *rows.Buffer) (string, error) {
	text := []byte(p.schemaHash)
	for i := range p.order {
		value, err := p.result.KeyValueOfLastRow(b, i)
		if err != nil {
			return "", fmt.Errorf("column %q: %w", p.order[i].Column, err)
		}
		text = append(append(text, ','), url.QueryEscape(string(value))...)
	}

	return string(text), nil
}

// conditionAfterCursor returns the condition for the rows that follow the cursor last (see
// encodeCursor). It returns "" if the table's key or columns have changed since the cursor was
// made.
func (p *readPlan) conditionAfterCursor(last string, sessionUTCOffset time.Duration) (string, error) {
	parts := strings.Split(last, ",")
	if parts[0] != p.schemaHash {
		return "", nil
	}

	for i := range parts[1:] {
		text, err := url.QueryUnescape(parts[i+1])
		if err != nil {
			return "", err
		}

		const layout = time.DateTime + ".000000"
		if at, err := time.Parse(layout, text); err == nil && i < len(p.order) && p.order[i].timestamp {
			// Convert from UTC. A zero date fails to parse above, and needs no conversion.
			text = at.Add(sessionUTCOffset).Format(layout)
		}
		parts[i+1] = text
	}

	return p.order.conditionAfterKey(parts[1:])
}
