package route

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// PatternIndex finds, among thousands of table patterns, the few that may match. A pattern is known
// by its position. The zero value is empty.
type PatternIndex struct {
	byParts map[patternParts][]int
	partial []int // the patterns with a wildcard that is only a part of a name, as in order_*
	count   int
}

type patternParts struct{ schema, table string }

// Add appends a pattern.
func (x *PatternIndex) Add(pattern string) {
	if x.byParts == nil {
		x.byParts = map[patternParts][]int{}
	}

	// A pattern also matches the name that equals its text: see tablePattern.matches.
	p := newTablePattern(pattern)
	schema, table := source.SplitName(pattern)
	for _, parts := range slices.Compact([]patternParts{{p.schema, p.table}, {schema, table}}) {
		x.byParts[parts] = append(x.byParts[parts], x.count)
	}

	isPartial := func(part string) bool { return part != "*" && strings.ContainsAny(part, "*?") }
	if isPartial(p.schema) || isPartial(p.table) {
		x.partial = append(x.partial, x.count)
	}
	x.count++
}

// FirstIncluding returns the first position that includes accepts, or -1. It skips the patterns for
// which PatternIncludes(pattern, narrow) cannot hold.
func (x *PatternIndex) FirstIncluding(narrow string, includes func(at int) bool) int {
	p := newTablePattern(narrow)
	if p.isLiteral() {
		return x.first(p.schema, p.table, x.partial, includes)
	}
	return x.first(p.schema, p.table, nil, includes)
}

// first returns the first position that matches accepts, or -1. It tries the patterns whose parts
// are the given ones or *, and some others.
func (x *PatternIndex) first(schema, table string, others []int, matches func(at int) bool) int {
	first := -1
	for _, candidates := range [][]int{
		x.byParts[patternParts{schema, table}],
		x.byParts[patternParts{schema, "*"}],
		x.byParts[patternParts{"*", table}],
		x.byParts[patternParts{"*", "*"}],
		others,
	} {
		if i := slices.IndexFunc(candidates, matches); i >= 0 && (first < 0 || candidates[i] < first) {
			first = candidates[i]
		}
	}
	return first
}
