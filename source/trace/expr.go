package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// expr is an immutable sequence of tokens whose columns and subqueries are resolved.
type expr []node

// node is a token of an expr.
type node struct {
	sqltree.Token

	inner expr      // of a group
	ref   columnRef // of a column
	sub   *fromItem // of a subquery

	// opaque is set if the token must not be copied into generated SQL, where it might have a
	// different value: the current time, a whole row, or a name that could not be resolved with
	// certainty.
	opaque       bool
	aggregate    bool // the name of an aggregate or a window function, or OVER
	setReturning bool // the name of a set-returning function
}

func keywordNode(word string) node {
	return node{Token: sqltree.Token{Kind: sqltree.Operator, Text: word, Word: word, Space: true}}
}

func columnExpr(r columnRef) expr {
	return expr{{Token: sqltree.Token{Kind: sqltree.Name, Space: true}, ref: r}}
}

// columnAt returns a reference to a column of a table or a subquery.
func (it *fromItem) columnAt(index int) expr {
	return columnExpr(columnRef{item: it, column: index})
}

func parenthesize(e expr) node {
	return node{Token: sqltree.Token{Kind: sqltree.Group, Text: "(", Space: true}, inner: e}
}

// parenthesizeUnlessColumn turns an expression into a single node, by adding parentheses unless it
// is a column reference.
func parenthesizeUnlessColumn(e expr) node {
	if len(e) == 1 && e[0].ref.item != nil {
		return e[0]
	}
	return parenthesize(e)
}

func equalsExpr(a, b expr) expr {
	return expr{parenthesizeUnlessColumn(a), keywordNode("="), parenthesizeUnlessColumn(b)}
}

func buildIsNullCondition(e expr) expr {
	return expr{parenthesizeUnlessColumn(e), keywordNode("is"), keywordNode("null")}
}

// joinExprs returns expressions with a keyword or a comma between them.
func joinExprs(parts []expr, separator string) (e expr) {
	for i, part := range parts {
		if i > 0 {
			e = append(e, keywordNode(separator))
		}
		e = append(e, part...)
	}
	return e
}

// anyNode reports whether any node satisfies a predicate. It descends into parentheses, but not
// into subqueries.
func (e expr) anyNode(is func(*node) bool) bool {
	for i := range e {
		if is(&e[i]) || e[i].inner.anyNode(is) {
			return true
		}
	}
	return false
}

func (e expr) forEachNode(do func(*node)) { e.anyNode(func(n *node) bool { do(n); return false }) }

func (e expr) hasSubquery() bool { return e.anyNode(func(n *node) bool { return n.sub != nil }) }

// isUnsafeInGeneratedSQL reports whether an expression or one of its subqueries must not be copied
// into generated SQL, where it might have a different value, as now() would.
func (e expr) isUnsafeInGeneratedSQL() bool {
	return e.anyNode(func(n *node) bool {
		return n.opaque || n.sub != nil && slices.ContainsFunc(n.sub.query.exprs(), expr.isUnsafeInGeneratedSQL)
	})
}

// isScalar reports whether generated SQL can evaluate an expression for a single row: it is safe to
// copy, and calls no aggregate, window or set-returning function.
func (e expr) isScalar() bool {
	return !e.isUnsafeInGeneratedSQL() && !e.anyNode(func(n *node) bool { return n.aggregate || n.setReturning })
}

// canInlineIntoOuterQuery reports whether a subquery's output expression can be inlined where the
// outer query references that output.
func (e expr) canInlineIntoOuterQuery() bool { return !e.hasSubquery() && e.isScalar() }

// columnRefs returns the columns that an expression references, except those that are local to its
// subqueries.
func (e expr) columnRefs() (all []columnRef) {
	e.forEachNode(func(n *node) {
		if n.ref.item != nil {
			all = append(all, n.ref)
		} else if n.sub != nil {
			all = append(all, n.sub.query.outerColumnRefs()...)
		}
	})
	return all
}

// referencesAny reports whether an expression references a FROM item for which the function `is`
// returns true.
func (e expr) referencesAny(is func(*fromItem) bool) bool {
	return slices.ContainsFunc(e.columnRefs(), func(r columnRef) bool { return is(r.item) })
}

func (e expr) referencesItem(it *fromItem) bool {
	return e.referencesAny(func(other *fromItem) bool { return other == it })
}

func (e expr) markColumnsRead() {
	for _, r := range e.columnRefs() {
		r.markRead()
	}
}

// equals reports whether two expressions have the same tokens and column references.
func (e expr) equals(other expr) bool {
	return slices.EqualFunc(e.stripParens(), other.stripParens(), func(a, b node) bool {
		if a.ref.item != nil || b.ref.item != nil {
			return a.ref == b.ref
		}
		return a.sub == b.sub && (a.Text == b.Text || a.Is(b.Word)) && a.inner.equals(b.inner)
	})
}

// stripParens removes the parentheses around an expression, unless they form a row constructor.
func (e expr) stripParens() expr {
	for len(e) == 1 && e[0].IsParenGroup() && e[0].sub == nil && len(e[0].inner.split(",")) == 1 {
		e = e[0].inner
	}
	return e
}

// splitRowConstructor returns the fields of a row constructor. Any other expression is a row with
// one field.
func (e expr) splitRowConstructor() []expr {
	e = e.stripParens()
	if len(e) == 2 && e[0].Is("row") {
		e = e[1:]
	}
	if len(e) == 1 && e[0].IsParenGroup() && e[0].sub == nil {
		return e[0].inner.split(",")
	}
	return []expr{e}
}

// asColumnRef returns the column if an expression is just a column reference. It ignores the no-op
// cast to text that Postgres adds to a varchar in a view definition.
func (e expr) asColumnRef() (columnRef, bool) {
	e = e.stripParens()
	if isCastToText(e) {
		if c := e[:1].columnInfo(); c != nil && c.Family == FamilyText {
			return e[:1].asColumnRef()
		}
	}
	if len(e) == 1 && e[0].ref.item != nil && !e[0].opaque {
		return e[0].ref, true
	}
	return columnRef{}, false
}

func isCastToText(e expr) bool { return len(e) == 3 && e[1].Is("::") && e[2].Is("text") }

// FamilyText is the Family of Postgres text and varchar columns with a deterministic collation.
const FamilyText = "text"

func (e expr) columnInfo() *Column {
	if r, ok := e.asColumnRef(); ok {
		return r.columnInfo()
	}
	return nil
}

func (e expr) isExactColumn() bool {
	c := e.columnInfo()
	return c != nil && c.Exact
}

func (e expr) isNonNullableColumn() bool {
	c := e.columnInfo()
	return c != nil && c.NotNull
}

// split splits an expression at a keyword, except inside CASE and at the AND of BETWEEN.
func (e expr) split(word string) (parts []expr) {
	from, cases, betweens := 0, 0, 0
	for i := range e {
		switch n := &e[i]; {
		case n.Is("case"):
			cases++
		case n.Is("end") && cases > 0:
			cases--
		case cases > 0:
		case n.Is("between"):
			betweens++
		case n.Is("and") && betweens > 0:
			betweens--
		case n.Is(word):
			parts = append(parts, e[from:i])
			from = i + 1
		}
	}

	return append(parts, e[from:])
}

// splitConjuncts splits a condition at its top-level ANDs. It also splits a row comparison such as
// `(a, b) = (c, d)` into one equality per field.
func (e expr) splitConjuncts() (all []expr) {
	e = e.stripParens()
	if len(e) == 0 {
		return nil
	}
	if len(e.split("or")) > 1 || len(e.split("xor")) > 1 {
		return []expr{e}
	}

	if parts := e.split("and"); len(parts) > 1 {
		for _, part := range parts {
			all = append(all, part.splitConjuncts()...)
		}
		return all
	}

	if left, right, ok := e.asEquality(); ok {
		if as, bs := left.splitRowConstructor(), right.splitRowConstructor(); len(as) > 1 && len(as) == len(bs) {
			for i := range as {
				all = append(all, equalsExpr(as[i], bs[i]))
			}
			return all
		}
	}

	return []expr{e}
}

// bindsTighterThanComparison reports whether an expression has only operators that bind more
// tightly than a comparison.
func (e expr) bindsTighterThanComparison() bool {
	for i := range e {
		switch n := &e[i]; {
		case n.Is("=", "<", ">", "<=", ">=", "<>", "!=", "<=>", ":=", "!", ",", "and", "or", "not", "is", "in", "xor", "like", "between", "all",
			"exists", "case", "regexp", "rlike", "ilike", "of", "escape", "overlaps", "distinct", "operator", "interval"):
			return false
		case n.Kind != sqltree.Name, n.ref.item != nil:
		case i+1 < len(e) && (e[i+1].Kind == sqltree.Group || e[i+1].Kind == sqltree.String):
			// The name is a function, or the type of a literal such as DATE '2020-01-01'.
		case i > 0 && e[i-1].Is("::"), n.Is("varying", "precision", "with", "without", "time", "zone", "true", "false"):
		default:
			return false
		}
	}
	return len(e) > 0
}

// asEquality returns the two sides of a condition `a = b` or `a = ANY (...)`. Such a condition is
// never true if a side is NULL.
func (e expr) asEquality() (left, right expr, ok bool) {
	sides := e.stripParens().split("=")
	if len(sides) != 2 || !sides[0].bindsTighterThanComparison() || !sides[1].bindsTighterThanComparison() {
		return nil, nil, false
	}
	return sides[0], sides[1], true
}

// forEachSideOfEquality calls do with the sides of an equality, in both orders.
func (e expr) forEachSideOfEquality(do func(side, other expr)) {
	if left, right, ok := e.asEquality(); ok {
		do(left, right)
		do(right, left)
	}
}

// unwrapAnyOrSome returns x and true if the expression is `ANY (x)` or `SOME (x)`. For any
// other expression it returns false.
func (e expr) unwrapAnyOrSome() (*node, bool) {
	if len(e) == 2 && e[0].Is("any", "some") {
		return &e[1], true
	}
	return nil, false
}

// leftOperandOfIn returns x for `x [NOT] IN (subquery)`, `x = ANY (subquery)` or `x <> ALL
// (subquery)`, where e[subqueryAt] is the subquery. isWholeExpr is set if e consists of only this
// comparison, and the comparison is not negated.
func (e expr) leftOperandOfIn(subqueryAt int) (left expr, isWholeExpr bool) {
	follows := func(first, second string) bool {
		return subqueryAt > 2 && e[subqueryAt-2].Is(first) && e[subqueryAt-1].Is(second)
	}

	negated := follows("not", "in") || follows("<>", "all") || follows("!=", "all")
	end := subqueryAt - 1
	switch {
	case negated, follows("=", "any"), follows("=", "some"):
		end--
	case subqueryAt < 2 || !e[end].Is("in"):
		return nil, false
	}

	from := end
	for from > 0 && !e[from-1].Is(",", "and", "or", "not", "when", "then", "else") {
		from--
	}

	left = e[from:end]
	if !left.bindsTighterThanComparison() || !canBeComparedWithRowsOf(left, e[subqueryAt].sub) {
		return nil, false
	}
	return left, !negated && from == 0 && subqueryAt == len(e)-1
}

// canBeComparedWithRowsOf reports whether an expression can be inlined into a subquery, and has one
// value for each of the subquery's columns.
func canBeComparedWithRowsOf(e expr, sub *fromItem) bool {
	return e.canInlineIntoOuterQuery() && len(e.splitRowConstructor()) == len(sub.query.names)
}

// asSemiJoin recognizes a condition that is true only if a subquery returns a row: EXISTS, IN or
// `= (subquery)`. It returns the subquery, and the values that the row's columns must equal.
func (e expr) asSemiJoin() (sub *fromItem, equals []expr) {
	e = e.stripParens()
	last := len(e) - 1
	if last == 1 && e[0].Is("exists") && e[1].sub != nil {
		return e[1].sub, nil
	}

	if last > 0 && e[last].sub != nil {
		if left, whole := e.leftOperandOfIn(last); whole {
			return e[last].sub, left.splitRowConstructor()
		}
	}

	e.forEachSideOfEquality(func(side, other expr) {
		side = side.stripParens()
		if len(side) == 1 && side[0].sub != nil && canBeComparedWithRowsOf(other, side[0].sub) {
			if _, quantified := other.unwrapAnyOrSome(); !quantified {
				sub = side[0].sub
				equals = other.splitRowConstructor()
			}
		}
	})

	return sub, equals
}

// inlineDerivedTableColumns replaces the references to a derived table's columns with the
// expressions that compute them. It fails if such an expression cannot be inlined, or if a subquery
// in e references the derived table.
func (e expr) inlineDerivedTableColumns(it *fromItem, outputs []expr) (expr, bool) {
	result := slices.Clone(e)
	for i := range result {
		var ok bool
		switch n := &result[i]; {
		case n.ref.item == it:
			output := outputs[n.ref.column]
			*n = parenthesizeUnlessColumn(output)
			ok = output.canInlineIntoOuterQuery()
		case n.sub != nil:
			ok = !e[i : i+1].referencesItem(it)
		default:
			n.inner, ok = n.inner.inlineDerivedTableColumns(it, outputs)
		}

		if !ok {
			return nil, false
		}
	}

	return result, true
}
