package route

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
)

// appendJSON appends a value in the payload format of docs/reference/messages.md. problem says why
// the value cannot be encoded, or is "". It is a string and not an error, because only the caller
// knows the column that the error must name.
func appendJSON(dst []byte, v *source.Value, enc Encoding) (out []byte, problem string) {
	switch v.Kind {
	case source.Null:
		return append(dst, "null"...), ""

	case source.Int, source.BigInt:
		if !isInteger(v.Bytes) {
			return dst, notInteger
		}
		if v.Kind == source.BigInt && enc.BigintAsString {
			return appendQuotedWithoutEscaping(dst, v.Bytes), ""
		}
		return append(dst, v.Bytes...), ""

	case source.Float:
		switch string(v.Bytes) {
		case "NaN", "Infinity", "-Infinity":
			return appendQuotedWithoutEscaping(dst, v.Bytes), ""
		}
		if !isNumber(v.Bytes) {
			return dst, "a malformed floating-point number"
		}
		return append(dst, v.Bytes...), ""

	case source.Bool:
		if s := string(v.Bytes); s != "true" && s != "false" {
			return dst, "a bool that is neither true nor false"
		}
		return append(dst, v.Bytes...), ""

	case source.Text:
		if !utf8.Valid(v.Bytes) {
			return dst, notUTF8
		}
		return source.AppendJSONString(dst, v.Bytes), ""

	case source.Binary:
		return append(appendBinary(append(dst, '"'), v.Bytes, enc), '"'), ""

	default:
		return dst, "a value of an unknown type"
	}
}

const (
	notUTF8    = "text that is not UTF-8"
	notInteger = "a malformed integer"
)

func appendQuotedWithoutEscaping(dst, text []byte) []byte {
	return append(append(append(dst, '"'), text...), '"')
}

func appendBinary(dst, raw []byte, enc Encoding) []byte {
	if enc.BinaryAsBase64 {
		return base64.StdEncoding.AppendEncode(dst, raw)
	}
	return hex.AppendEncode(dst, raw)
}

// isInteger reports whether b is a JSON number without fraction and exponent.
func isInteger(b []byte) bool {
	n := leadingIntegerLen(b)
	return n > 0 && n == len(b)
}

// leadingIntegerLen returns the length of the JSON integer at the start of b, or 0 if there is
// none.
func leadingIntegerLen(b []byte) int {
	i := 0
	if len(b) > 0 && b[0] == '-' {
		i = 1
	}

	n := countLeadingDigits(b[i:])
	if n == 0 || n > 1 && b[i] == '0' {
		return 0
	}
	return i + n
}

// countLeadingDigits returns the number of leading digits in b.
func countLeadingDigits(b []byte) int {
	n := 0
	for n < len(b) && b[n]-'0' <= 9 {
		n++
	}
	return n
}

// isNumber reports whether b is a JSON number.
func isNumber(b []byte) bool {
	n := leadingIntegerLen(b)
	if n == 0 {
		return false
	}
	b = b[n:]

	if len(b) > 0 && b[0] == '.' {
		if n = countLeadingDigits(b[1:]); n == 0 {
			return false
		}
		b = b[1+n:]
	}

	if len(b) > 0 && (b[0] == 'e' || b[0] == 'E') {
		b = b[1:]
		if len(b) > 0 && (b[0] == '+' || b[0] == '-') {
			b = b[1:]
		}
		if n = countLeadingDigits(b); n == 0 {
			return false
		}
		b = b[n:]
	}

	return len(b) == 0
}

// appendKey appends the message key of a row: a single column as a bare value, and several as a
// JSON array.
func (l *tableMessageLayout) appendKey(buf *Buffer, row, fallback []source.Value) error {
	if l.keyTexts != nil {
		return l.appendKeyFromTemplate(buf, row, fallback)
	}

	if len(l.key) == 1 {
		i := l.key[0]
		v, err := l.keyColumnValue(i, row, fallback)
		if err != nil {
			return err
		}

		out, problem := appendUnquotedKeyValue(buf.bytes, v, l.enc)
		if problem != "" {
			return l.unencodableValueError(i, problem)
		}
		buf.bytes = out
		return nil
	}

	open := byte('[')
	for _, i := range l.key {
		v, err := l.keyColumnValue(i, row, fallback)
		if err != nil {
			return err
		}

		out, problem := appendJSON(append(buf.bytes, open), v, l.enc)
		if problem != "" {
			return l.unencodableValueError(i, problem)
		}
		buf.bytes = out
		open = ','
	}

	buf.bytes = append(buf.bytes, ']')
	return nil
}

// keyColumnValue returns the value of a key column, or a fault if it is absent or NULL. A key is
// never guessed, because the row might be published under another row's key.
func (l *tableMessageLayout) keyColumnValue(column int, row, fallback []source.Value) (*source.Value, error) {
	v := columnValueOrFallback(column, row, fallback)
	switch v.Kind {
	case source.Absent:
		return nil, l.unusableKeyError(column, "the WAL or binlog does not contain",
			"are in the replica identity (Postgres) or the row image (MySQL)")
	case source.Null:
		return nil, l.unusableKeyError(column, "NULL was found in", "are NOT NULL")
	default:
		return v, nil
	}
}

// appendUnquotedKeyValue appends a value in the format of a message key: as in the payload, but
// with strings unquoted and unescaped.
func appendUnquotedKeyValue(dst []byte, v *source.Value, enc Encoding) (out []byte, problem string) {
	switch v.Kind {
	case source.Text:
		if !utf8.Valid(v.Bytes) {
			return dst, notUTF8
		}
		return append(dst, v.Bytes...), ""

	case source.BigInt:
		if !isInteger(v.Bytes) {
			return dst, notInteger
		}
		return append(dst, v.Bytes...), ""

	case source.Binary:
		return appendBinary(dst, v.Bytes, enc), ""

	case source.Float:
		// NaN and the infinities are not quoted in a key.
		at := len(dst)
		dst, problem = appendJSON(dst, v, enc)
		if len(dst) > at && dst[at] == '"' {
			dst = append(dst[:at], v.Bytes...)
		}
		return dst, problem

	default:
		return appendJSON(dst, v, enc)
	}
}

// RowError is a Fault that concerns only the values of one row, so the table's other rows may still
// be published.
type RowError struct{ *kafkasync.Fault }

// Unwrap returns the Fault.
func (e RowError) Unwrap() error { return e.Fault }

// unusableKeyError returns the error for an unusable key column. The suggested remedy is to change
// the rule, because altering the table would not help the rows that are already in the WAL or
// binlog.
func (l *tableMessageLayout) unusableKeyError(column int, what, want string) error {
	return RowError{&kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("%s key column %q of a changed row of %s", what, l.table.Columns[column], l.table.Name),
		Risk:  "the row's change cannot be published",
		Fix:   fmt.Sprintf("choose key columns that %s, and list them under key: in the table rule for %s", want, quote.Name(l.table.Name)),
	}}
}

// unencodableValueError returns the error for a value that cannot be encoded. The error omits the
// value, which may contain anything.
func (l *tableMessageLayout) unencodableValueError(column int, problem string) error {
	return RowError{&kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("column %q of a changed row of %s contains %s", l.table.Columns[column], l.table.Name, problem),
		Risk:  "the row's change cannot be published",
		Fix:   fmt.Sprintf("remove the column from the payload and key settings of the table rule for %s", quote.Name(l.table.Name)),
	}}
}
