package source

import (
	"regexp"
	"slices"
	"strings"
)

var typeModifier = regexp.MustCompile(`\([^()"]*\)`)

// WithoutModifier removes the length or precision from a Postgres type, such as "numeric(10,2)".
func WithoutModifier(sqlType string) string { return typeModifier.ReplaceAllString(sqlType, "") }

// CommonType returns a Postgres type that holds the values of two types exactly.
func CommonType(a, b string) string {
	if a == b {
		return a
	}

	a = WithoutModifier(a)
	b = WithoutModifier(b)
	for _, ascending := range [][]string{{"smallint", "integer", "bigint", "numeric"}, {"json", "jsonb"}} {
		if i, j := slices.Index(ascending, a), slices.Index(ascending, b); i >= 0 && j >= 0 {
			return ascending[max(i, j)]
		}
	}

	hasLengthOne := slices.Contains([]string{"character", "bit"}, strings.TrimSuffix(a, "[]"))
	if a == b && !hasLengthOne {
		return a
	}
	return "text"
}
