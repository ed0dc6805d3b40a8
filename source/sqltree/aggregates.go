package sqltree

import (
	"slices"
	"strings"
)

// UnorderedAggregates returns the names of the calls that collect values in an order that the query
// leaves to the server, in lower case and without duplicates. "array" stands for ARRAY(SELECT ...).
func UnorderedAggregates(tokens []Token, syntax Syntax) []string {
	var names []string
	var visit func(tokens []Token, sortedInput bool)
	visit = func(tokens []Token, sortedInput bool) {
		if IsQuery(tokens) { // unlike MySQL, Postgres keeps the order of a subquery
			sortedInput = !syntax.MySQL && readsSortedSubquery(tokens)
		}
		for i := range tokens {
			if name := collectingCall(tokens[i:], syntax); name != "" && !sortedInput && !slices.Contains(names, name) {
				names = append(names, name)
			}
			visit(tokens[i].Inner, sortedInput)
		}
	}

	visit(tokens, false)
	return names
}

// collectingCall returns the name of the unordered aggregate that tokens start with, or "".
func collectingCall(tokens []Token, syntax Syntax) string {
	if len(tokens) < 2 || tokens[0].Kind != Name || !tokens[1].IsParenGroup() {
		return ""
	}

	name := strings.ToLower(tokens[0].Path[len(tokens[0].Path)-1])
	arguments := tokens[1].Inner
	rest := tokens[2:]
	if len(rest) > 2 && rest[0].Is("filter") {
		rest = rest[2:]
	}

	switch {
	case len(arguments) == 0, hasOrderBy(arguments),
		len(rest) > 1 && rest[0].Is("over") && (!rest[1].IsParenGroup() || hasOrderBy(rest[1].Inner)),
		!syntax.MySQL && arguments[0].Is("distinct"): // Postgres sorts to find the duplicates
		return ""
	case name == "array" && !syntax.MySQL && !readsSortedSubquery(arguments),
		slices.Contains([]string{
			"array_agg", "string_agg", "json_agg", "jsonb_agg", "json_agg_strict", "jsonb_agg_strict", "xmlagg", "json_arrayagg", "group_concat",
		}, name):
		return name
	}

	return ""
}

func hasOrderBy(tokens []Token) bool {
	for i := 1; i < len(tokens); i++ {
		if tokens[i-1].Is("order") && tokens[i].Is("by") {
			return true
		}
	}
	return false
}

// readsSortedSubquery reports whether a query has a derived table or a CTE with ORDER BY, or reads
// no table at all, as with unnest(tags), whose rows come in a fixed order.
func readsSortedSubquery(query []Token) bool {
	for i := 1; i < len(query); i++ {
		if query[i-1].Is("from", "join", "lateral", "as", "materialized") && IsQuery(query[i].Inner) && hasOrderBy(query[i].Inner) {
			return true
		}
	}
	return len(TableNames(query)) == 0
}
