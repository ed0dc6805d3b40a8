package sqltree

import (
	"slices"
	"strings"
)

// TableNames returns the table names in the FROM clauses of a query and its subqueries, excluding
// CTE names. Unlike Parse it never fails, so it also works on SQL that may be invalid.
func TableNames(tokens []Token) [][]string {
	var w tableNameCollector
	w.collect(tokens, false)
	return slices.DeleteFunc(w.tables, func(path []string) bool {
		return len(path) == 1 && slices.Contains(w.ctes, strings.ToLower(path[0]))
	})
}

type tableNameCollector struct {
	tables [][]string
	ctes   []string // in lower case
}

// collect records the table and CTE names in tokens, recursing into parentheses. inFrom is set if
// the tokens are a parenthesized join.
func (c *tableNameCollector) collect(tokens []Token, inFrom bool) {
	p := &parser{rest: tokens}
	inQuery := false // FROM also occurs in EXTRACT(... FROM ...)
	atTable := inFrom

	for previous := new(Token); len(p.rest) > 0; {
		t := p.next()
		wasAtTable := atTable
		atTable = false

		switch {
		case t.Kind == Group:
			c.collect(t.Inner, wasAtTable && !IsQuery(t.Inner))
		case t.Is("select"):
			inQuery = true
			inFrom = false
		case t.Is("from") && inQuery && !previous.Is("distinct"):
			inFrom = true
			atTable = true
		case t.Is("where", "group", "having", "window", "order", "limit", "union", "intersect", "except") && !previous.Is("for"):
			inFrom = false
		case t.Is(",", "join", "straight_join"):
			atTable = inFrom && !previous.Is("for")
		case t.Is("only", "lateral"):
			atTable = wasAtTable
		case t.Kind != Name:
		case wasAtTable && !p.peek(0).IsParenGroup() && !t.Is("dual", "rows"):
			if !slices.ContainsFunc(c.tables, func(known []string) bool { return slices.Equal(known, t.Path) }) {
				c.tables = append(c.tables, t.Path)
			}
		case previous.Is("with", "recursive", ",") && !inQuery && len(t.Path) == 1 && isAfterCTEName(p):
			c.ctes = append(c.ctes, strings.ToLower(t.Path[0]))
		}
		previous = t
	}
}

// isAfterCTEName reports whether the tokens after a name continue as "[(columns)] AS".
func isAfterCTEName(p *parser) bool {
	return p.peek(0).Is("as") || p.peek(0).IsParenGroup() && p.peek(1).Is("as")
}
