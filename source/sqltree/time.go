package sqltree

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// relativeWord matches the words that Postgres reads as a time relative to the present.
	relativeWord = regexp.MustCompile(`(?i)(^|[^a-z]|\\[a-z])(now|today|tomorrow|yesterday)($|[^a-z])`)
	// partOfTime matches what else a time, or a range or an array of times, can consist of.
	partOfTime = regexp.MustCompile(`\w+(/\w+)+|[A-Z]{1,4}T\b|(?i:now|today|tomorrow|yesterday|allballs|infinity|null|utc|[ap]m|z)|[-+:.,"\d\s(){}\[\]]`)
	// quoted matches a string literal, and captures its content.
	quoted = regexp.MustCompile(`(?s)^(?:[eE]?'|\$[^$]*\$)(.*?)(?:'|\$[^$]*\$)$`)
	// numericEscape matches an escape sequence that can stand for a letter.
	numericEscape = regexp.MustCompile(`\\[xuU0-7]`)
)

// IsRelativeTime reports whether a token is a string that has the form of a Postgres time relative
// to the present, such as 'today 12:00 UTC' or '[now,)'. A text such as 'Buy now' does not.
func (t *Token) IsRelativeTime() bool {
	if t.Kind != String {
		return false
	}

	content := quoted.ReplaceAllString(t.Text, "$1")
	return relativeWord.MatchString(content) && partOfTime.ReplaceAllString(content, "") == ""
}

// MayHaveRelativeTime reports whether Postgres may read a literal of a statement as a time relative
// to the present. The server converts such a literal once, when it parses the statement. Unlike
// IsRelativeTime, the function errs towards true.
func MayHaveRelativeTime(sql string) bool {
	tokens, err := Lex(sql, Syntax{})
	return err != nil || mayHaveRelativeTime(tokens)
}

func mayHaveRelativeTime(tokens []Token) bool {
	var literal strings.Builder // Postgres joins strings that only a line break separates
	for _, t := range tokens {
		if t.Kind == String {
			literal.WriteString(quoted.ReplaceAllString(t.Text, "$1"))
		} else {
			literal.WriteByte(' ')
		}
	}

	if relativeWord.MatchString(literal.String()) || numericEscape.MatchString(literal.String()) {
		return true
	}
	return slices.ContainsFunc(tokens, func(t Token) bool { return mayHaveRelativeTime(t.Inner) })
}
