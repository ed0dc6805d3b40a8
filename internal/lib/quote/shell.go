package quote

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// plainWord matches what no shell interprets. zsh expands a word that begins with =.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9_.,:/@+%-][A-Za-z0-9_.,:/@+%=-]*$`)

// Shell returns text as one word of a POSIX shell, in quotes if it needs them.
func Shell(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return ShellString(text)
}

// ShellString is like Shell, but always quotes.
func ShellString(text string) string {
	if isPrintable(text) {
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}

	// No argument can hold a NUL. The shell would drop it, and leave the name of something else.
	text = strings.ReplaceAll(text, "\x00", string(utf8.RuneError))

	// $(...) drops the line breaks at its end. Only these use $'...', which dash does not know.
	start := strings.TrimRight(text, "\n")
	return `"$(printf '` + printfFormat(start) + `')"` + strings.Repeat(`$'\n'`, len(text)-len(start))
}

// printfFormat returns the format for which printf(1) prints text.
func printfFormat(text string) string {
	var format strings.Builder
	for _, c := range []byte(text) {
		if r := rune(c); r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r) || r == '.' || r == '_') {
			format.WriteByte(c)
		} else {
			fmt.Fprintf(&format, `\%03o`, c)
		}
	}
	return format.String()
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// Flag returns a flag with its value, for a shell.
func Flag(name, value string) string {
	if looksLikeFlag(value) {
		return name + "=" + Shell(value)
	}
	return name + " " + Shell(value)
}

func looksLikeFlag(word string) bool { return strings.HasPrefix(word, "-") }
