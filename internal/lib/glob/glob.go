// Package glob matches the names of tables and topics against patterns. It does no I/O.
package glob

import (
	"strings"
	"unicode/utf8"
)

// Match reports whether text matches the pattern: * stands for any text, ? for one character, and
// \* and \? for these characters themselves. It backtracks only to the last *, so no pattern takes
// exponential time.
func Match(pattern, text string) bool {
	star, retry := -1, 0
	i, j := 0, 0

	for j < len(text) {
		want, wantSize := utf8.DecodeRuneInString(pattern[i:])
		got, gotSize := utf8.DecodeRuneInString(text[j:])

		escaped := strings.HasPrefix(pattern[i:], `\*`) || strings.HasPrefix(pattern[i:], `\?`)
		if escaped {
			want, wantSize = rune(pattern[i+1]), 2
		}

		switch {
		case want == '*' && !escaped:
			star, retry = i, j
			i++
		case wantSize > 0 && (want == '?' && !escaped || want == got):
			i += wantSize
			j += gotSize
		case star >= 0:
			_, skipped := utf8.DecodeRuneInString(text[retry:])
			retry += skipped
			i, j = star+1, retry
		default:
			return false
		}
	}
	return strings.Trim(pattern[i:], "*") == ""
}

// Escape returns the pattern that matches only text.
func Escape(text string) string {
	// A strings.Replacer would allocate kilobytes for each name, and a status may have 40,000.
	return strings.ReplaceAll(strings.ReplaceAll(text, "*", `\*`), "?", `\?`)
}
