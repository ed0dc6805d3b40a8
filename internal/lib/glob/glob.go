// Package glob matches the names of tables and topics against patterns. It does no I/O.
package glob

import (
	"strings"
	"unicode/utf8"
)

// Match reports whether text matches the pattern: * stands for any text, ? for one character. It
// backtracks only to the last *, so no pattern takes exponential time.
func Match(pattern, text string) bool {
	star, retry := -1, 0
	i, j := 0, 0

	for j < len(text) {
		want, wantSize := utf8.DecodeRuneInString(pattern[i:])
		got, gotSize := utf8.DecodeRuneInString(text[j:])

		switch {
		case want == '*':
			star, retry = i, j
			i++
		case wantSize > 0 && (want == '?' || want == got):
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
