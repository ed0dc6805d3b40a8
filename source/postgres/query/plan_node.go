package query

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// planNode is a node of EXPLAIN (VERBOSE, FORMAT JSON) with all its properties.
type planNode map[string]any

func parsePlan(explained []byte) (planNode, error) {
	var plans [1]struct{ Plan planNode }
	if err := json.Unmarshal(explained, &plans); err != nil {
		return nil, fmt.Errorf("reading the query's plan: %w", err)
	}
	return plans[0].Plan, nil
}

func (n planNode) text(property string) string {
	text, _ := n[property].(string)
	return text
}

func (n planNode) is(types ...string) bool { return slices.Contains(types, n.text("Node Type")) }

func (n planNode) table() string {
	return quoteName(n.text("Schema"), n.text("Relation Name"))
}

// passesRowsOn reports whether the node only reads, filters, joins or sorts rows.
func (n planNode) passesRowsOn() bool {
	return n.is("Seq Scan", "Index Scan", "Index Only Scan", "Bitmap Heap Scan", "Bitmap Index Scan", "BitmapAnd", "BitmapOr",
		"Function Scan", "Values Scan", "Subquery Scan", "CTE Scan",
		"Nested Loop", "Hash Join", "Merge Join", "Hash", "Materialize", "Memoize", "Sort", "Incremental Sort")
}

func (n planNode) isSubquery() bool { return n.text("Subplan Name") != "" }

func (n planNode) children() (children []planNode) {
	plans, _ := n["Plans"].([]any)
	for _, plan := range plans {
		child, _ := plan.(map[string]any)
		children = append(children, child)
	}
	return children
}

// inputs returns the children whose rows the node reads.
func (n planNode) inputs() []planNode { return slices.DeleteFunc(n.children(), planNode.isSubquery) }

// all returns the node and its descendants.
func (n planNode) all() []planNode {
	all := []planNode{n}
	for _, child := range n.children() {
		all = append(all, child.all()...)
	}
	return all
}

// withoutSubqueries returns the node with its inputs, and theirs.
func (n planNode) withoutSubqueries() planNode {
	var inputs []planNode
	for _, input := range n.inputs() {
		inputs = append(inputs, input.withoutSubqueries())
	}

	copied := maps.Clone(n)
	copied["Plans"] = inputs
	delete(copied, "Parent Relationship") // the node may be on either side of a join
	return copied
}

// expressions returns the expressions of some properties, separated by commas.
func (n planNode) expressions(properties ...string) ([]sqltree.Token, error) {
	var texts []string
	for _, property := range properties {
		list, ok := n[property].([]any)
		if !ok {
			list = []any{n[property]}
		}

		for _, item := range list {
			if text, ok := item.(string); ok {
				texts = append(texts, text)
			}
		}
	}

	return sqltree.Lex(strings.Join(texts, ", "), sqltree.Syntax{})
}

// call is a name with parentheses.
type call struct {
	name      string
	arguments []sqltree.Token
}

// calls returns the calls in the node's output and filter. ok is false if they cannot be read.
func (n planNode) calls() (calls []call, ok bool) {
	tokens, err := n.expressions("Output", "Filter")
	return findCalls(tokens), err == nil
}

func findCalls(tokens []sqltree.Token) (calls []call) {
	for i, t := range tokens {
		if i > 0 && t.IsParenGroup() && tokens[i-1].Kind == sqltree.Name {
			path := tokens[i-1].Path
			calls = append(calls, call{name: path[len(path)-1], arguments: t.Inner})
		}
		calls = append(calls, findCalls(t.Inner)...)
	}
	return calls
}
