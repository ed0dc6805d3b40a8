package quote

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// PostgresName quotes an identifier. Several parts give a qualified name.
func PostgresName(parts ...string) string {
	quoted := make([]string, len(parts))
	for i, name := range parts {
		quoted[i] = enclose(`"`, name)
		if strings.ContainsFunc(name, isASCIIControl) {
			quoted[i] = "U&" + escapeControls(quoted[i], `\%04X`)
		}
	}
	return strings.Join(quoted, ".")
}

// PostgresText quotes a string literal, so that it does not depend on standard_conforming_strings.
func PostgresText(text string) string {
	if strings.Contains(text, `\`) || strings.ContainsFunc(text, isASCIIControl) {
		return "E" + escapeControls(enclose("'", text), `\x%02X`)
	}
	return enclose("'", text)
}

// Conninfo returns a value in a connection string of libpq, in quotes if it needs them.
func Conninfo(value string) string {
	if plainWord.MatchString(value) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// MySQLName quotes an identifier. MySQL has no escapes there, so a line break stays: see Lines.
func MySQLName(name string) string { return enclose("`", name) }

// MySQLText quotes a string literal so that it means the same under every sql_mode.
func MySQLText(text string) string {
	if strings.ContainsAny(text, `'"\`) || !utf8.ValidString(text) {
		return fmt.Sprintf("CONVERT(0x%x USING utf8mb4)", text)
	}
	// Prefer a plain literal, which lets an information_schema query open only the named table
	// instead of all tables.
	return "'" + text + "'"
}

// MySQLAccount returns 'user'@'host'. An account takes no expression, but may consist of
// identifiers, in which a backslash does not depend on sql_mode.
func MySQLAccount(user, host string) string {
	if strings.Contains(user+host, `\`) {
		return MySQLName(user) + "@" + MySQLName(host)
	}
	return enclose("'", user) + "@" + enclose("'", host)
}

// MySQLAllTables returns `database`.* for a GRANT, which reads the database as a LIKE pattern. An
// underscore stays: it is in most names, and with partial_revokes its escape would be taken
// literally.
func MySQLAllTables(database string) string {
	return MySQLName(strings.NewReplacer(`\`, `\\`, `%`, `\%`).Replace(database)) + ".*"
}

// SQLComment returns text as a comment that ends only with the line.
func SQLComment(text string) string {
	return "-- " + strings.NewReplacer("\n", `\n`, "\r", `\r`).Replace(text)
}

// enclose puts text between two marks, and doubles the marks within it.
func enclose(mark, text string) string {
	return mark + strings.ReplaceAll(text, mark, mark+mark) + mark
}

// escapeControls doubles each backslash, and writes each control character in the given format.
// Other bytes stay, because an escape beyond ASCII depends on the database's encoding.
func escapeControls(text, format string) string {
	var escaped strings.Builder
	for _, c := range []byte(text) {
		switch {
		case c == '\\':
			escaped.WriteString(`\\`)
		case isASCIIControl(rune(c)):
			fmt.Fprintf(&escaped, format, c)
		default:
			escaped.WriteByte(c)
		}
	}
	return escaped.String()
}

func isASCIIControl(r rune) bool { return r < ' ' || r == 0x7f }
