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
	// partial holds the patterns in which a wildcard is only a part of a name, such as order_*. In
	// its keys, that name is *.
	partial map[patternParts][]int
	count   int
}

type patternParts struct{ schema, table string }

// Add appends a pattern.
func (x *PatternIndex) Add(pattern string) {
	if x.byParts == nil {
		x.byParts = map[patternParts][]int{}
		x.partial = map[patternParts][]int{}
	}

	// A pattern also matches the name that equals its text: see tablePattern.matches.
	p := newTablePattern(pattern)
	schema, table := source.SplitName(pattern)
	for _, parts := range slices.Compact([]patternParts{{p.schema, p.table}, {schema, table}}) {
		x.byParts[parts] = append(x.byParts[parts], x.count)
	}

	if wide := (patternParts{widen(p.schema), widen(p.table)}); wide != (patternParts{p.schema, p.table}) {
		x.partial[wide] = append(x.partial[wide], x.count)
	}
	x.count++
}

func widen(name string) string {
	if strings.ContainsAny(name, "*?") {
		return "*"
	}
	return name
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
// are the given ones or *, in x.byParts and in others.
func (x *PatternIndex) first(schema, table string, others map[patternParts][]int, matches func(at int) bool) int {
	first := -1
	for _, parts := range []patternParts{{schema, table}, {schema, "*"}, {"*", table}, {"*", "*"}} {
		for _, candidates := range [][]int{x.byParts[parts], others[parts]} {
			if i := slices.IndexFunc(candidates, matches); i >= 0 && (first < 0 || candidates[i] < first) {
				first = candidates[i]
			}
		}
	}
	return first
}
