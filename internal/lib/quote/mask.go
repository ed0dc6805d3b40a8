package quote

import (
	"regexp"
	"strings"
)

// quoted matches a quoted text as its group. Its other alternatives skip the quotes that begin
// none: the shell's \', and an apostrophe in or after a word.
var quoted = regexp.MustCompile(`\\'|E?('[^']*'|"[^"]*"|` + "`[^`]*`" + `)|[\pL\pN]+'?`)

// Mask returns a fix in which all that stands between quotes, except spaces, is replaced by
// underscores, byte for byte. Code that cuts a fix at punctuation or at line breaks searches the
// mask, so that it never cuts a name out of its quotes.
func Mask(fix string) string {
	mask := []byte(fix)
	for _, at := range quoted.FindAllStringSubmatchIndex(fix, -1) {
		for i := at[2] + 1; i < at[3]-1; i++ {
			if mask[i] != ' ' {
				mask[i] = '_'
			}
		}
	}
	return string(mask)
}

// Lines splits a fix at the line breaks that are not part of a quoted name.
func Lines(fix string) (lines []string) {
	for masked := range strings.SplitSeq(Mask(fix), "\n") {
		lines = append(lines, fix[:len(masked)])
		fix = strings.TrimPrefix(fix[len(masked):], "\n")
	}
	return lines
}
