package trace

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// setFunctionFlagsFromCatalog annotates a function name or an operator with its properties from the
// catalog.
func (b *binder) setFunctionFlagsFromCatalog(n *node) {
	f := b.describeFunction(&n.Token)
	n.aggregate = n.aggregate || f.Aggregate
	n.setReturning = f.SetReturning
	n.opaque = b.markQueryIfCallIsVolatile(&n.Token) || n.opaque

	if b.MySQL && n.Is("database", "schema") { // a lookup runs with another default database
		n.opaque = true
	}
}

// markQueryIfCallIsVolatile reports whether a function or an operator can return different results
// for the same arguments. If so, it marks the query as volatile.
func (b *binder) markQueryIfCallIsVolatile(name *sqltree.Token) bool {
	f := b.describeFunction(name)
	if !f.Volatile {
		return false
	}

	what := name.Text + "()"
	if name.Kind == sqltree.Operator {
		what = "the function of the operator " + name.Text
	}
	if len(f.Bodies) > 0 {
		what += ", which may read a table or the current time"
	}

	reason := "the query calls " + what
	b.markQueryOpaque(reason)
	b.noteIfClock(what, reason)
	return true
}

// isOverloadableOperator reports whether a token is an operator or a cast for which a user can
// define a function.
func (d Dialect) isOverloadableOperator(t *sqltree.Token) bool {
	return !d.MySQL && t.Kind == sqltree.Operator && !t.Is(",", ".", ":", ";", ":=")
}

// unwrapQualifiedOperator returns the operator in the parentheses of OPERATOR(schema.operator).
func unwrapQualifiedOperator(group *sqltree.Token) *sqltree.Token {
	var text strings.Builder
	for _, t := range group.Inner { // the lexer reads schema.* as a name
		text.WriteString(t.Text)
	}
	name := text.String()[strings.LastIndexByte(text.String(), '.')+1:]
	return &sqltree.Token{Kind: sqltree.Operator, Text: name, Word: name}
}

// describeFunction returns the properties of a function or an operator. If its source code is
// available, its declared volatility is not trusted, because a function that is declared IMMUTABLE
// can still read tables.
func (b *binder) describeFunction(name *sqltree.Token) Function {
	if name.Is("and", "or", "not", "in", "exists", "any", "all", "over", "filter", "group", "when", "then", "else", "as", "by", "array", "row") {
		return Function{}
	}

	f, known := b.functions[name.Text]
	if known || b.failed() {
		return f
	}

	f, b.err = b.catalogFunction(name)
	b.functions[name.Text] = f // stops the recursion if the function calls itself
	b.revisions = append(b.revisions, f.Revisions...)

	for _, body := range f.Bodies {
		b.definitions = append(b.definitions, body)
		tokens, err := sqltree.Lex(body, b.Syntax)
		f.Volatile = err != nil || b.isImpureFunctionBody(tokens, &sqltree.Token{}) || f.Volatile
	}

	b.functions[name.Text] = f
	return f
}

// isImpureFunctionBody reports whether a function body may read anything but its arguments. It does
// not stop at the first such read, because the query's fingerprint must include the source code of
// every function that the body calls.
func (b *binder) isImpureFunctionBody(tokens []sqltree.Token, called *sqltree.Token) bool {
	found := false
	for i := range tokens {
		t, before, after := &tokens[i], tokenAt(tokens, i-1), tokenAt(tokens, i+1)
		switch {
		case t.Is("from"):
			found = found || !before.Is("distinct") && !called.Is("extract", "substring", "trim", "overlay")
		case t.Is("table", "execute", "call", "fetch", "show"), b.describeIfVolatile(t, after) != "":
			found = true
		case t.IsParenGroup() && before.Is("operator") && !b.MySQL:
			found = b.describeFunction(unwrapQualifiedOperator(t)).Volatile || found
		case t.Kind == sqltree.Name && after.IsParenGroup(), b.isOverloadableOperator(t),
			t.Kind == sqltree.Name && !b.MySQL && (len(t.Path) > 1 || before.Is(".")):
			// A qualified name counts too: on Postgres, p.f can be the function call f(p).
			found = b.describeFunction(t).Volatile || found
		default:
			found = b.isImpureFunctionBody(t.Inner, before) || found
		}
	}

	return found
}

// markQueryIfTokenIsVolatile reports whether a token's value can change without a change to a
// table. If so, it marks the query as volatile.
func (b *binder) markQueryIfTokenIsVolatile(t, after *sqltree.Token) bool {
	what := b.describeIfVolatile(t, after)
	if what != "" {
		reason := "the query uses " + what
		b.markQueryVolatile(reason)
		b.noteIfClock(what, reason)
	}
	return what != ""
}

// describeIfVolatile returns a description of a token that stands for the current time, a
// random value, a variable or a full-text relevance, or "" for any other token.
func (d Dialect) describeIfVolatile(t, after *sqltree.Token) string {
	name := ""
	if t.Kind == sqltree.Name && after.IsParenGroup() {
		name = strings.ToLower(lastPart(t.Path))
	}

	switch {
	case t.Is("current_date", "current_time", "current_timestamp", "localtime", "localtimestamp"),
		d.MySQL && t.Is("utc_date", "utc_time", "utc_timestamp"):
		return strings.ToUpper(t.Text)
	case d.MySQL && t.Is("@"):
		return "a variable"
	case d.MySQL && name == "against":
		return "MATCH ... AGAINST, whose relevance depends on all rows of the table"
	case !d.MySQL && t.IsRelativeTime():
		return t.Text
	case name == "age" && len(sqltree.SplitAtCommas(after.Inner)) == 1, name == "unix_timestamp" && len(after.Inner) == 0,
		slices.Contains([]string{
			"now", "statement_timestamp", "transaction_timestamp", "curdate", "curtime", "sysdate", "rand", "uuid", "uuid_short", "sys_guid",
			"random_bytes", "lastval", "load_file", "current_setting",
		}, name):
		return name + "()"
	}

	return ""
}

// readsSearchPath reports whether a query, or a view or function that it uses, asks Postgres for
// the session's schemas.
func (b *binder) readsSearchPath(sql string) bool {
	return !b.MySQL && slices.ContainsFunc(append([]string{sql}, b.definitions...), func(text string) bool {
		tokens, _ := sqltree.Lex(text, b.Syntax) // such SQL is opaque
		return len(sqltree.SearchPathReads(tokens)) > 0
	})
}
