package source

import "strings"

// FullName returns "schema.table", the name used in Table.Name, the message header "table" and the
// status. If the schema or the table contains a dot, the result would be ambiguous. In that case,
// each part that has a dot or a quote is quoted as in SQL: public."v1.orders".
func FullName(schema, table string) string {
	if !strings.Contains(schema, ".") && !strings.Contains(table, ".") {
		return schema + "." + table
	}
	return quoteIfNeeded(schema) + "." + quoteIfNeeded(table)
}

func quoteIfNeeded(name string) string {
	if !strings.ContainsAny(name, ".\"`") {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// SplitName splits a FullName into schema and table. If the quotes are missing, as after a shell
// has removed them, the first dot ends the schema.
func SplitName(name string) (schema, table string) {
	if strings.Count(name, ".") > 1 { // a quote in a name without a dot is part of it
		if schema, table, ok := ParseName(name); ok {
			return schema, table
		}
	}
	schema, table, _ = strings.Cut(name, ".")
	return schema, table
}

// ParseName parses schema.table as users write it. Either part may be in double quotes or
// backticks. ok is false for anything else.
func ParseName(text string) (schema, table string, ok bool) {
	schema, rest, ok := parseNamePart(text)
	if !ok || !strings.HasPrefix(rest, ".") {
		return "", "", false
	}
	table, rest, ok = parseNamePart(rest[1:])
	return schema, table, ok && rest == ""
}

// parseNamePart returns the name at the beginning of text, and the rest of text.
func parseNamePart(text string) (name, rest string, ok bool) {
	if text == "" || text[0] != '"' && text[0] != '`' {
		end := strings.IndexByte(text, '.')
		if end < 0 {
			end = len(text)
		}
		return text[:end], text[end:], end > 0
	}

	quote := text[:1]
	var b strings.Builder

	// a doubled quote stands for one quote in the name
	for rest = text; strings.HasPrefix(rest, quote); {
		part, after, closed := strings.Cut(rest[1:], quote)
		if !closed {
			return "", "", false
		}
		if len(rest) < len(text) {
			b.WriteString(quote)
		}
		b.WriteString(part)
		rest = after
	}

	return b.String(), rest, b.Len() > 0
}
