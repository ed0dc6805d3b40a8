package sqltree

import (
	"errors"
	"slices"
	"strings"
)

// TableReference is the name of a table or a view in a FROM clause.
type TableReference struct {
	Path []string
	At   int // the offset of the name in the statement
}

// TableReferences returns every name of a table or a view in a query, in the order of the text.
// Unlike TableNames, it follows the scope of each CTE, and fails on SQL that it cannot parse.
func TableReferences(sql string, syntax Syntax) ([]TableReference, error) {
	tokens, err := Lex(sql, syntax)
	if err != nil {
		return nil, err
	}

	w := &referenceWalker{Syntax: syntax}
	w.walkSubquery(tokens, nil)

	slices.SortFunc(w.found, func(a, b TableReference) int { return a.At - b.At })
	return w.found, w.err
}

// referenceWalker visits a query. The argument ctes of its methods names the CTEs in scope.
type referenceWalker struct {
	Syntax

	found []TableReference
	err   error
}

func (w *referenceWalker) walkSubquery(tokens []Token, ctes []string) {
	q, err := Parse(tokens, w.Syntax)
	if err != nil {
		w.err = err
		return
	}
	w.walkQuery(q, ctes)
}

func (w *referenceWalker) walkQuery(q *Query, outer []string) {
	ctes := slices.Clone(outer)
	for _, c := range q.With {
		ctes = append(ctes, c.Name)
	}

	// Without RECURSIVE, a CTE sees only the earlier ones, so its own name there is a table's.
	for i, c := range q.With {
		if q.Recursive {
			w.walkQuery(c.Query, ctes)
		} else {
			w.walkQuery(c.Query, ctes[:len(outer)+i])
		}
	}

	for _, operand := range q.Operands {
		w.walkQuery(operand, ctes)
	}
	w.walkExpressions(ctes, q.OrderBy...)
	w.walkExpressions(ctes, q.Limit)

	if s := q.Select; s != nil {
		for _, output := range s.Outputs {
			w.walkExpressions(ctes, output.Expr)
		}
		for _, from := range s.From {
			w.walkFrom(from, ctes)
		}
		w.walkExpressions(ctes, slices.Concat(s.DistinctOn, s.GroupBy)...)
		w.walkExpressions(ctes, s.Where, s.Having, s.Windows)
	}
}

func (w *referenceWalker) walkFrom(f *From, ctes []string) {
	switch {
	case f.Query != nil:
		w.walkQuery(f.Query, ctes)
	case f.Join != nil:
		w.walkFrom(f.Join.Left, ctes)
		w.walkFrom(f.Join.Right, ctes)
		w.walkExpressions(ctes, f.Join.On)
	case f.Table == nil:
		w.walkExpressions(ctes, f.Call)
	case len(f.Table) > 1 || !w.isCTEOrDual(f.Table[0], ctes):
		w.found = append(w.found, TableReference{Path: f.Table, At: f.At})
	}
}

func (w *referenceWalker) isCTEOrDual(name string, ctes []string) bool {
	return slices.Contains(ctes, name) || w.MySQL && strings.EqualFold(name, "dual")
}

var errStraySubquery = errors.New("unsupported subquery without parentheses of its own")

func (w *referenceWalker) walkExpressions(ctes []string, expressions ...[]Token) {
	for _, tokens := range expressions {
		for i := range tokens {
			switch t := &tokens[i]; {
			case t.Is("select", "table"):
				w.err = errStraySubquery
			case IsQuery(t.Inner):
				w.walkSubquery(t.Inner, ctes)
			default:
				w.walkExpressions(ctes, t.Inner)
			}
		}
	}
}

// Quote returns a name as a quoted identifier.
func (s Syntax) Quote(name string) string {
	quote := `"`
	if s.MySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(name, quote, quote+quote) + quote
}
