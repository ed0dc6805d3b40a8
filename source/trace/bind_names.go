package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// scope holds the names that are visible at one position in a query. It is immutable, because the
// planner may later copy a SELECT by resolving its names again in the same scope (see
// selectBlock.rebind).
type scope struct {
	parent *scope
	namespace

	ctes []*cte
	// aliases holds the aliases of the select list. MySQL lets later clauses and subqueries
	// reference them, with a precedence that depends on the clause.
	aliases []string
}

// namespace holds the names that a FROM clause, or a part of it, defines.
type namespace struct {
	tables []tableName
	fields []field // for unqualified names; a USING column appears once
}

// tableName is the table, subquery or join that a qualifier refers to, such as t in t.x.
type tableName struct {
	alias             string
	schema            string // of a table or a view
	fields            []field
	item              *fromItem // nil for a join, and for a table in a join wrapped by wrapInDerivedTable
	hasUnknownColumns bool      // the table may have more columns than those in fields
}

type field struct {
	name   string
	value  expr
	hidden bool
}

func (n namespace) concat(other namespace) namespace {
	return namespace{slices.Concat(n.tables, other.tables), slices.Concat(n.fields, other.fields)}
}

func (n namespace) hasUnknownColumns() bool {
	return slices.ContainsFunc(n.tables, func(t tableName) bool { return t.hasUnknownColumns })
}

// lastPart returns a name without its qualifiers.
func lastPart(path []string) string { return path[len(path)-1] }

func (s *scope) withNamespace(n namespace) *scope { return &scope{parent: s, namespace: n} }

func (d Dialect) findField(fields []field, name string) expr {
	for _, f := range fields {
		if d.sameColumn(f.name, name) {
			return f.value
		}
	}
	return nil
}

// qualifierMatches reports whether a qualifier, which may begin with a schema, names a table.
func (d Dialect) qualifierMatches(qualifier []string, table *tableName) bool {
	n := len(qualifier)
	if !d.sameAlias(table.alias, qualifier[n-1]) {
		return false
	}
	// MySQL accepts any schema before the alias of a derived table.
	return n == 1 || d.sameAlias(table.schema, qualifier[n-2]) || d.MySQL && table.schema == ""
}

// findTable returns the innermost table that a qualifier names.
func (d Dialect) findTable(s *scope, qualifier []string) *tableName {
	for ; s != nil; s = s.parent {
		for i := range s.tables {
			if d.qualifierMatches(qualifier, &s.tables[i]) {
				return &s.tables[i]
			}
		}
	}
	return nil
}

// resolveQualified resolves table.column and schema.table.column.
func (b *binder) resolveQualified(s *scope, t *sqltree.Token) expr {
	qualifier := t.Path[:len(t.Path)-1]
	name := lastPart(t.Path)
	for ; s != nil; s = s.parent {
		matches := slicesx.Filter(s.tables, func(other tableName) bool { return b.qualifierMatches(qualifier, &other) })
		if len(matches) == 0 {
			continue
		}

		switch table := &matches[0]; {
		case len(matches) > 1: // tables of the same name in two schemas
		case name == "":
			b.exposed.add(*table)
			return wholeRowExpr(table)
		case b.findField(table.fields, name) != nil:
			return b.findField(table.fields, name)
		case table.item != nil && table.item.call != nil:
			return columnExpr(columnRef{item: table.item, name: name})
		case b.MySQL && !table.hasUnknownColumns:
			// The table lacks the column. Unlike Postgres, MySQL then tries an outer table with the
			// same alias.
			b.exposed.add(*table)
			continue
		}
		break
	}

	b.markUnsupportedf("cannot resolve %.80s", t.Text)
	return nil
}

// resolveUnqualified resolves a name to a column or a whole row. It returns nil for any other name,
// which is then treated as a keyword.
func (b *binder) resolveUnqualified(from *scope, name string) expr {
	var open []*tableName // tables that may have this column, and would shadow outer ones
	aliased := false
	for s := from; s != nil; s = s.parent {
		if b.hasColumn(s.aliases, name) {
			aliased = true
			b.usedAliases = append(b.usedAliases, name)
		}

		if value := b.findField(s.fields, name); value != nil {
			if aliased || len(open) > 0 {
				return wrapAsOpaque(value)
			}
			return value
		}

		for i := range s.tables {
			if b.hasSystemColumn(&s.tables[i], name) {
				b.markUnsupportedf("cannot resolve %.80s", name)
				return nil
			}
			if s.tables[i].hasUnknownColumns {
				open = append(open, &s.tables[i])
			}
		}
	}

	if table := b.findTable(from, []string{name}); table != nil && !b.MySQL {
		b.exposed.add(*table)
		return wholeRowExpr(table)
	}

	switch {
	case len(open) == 1 && !aliased && open[0].item != nil && open[0].item.call != nil:
		return columnExpr(columnRef{item: open[0].item, name: name})
	case len(open) > 0 || aliased:
		return wrapAsOpaque(nil)
	}

	return nil
}

// hasSystemColumn reports whether name is a Postgres system column of table. The WAL does not carry
// these columns, and any update can change them. Views and derived tables have none.
func (d Dialect) hasSystemColumn(table *tableName, name string) bool {
	return !d.MySQL && table.item != nil && table.item.relation != nil &&
		slices.Contains([]string{"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"}, name)
}

// isKnownColumn reports whether a name is certain to be a column.
func (d Dialect) isKnownColumn(s *scope, name string) bool {
	return s != nil && (d.findField(s.fields, name) != nil || d.isKnownColumn(s.parent, name))
}

// wrapAsOpaque wraps an expression to mark that it must never be copied into generated SQL.
// The expression's columns still count as read by the query.
func wrapAsOpaque(value expr) expr {
	n := parenthesize(value)
	n.opaque = true
	return expr{n, keywordNode("?")} // the second node stops stripParens from removing the first
}

func wholeRowExpr(table *tableName) expr {
	if table.item != nil && table.item.call != nil {
		return columnExpr(columnRef{item: table.item})
	}
	if table.item != nil {
		table.item.readsAll = true
	}

	var values expr
	for _, f := range table.fields {
		values = append(values, f.value...)
	}

	return wrapAsOpaque(values)
}

// bindExpr resolves the names and subqueries of an expression, and marks its columns as read.
func (b *binder) bindExpr(s *scope, tokens []sqltree.Token) expr {
	e := b.resolveNamesInTokens(s, tokens, nil)
	e.markColumnsRead()
	return e
}

// resolveNamesInTokens resolves the column names and subqueries in an expression, but does not mark
// the columns as read. If the tokens are in parentheses, enclosingCall is the token before the
// opening parenthesis, usually a function name.
//
// Expressions are not parsed, so a word can be misclassified in two ways, and both are safe. A
// keyword that is mistaken for a column produces generated SQL that the server rejects. A column
// that is mistaken for a keyword still counts as read.
func (b *binder) resolveNamesInTokens(s *scope, tokens []sqltree.Token, enclosingCall *sqltree.Token) expr {
	e := make(expr, 0, len(tokens))
	for i := range tokens {
		t, before, after := &tokens[i], tokenAt(tokens, i-1), tokenAt(tokens, i+1)
		n := node{Token: *t, aggregate: t.Is("over") && i > 0}
		n.opaque = b.markQueryIfTokenIsVolatile(t, after)
		switch {
		case t.Is("select", "table") && !before.Is("as", "."):
			b.markUnsupportedf("unsupported syntax at %q", t.Text)
		case t.Is("columns") && enclosingCall != nil && enclosingCall.Is("json_table") && b.MySQL:
			return append(e, unresolvedExpr(tokens[i:])...)
		case t.IsParenGroup() && sqltree.IsQuery(t.Inner):
			n.sub = b.bindSubquery(s, t.Inner, before.Is("exists"))
		case t.Kind == sqltree.Group && before.Is("operator"):
			n.inner = unresolvedExpr(t.Inner)
			n.opaque = b.markQueryIfCallIsVolatile(unwrapQualifiedOperator(t))
		case t.Kind == sqltree.Group:
			n.inner = b.resolveNamesInTokens(s, t.Inner, before)
			n.opaque = t.IDs || before.Is("isnull") && isMySQLNotNullDateColumn(n.inner)
		case t.Kind == sqltree.Operator:
			n = b.bindOperator(n)
		case t.Kind != sqltree.Name:
		case after.IsParenGroup():
			b.setFunctionFlagsFromCatalog(&n)
		case before.Is(".") && !b.MySQL: // (p).f is a field, or a call of f(p)
			n.opaque = !b.isColumnOfTableRow(s, tokenAt(tokens, i-2), t) && b.markQueryIfCallIsVolatile(t)
		case t.Is("null") && before.Is("is", "<=>") && i > 1:
			n.opaque = isMySQLNotNullDateColumn(e[i-2 : i-1])
		default:
			keyword := before.Is("::", "as", "collate", "over", "using", ".", "@") || after.Is("=>") || after.Kind == sqltree.String && !b.MySQL ||
				i == 0 && enclosingCall != nil && enclosingCall.Is("extract", "timestampdiff", "timestampadd") || endsWithCompleteOperand(e)
			n = b.resolveName(s, n, keyword, before)
		}
		e = append(e, n)
	}

	return e
}

// isColumnOfTableRow reports whether `(p).f` selects a column: p is a table, and f is one of its
// columns. row is the token p, with or without parentheses, and name is the token f.
func (d Dialect) isColumnOfTableRow(s *scope, row, name *sqltree.Token) bool {
	if len(row.Inner) == 1 {
		row = &row.Inner[0]
	}
	if len(row.Path) != 1 {
		return false
	}
	table := d.findTable(s, row.Path)
	return table != nil && d.findField(table.fields, name.Path[0]) != nil
}

// isMySQLNotNullDateColumn reports whether an expression is a MySQL date column declared NOT
// NULL. For such a column, IS NULL matches the date 0000-00-00, but only in some clauses of a
// query. Copying that test into generated SQL could therefore change its meaning.
func isMySQLNotNullDateColumn(e expr) bool {
	c := e.columnInfo()
	return c != nil && c.ZeroIsNull
}

func tokenAt(tokens []sqltree.Token, i int) *sqltree.Token {
	if i < 0 || i >= len(tokens) {
		return &sqltree.Token{}
	}
	return &tokens[i]
}

func unresolvedExpr(tokens []sqltree.Token) (e expr) {
	for _, t := range tokens {
		e = append(e, node{Token: t, inner: unresolvedExpr(t.Inner)})
	}
	return e
}

// endsWithCompleteOperand reports whether e ends with a complete operand, so that the next word
// must be a keyword and cannot be a column.
func endsWithCompleteOperand(e expr) bool {
	if len(e) == 0 {
		return false
	}
	switch last := &e[len(e)-1]; last.Kind {
	case sqltree.Group:
		return len(e) < 2 || !e[len(e)-2].Is("operator")
	case sqltree.Name:
		return last.ref.item != nil || last.Is("null", "true", "false", "end", "at", "with", "without") || len(e) > 1 && e[len(e)-2].Is("::") ||
			last.Is("time") && len(e) > 1 && e[len(e)-2].Is("at", "with", "without")
	default:
		return last.Kind != sqltree.Operator
	}
}

// resolveName resolves a name to the column or expression that it refers to. A keyword or type name
// is returned unchanged. The name must not be that of a function. The caller passes noColumnAllowed
// if the SQL syntax does not expect a column at this position.
func (b *binder) resolveName(s *scope, n node, noColumnAllowed bool, previousToken *sqltree.Token) node {
	var value expr
	switch {
	case previousToken.Is("::", "as"):
		b.exposed.types = append(b.exposed.types, lastPart(n.Path))
	case previousToken.Is("collate", "."):
	case len(n.Path) > 1:
		// Where no column is expected, a qualified name is normally a type, as in
		// `pg_catalog.date '2020-01-01'`. But if its qualifier is one of the query's tables, treat
		// the name as a column anyway.
		if !noColumnAllowed || b.findTable(s, n.Path[:len(n.Path)-1]) != nil {
			value = b.resolveQualified(s, &n.Token)
		}
	case n.opaque || n.Is("and", "or", "not", "null", "true", "false", "is", "in", "like", "case", "when", "then", "else", "distinct", "from",
		"order", "asc", "desc", "where", "as", "all", "using", "collate", "limit", "group"):
	case noColumnAllowed:
		if b.isKnownColumn(s, n.Path[0]) {
			b.exposed.addCapturing(b.Dialect, s, n.Path[0])
		}
		for ; s != nil; s = s.parent {
			b.findField(s.fields, n.Path[0]).markColumnsRead()
		}
	case n.Is("between", "symmetric", "end", "by", "partition", "xor", "ilike", "similar", "regexp", "rlike", "interval", "binary", "array") &&
		!b.isKnownColumn(s, n.Path[0]):
		// Treat these words as keywords, even if a table function with unknown columns is in scope.
		// Mistaking BETWEEN for a column would split `x BETWEEN 1 AND 2` into two conditions.
	default:
		value = b.resolveUnqualified(s, n.Path[0])
		if value != nil {
			b.exposed.addCapturing(b.Dialect, s, n.Path[0])
		}
	}

	if value == nil {
		return n
	}
	return parenthesizeUnlessColumn(value)
}

// bindOperator normalizes MySQL's && and || to AND and OR, and checks the volatility of an operator
// that may be user-defined.
func (b *binder) bindOperator(n node) node {
	switch {
	case b.MySQL && n.Is("&&"):
		n.Word = "and"
	case b.MySQL && n.Is("||") && !b.PipesAsConcat:
		n.Word = "or"
	case b.MySQL && n.Is("."):
		// The lexer joins the parts of a name only if no white space surrounds the dot.
		b.markUnsupportedf("unsupported white space beside the dot of a qualified name")
	case b.isOverloadableOperator(&n.Token):
		b.setFunctionFlagsFromCatalog(&n)
	}
	return n
}

// bindSubquery binds a query within an expression.
func (b *binder) bindSubquery(s *scope, tokens []sqltree.Token, exists bool) *fromItem {
	parsed, err := sqltree.Parse(tokens, b.Syntax)
	if err != nil {
		b.markUnsupported(err)
		parsed = &sqltree.Query{Select: &sqltree.Select{}}
	}

	it := b.newFromItem("")
	it.query = b.bindQuery(s, parsed)
	if !exists {
		it.query.markAllOutputsRead()
	}
	return it
}
