package route

import (
	"errors"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/source"
)

// ValidateTablePattern returns an error if a pattern cannot match any table. A pattern has the form
// schema.table. In each part, * matches any text and ? matches one character. A part that contains
// a dot needs double quotes or backticks: public."v1.orders". Matching is case-sensitive, with or
// without quotes.
func ValidateTablePattern(pattern string) error {
	if strings.TrimSpace(pattern) != pattern {
		return errors.New("the pattern starts or ends with a space")
	}
	if _, _, ok := source.ParseName(pattern); ok {
		return nil
	}

	schema, table, dot := strings.Cut(pattern, ".")
	switch {
	case !dot:
		return errors.New("the pattern has no dot between the schema and the table")
	case schema == "":
		return errors.New("there is no schema before the dot")
	case table == "":
		return errors.New("there is no table after the dot")
	case strings.Contains(table, "."):
		return errors.New("the pattern has more than one dot")
	}
	return nil
}

// tablePattern is a valid Rule.Match.
type tablePattern struct {
	written       string
	schema, table string // without the quotes
}

func newTablePattern(match string) tablePattern {
	schema, table, ok := source.ParseName(match)
	if !ok { // an unclosed quote is part of the name
		schema, table, _ = strings.Cut(match, ".")
	}
	return tablePattern{match, schema, table}
}

// matches reports whether the pattern matches a table's full name. A pattern that equals the full
// name always matches, so a user can copy a name from kafkasync's output into a rule.
func (p tablePattern) matches(name string) bool {
	schema, table := source.SplitName(name)
	return p.matchesParts(name, schema, table)
}

// matchesParts is matches for a name that is split already.
func (p tablePattern) matchesParts(name, schema, table string) bool {
	return table != "" && (name == p.written || glob.Match(p.table, table) && glob.Match(p.schema, schema))
}

// isLiteral reports whether the pattern is the name of one table.
func (p tablePattern) isLiteral() bool { return !strings.ContainsAny(p.schema+p.table, "*?") }

// name is the full name of the table that a literal pattern matches.
func (p tablePattern) name() string { return source.FullName(p.schema, p.table) }

// ParseTablePattern splits a valid pattern such as public.order_* into its schema part and its
// table part, and removes any quotes. The third result is true if neither part has a wildcard.
func ParseTablePattern(match string) (schema, table string, literal bool) {
	p := newTablePattern(match)
	return p.schema, p.table, p.isLiteral()
}

// UnquoteTableName removes the quotes from a table name that a user wrote. For example,
// public."Product" becomes public.Product. Text that is not a table name is returned unchanged.
func UnquoteTableName(userInput string) string {
	schema, table, ok := source.ParseName(userInput)
	if !ok {
		return userInput
	}
	return source.FullName(schema, table)
}

// PatternMatches reports whether a pattern matches a table's full name.
func PatternMatches(pattern, table string) bool { return newTablePattern(pattern).matches(table) }

// PatternIncludes reports whether the pattern wide matches every table that narrow matches. If both
// have wildcards, it may return a false negative. Both patterns must be valid.
func PatternIncludes(wide, narrow string) bool {
	w, n := newTablePattern(wide), newTablePattern(narrow)
	if n.isLiteral() {
		return w.matches(n.name())
	}
	return (w.schema == "*" || w.schema == n.schema) && (w.table == "*" || w.table == n.table)
}
