package ddl

import "strings"

// token is a word, a quoted name, a string, a number or one punctuation character of a statement.
type token struct {
	text string
	kind tokenKind
}

type tokenKind uint8

const (
	wordToken   tokenKind = iota // a keyword or an unquoted identifier
	quotedToken                  // a quoted identifier
	stringToken
	punctToken
)

// lex splits a statement into tokens, with just enough precision to tell identifiers from strings.
// It drops comments, except for executable ones: /*!80000 ... */, and MariaDB's /*M! ... */. If a
// server has skipped one for its version, it logs an ordinary comment.
func lex(sql string, d Dialect) []token {
	var all []token
	for i := 0; i < len(sql); {
		c := sql[i]
		switch {
		case strings.IndexByte(" \t\r\n\f\v", c) >= 0:
			i++

		case c == '#' || strings.HasPrefix(sql[i:], "--") && (i+2 == len(sql) || sql[i+2] <= ' '):
			i = indexAfter(sql, i, "\n")

		case strings.HasPrefix(sql[i:], "/*!"), d.MariaDB && strings.HasPrefix(sql[i:], "/*M!"):
			i += strings.IndexByte(sql[i:], '!') + 1
			for i < len(sql) && sql[i] >= '0' && sql[i] <= '9' {
				i++
			}

		case strings.HasPrefix(sql[i:], "/*"):
			i = indexAfter(sql, i+2, "*/")
		case strings.HasPrefix(sql[i:], "*/"): // the end of an executable comment
			i += 2

		case c == '`' || c == '"' || c == '\'':
			kind := stringToken
			if c == '`' || d.ANSI && c == '"' {
				kind = quotedToken
			}
			text, next := unquote(sql, i, kind == stringToken && !d.Plain)
			all = append(all, token{text, kind})
			i = next

		case isIdentifierByte(c):
			next := i + 1
			for next < len(sql) && isIdentifierByte(sql[next]) {
				next++
			}
			all = append(all, token{sql[i:next], wordToken})
			i = next

		default:
			all = append(all, token{sql[i : i+1], punctToken})
			i = i + 1
		}
	}

	return all
}

// StringLiterals returns the string literals in a piece of SQL, such as the labels in an ENUM type.
func StringLiterals(sql string) []string {
	var all []string
	for _, t := range lex(sql, Dialect{}) {
		if t.kind == stringToken {
			all = append(all, t.text)
		}
	}

	return all
}

// HasNoStrayCloseParen reports whether a condition closes only parentheses that it has opened. An
// extra closing parenthesis would change the enclosing statement.
func HasNoStrayCloseParen(where string) bool {
	depth := 0
	for _, t := range lex(where, Dialect{}) {
		if t.kind != punctToken {
			continue
		}

		switch t.text {
		case "(":
			depth++
		case ")":
			depth--
			if depth < 0 {
				return false
			}
		}
	}

	return true
}

// isIdentifierByte reports whether c can be part of an unquoted identifier.
func isIdentifierByte(c byte) bool {
	return c >= 0x80 || c == '_' || c == '$' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}

// indexAfter searches sql[at:] for the delimiter `end`, and returns the index after it. It returns
// len(sql) if the delimiter is not found.
func indexAfter(sql string, at int, end string) int {
	if n := strings.Index(sql[at:], end); n >= 0 {
		return at + n + len(end)
	}
	return len(sql)
}

// unquote parses quoted text, in which a doubled quote stands for one quote. backslash enables
// backslash escapes.
func unquote(sql string, at int, backslash bool) (text string, next int) {
	quote := sql[at]
	var b strings.Builder

	for i := at + 1; i < len(sql); i++ {
		switch {
		case backslash && sql[i] == '\\' && i+1 < len(sql):
			i++
			b.WriteByte(unescape(sql[i]))
		case sql[i] != quote:
			b.WriteByte(sql[i])
		case i+1 < len(sql) && sql[i+1] == quote:
			i++
			b.WriteByte(quote)
		default:
			return b.String(), i + 1
		}
	}

	return b.String(), len(sql)
}

// unescape returns what an escape sequence stands for; c is the byte after the backslash.
func unescape(c byte) byte {
	switch c {
	case '0':
		return 0
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	case 't':
		return '\t'
	}
	return c
}
