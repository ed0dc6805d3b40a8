package route

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/source"
)

// AppendDocument appends the fields as a JSON object without line breaks. In the fields listed in
// booleans, 0 becomes false and any other number true, because MySQL has no boolean type.
func AppendDocument(dst []byte, fields []source.Field, enc Encoding, booleans []string) ([]byte, error) {
	out := append(dst, '{')
	for i := range fields {
		f := &fields[i]
		if i > 0 {
			out = append(out, ',')
		}
		out = append(source.AppendJSONString(out, f.Name), ':')

		at := len(out)
		var problem string
		if out, problem = appendDocumentField(out, f, enc); problem != "" {
			return dst, fmt.Errorf("column %s contains %s", f.Name, problem)
		}

		if slices.Contains(booleans, f.Name) && (f.Value.Kind == source.BigInt || isNumber(out[at:])) {
			out = strconv.AppendBool(out[:at], bytes.ContainsAny(f.Value.Bytes, "123456789"))
		}
	}
	return append(out, '}'), nil
}

// DocumentFields returns the members of the JSON object in the named column of a row, sorted by
// name; or the row itself if column is "". The column may be text, as JSON is in MariaDB.
func DocumentFields(row []source.Field, column string) ([]source.Field, error) {
	if column == "" {
		return row, nil
	}

	at := slices.IndexFunc(row, func(f source.Field) bool { return f.Name == column })
	if at < 0 {
		return nil, fmt.Errorf("the query returns no column %s", column)
	}

	var members map[string]json.RawMessage
	switch value := &row[at].Value; {
	case value.Kind == source.Null:
		return nil, fmt.Errorf("column %[1]s is NULL; if such rows have no document, add WHERE %[1]s IS NOT NULL to the query", column)
	case !utf8.Valid(value.Bytes):
		return nil, fmt.Errorf("column %s contains %s", column, notUTF8)
	case json.Unmarshal(value.Bytes, &members) != nil || members == nil:
		return nil, fmt.Errorf("column %s is not a JSON object", column)
	}

	fields := make([]source.Field, 0, len(members)+1)
	if tenant := row[0]; tenant.Tenant {
		if _, clashes := members[tenant.Name]; clashes {
			return nil, fmt.Errorf("column %s has a member %s, like the field for the tenant", column, tenant.Name)
		}
		fields = append(fields, tenant)
	}

	for _, name := range slices.Sorted(maps.Keys(members)) {
		fields = append(fields, source.Field{Name: name, Value: source.Value{Kind: source.Text, Bytes: members[name]}, As: source.JSON})
	}
	return fields, nil
}

func appendDocumentField(dst []byte, f *source.Field, enc Encoding) (out []byte, problem string) {
	switch text := f.Value.Bytes; {
	case f.Value.Kind == source.Null:
		return append(dst, "null"...), ""
	case f.As == source.JSON:
		if !utf8.Valid(text) {
			return dst, notUTF8
		}
		out = append(dst, text...)

		// In valid JSON, a line break occurs only between tokens, where a space is equivalent.
		for _, c := range []byte("\n\r") {
			for rest := out[len(dst):]; ; {
				at := bytes.IndexByte(rest, c)
				if at < 0 {
					break
				}
				rest[at] = ' '
				rest = rest[at+1:]
			}
		}
		return out, ""
	case f.As == source.Date && enc.FiniteDates:
		if standIn := finiteDate(f); standIn != "" {
			return append(dst, standIn...), ""
		}
	case f.As == source.Decimal, f.Value.Kind == source.Float:
		if !isNumber(text) { // NaN, Infinity
			return append(dst, "null"...), ""
		}
		return append(dst, text...), ""
	}
	return appendJSON(dst, &f.Value, enc)
}

// finiteDate returns the JSON that replaces a date under Encoding.FiniteDates, or "" to keep it.
func finiteDate(f *source.Field) string {
	switch {
	case f.IsZeroDate():
		return "null"
	case string(f.Value.Bytes) == "infinity":
		return `"9999-12-31T23:59:59.999Z"`
	case string(f.Value.Bytes) == "-infinity":
		return `"0001-01-01T00:00:00Z"`
	}
	return ""
}
