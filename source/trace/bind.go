package trace

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// maxItems limits the expansion of views and CTEs, whose size can double at each level of nesting.
const maxItems = 1000

// binder resolves the names in a query against the catalog. After an error it binds no more tables,
// and its result must not be used.
type binder struct {
	caveats
	Dialect

	catalogRelation func(path []string) (*Relation, error)
	catalogFunction func(name *sqltree.Token) (Function, error)
	relations       map[string]*Relation
	functions       map[string]Function

	items       []*fromItem
	copying     bool     // set while selectBlock.rebind runs
	definitions []string // of views and functions, for the fingerprint
	revisions   []string // likewise, for source.Trace.Revision
	usedAliases []string // the names that may refer to an alias in a select list

	mentions mentions
	exposed  exposure

	unsupported error // the first construct that the analysis does not support
	err         error // returned by the catalog
}

// cte is a query of a WITH clause. Its names are resolved again for each reference to it.
type cte struct {
	*sqltree.CTE

	scope     *scope
	recursive bool
	binding   *query // set while the CTE is being bound
}

func (b *binder) markUnsupported(err error) {
	b.unsupported = cmp.Or(b.unsupported, err)
}

func (b *binder) markUnsupportedf(format string, args ...any) {
	b.markUnsupported(fmt.Errorf(format, args...))
}

func (b *binder) failed() bool { return b.unsupported != nil || b.err != nil }

func (b *binder) newFromItem(alias string) *fromItem {
	if len(b.items) >= maxItems {
		b.markUnsupportedf("the query has more than %d tables and subqueries", maxItems)
	}
	it := &fromItem{id: len(b.items), alias: alias, reads: map[int]bool{}, inCopy: b.copying}
	b.items = append(b.items, it)
	return it
}

// bindSQL parses and binds the SQL of a query or a view.
func (b *binder) bindSQL(sql string) *query {
	tokens, err := sqltree.Lex(sql, b.Syntax)
	if err != nil {
		b.markUnsupported(err)
	}
	b.mentions.names = append(b.mentions.names, namesIn(tokens)...)
	return b.bindSubquery(nil, tokens, true).query
}

func (b *binder) bindQuery(s *scope, parsed *sqltree.Query) *query {
	q := &query{}
	b.resolveNamesInQuery(q, s, parsed)
	return q
}

// resolveNamesInQuery resolves the names in a query and stores the result in q. For a UNION, it
// sets q.names right after the first branch, because the second branch of a recursive CTE refers to
// those output columns.
func (b *binder) resolveNamesInQuery(q *query, s *scope, parsed *sqltree.Query) {
	s = scopeWithCTEs(s, parsed)
	if parsed.Select != nil {
		q.block, q.names = b.bindSelect(s, parsed)
		return
	}

	for i, one := range parsed.Operands {
		next := b.bindQuery(s, one)
		if i == 0 {
			q.names = next.names
		} else if len(next.names) != len(q.names) {
			b.markUnsupportedf("the branches of a UNION, INTERSECT or EXCEPT have different columns")
			continue
		}
		q.operands = append(q.operands, next)
	}

	q.operators = parsed.Operators
	q.limited = len(parsed.Limit) > 0
	if q.removesDuplicates() || len(parsed.OrderBy) > 0 {
		q.markAllOutputsRead()
	}

	var order []expr
	for _, entry := range parsed.OrderBy {
		e := wrapAsOpaque(b.bindExpr(s, entry))
		if at := b.findSelectListPosition(q.names, nil, entry); at >= 0 {
			e = asOrdinalReference(at, entry)
		}
		order = append(order, e)
	}
	q.tail = slices.Concat(buildOptionalClause("order by", order...), b.bindExpr(s, parsed.Limit))
}

func scopeWithCTEs(s *scope, parsed *sqltree.Query) *scope {
	if parsed.Recursive { // under WITH RECURSIVE, all CTEs can reference each other
		s = &scope{parent: s}
	}

	for i := range parsed.With {
		c := &cte{CTE: &parsed.With[i], scope: s, recursive: parsed.Recursive}
		if !parsed.Recursive {
			s = &scope{parent: s}
		}
		s.ctes = append(s.ctes, c)
	}

	return s
}

func buildOptionalClause(word string, list ...expr) expr {
	if e := joinExprs(list, ","); len(e) > 0 {
		return append(expr{keywordNode(word)}, e...)
	}
	return nil
}

// blockBinder binds the clauses of one SELECT that follow FROM.
type blockBinder struct {
	*binder

	block *selectBlock
	scope *scope // on MySQL, includes the aliases of the select list
	names []string
}

func (b *binder) bindSelect(outer *scope, parsed *sqltree.Query) (*selectBlock, []string) {
	sel := parsed.Select
	blk := &selectBlock{}
	blk.rebind = func() *selectBlock {
		b.copying = true
		defer func() { b.copying = false }()
		copied, _ := b.bindSelect(outer, parsed)
		return copied
	}

	var all namespace
	for _, f := range sel.From {
		all = all.concat(b.bindFrom(blk, outer, all, f))
	}

	s := outer.withNamespace(all)
	blk.where = append(blk.where, b.resolveAndSplitCondition(blk, s, sel.Where)...)

	bb := &blockBinder{binder: b, block: blk, scope: &scope{parent: outer, namespace: all}}
	for _, output := range sel.Outputs {
		if b.MySQL && output.Alias != "" && !b.aliasEqualsColumnName(output) {
			bb.scope.aliases = append(bb.scope.aliases, output.Alias)
		}
	}

	earlier := len(b.usedAliases)
	for _, output := range sel.Outputs {
		bb.addSelectListEntry(s, output)
	}

	bb.bindClauses(parsed)
	for i, name := range bb.names {
		if b.hasColumn(b.usedAliases[earlier:], name) {
			blk.outputs[i].markColumnsRead()
		}
	}

	return blk, bb.names
}

// aliasEqualsColumnName reports whether an output is a column that is aliased to its own name.
func (d Dialect) aliasEqualsColumnName(output sqltree.Output) bool {
	path := tokenAt(output.Expr, 0).Path
	return len(output.Expr) == 1 && len(path) > 0 && d.sameColumn(lastPart(path), output.Alias)
}

// resolveAndSplitCondition resolves the names in a WHERE or ON clause and splits it at AND. It
// omits the conditions marked with /*ids*/, which only select the documents to load.
func (b *binder) resolveAndSplitCondition(blk *selectBlock, s *scope, tokens []sqltree.Token) []expr {
	return slices.DeleteFunc(b.bindExpr(s, tokens).splitConjuncts(), func(term expr) bool {
		n := len(term)
		marked := n > 2 && term[n-1].IDs && term[n-2].Is("in") && term[:n-2].bindsTighterThanComparison() && !term.hasSubquery()
		if marked {
			blk.ids = append(blk.ids, term[:n-2])
		}
		return marked
	})
}

func (b *blockBinder) addSelectListEntry(s *scope, output sqltree.Output) {
	first := tokenAt(output.Expr, 0)
	if len(output.Expr) == 1 && (first.Is("*") || len(first.Path) > 1 && lastPart(first.Path) == "") {
		b.expandSelectStar(s, first)
		return
	}
	if n := len(output.Expr); n > 1 && output.Expr[n-1].Is("*") {
		b.markUnsupportedf("unsupported expansion of a composite value")
	}

	if output.Guessed {
		b.findField(s.fields, output.Alias).markColumnsRead()
	}
	if slices.ContainsFunc(output.Expr, containsSubquery) {
		s = b.scope
	}

	e := b.resolveNamesInTokens(s, output.Expr, nil)
	if _, bare := e.asColumnRef(); !bare {
		e.markColumnsRead()
	}

	name := output.Alias
	named := len(output.Expr) == 1 || !b.MySQL && (len(output.Expr) == 3 && output.Expr[1].Is("::") || len(e) == 2 && e[0].aggregate)
	if name == "" && named && len(first.Path) > 0 {
		name = lastPart(first.Path)
	}

	b.block.outputs = append(b.block.outputs, e)
	b.names = append(b.names, name)
}

func containsSubquery(t sqltree.Token) bool {
	return sqltree.IsQuery(t.Inner) || slices.ContainsFunc(t.Inner, containsSubquery)
}

func (b *blockBinder) expandSelectStar(s *scope, star *sqltree.Token) {
	fields := s.fields
	tables := s.tables
	if len(star.Path) > 1 {
		table := b.findTable(s, star.Path[:len(star.Path)-1])
		if table == nil {
			b.markUnsupportedf("cannot resolve %.80s", star.Text)
			return
		}
		fields = table.fields
		tables = []tableName{*table}
	}

	if slices.ContainsFunc(tables, func(t tableName) bool { return t.hasUnknownColumns && len(t.fields) == 0 }) {
		b.markUnsupportedf("unsupported SELECT * from a function that has no column list")
	}

	b.exposed.add(tables...)
	for _, f := range fields {
		if !f.hidden {
			b.block.outputs = append(b.block.outputs, f.value)
			b.names = append(b.names, f.name)
		}
	}
}

// findSelectListPosition returns the index of the select list column that an entry of GROUP BY,
// ORDER BY or DISTINCT ON refers to by name or number, or -1. If the name also matches one of
// inputColumns, it refers to that input column, and the result is -1.
func (d Dialect) findSelectListPosition(names []string, inputColumns []field, entry []sqltree.Token) int {
	first, next := tokenAt(entry, 0), tokenAt(entry, 1)
	switch {
	case len(entry) > 1 && !next.Is("asc", "desc", "nulls", "using"):
	case first.IsParenGroup():
		return d.findSelectListPosition(names, inputColumns, first.Inner)
	case first.Kind == sqltree.Number:
		if n, err := strconv.Atoi(first.Text); err == nil && n <= len(names) {
			return n - 1
		}
	case len(first.Path) == 1 && d.findField(inputColumns, first.Path[0]) == nil:
		return slices.IndexFunc(names, func(name string) bool { return d.sameColumn(name, first.Path[0]) })
	}

	return -1
}

// asOrdinalReference rewrites a GROUP BY, ORDER BY or DISTINCT ON entry to reference its output
// column by number, because the generated SQL renames the output columns.
func asOrdinalReference(output int, entry []sqltree.Token) expr {
	return append(expr{keywordNode(strconv.Itoa(output + 1))}, unresolvedExpr(entry[1:])...)
}

// bindExprList resolves the names in the entries of GROUP BY, ORDER BY or DISTINCT ON. The two
// results differ only for an entry that refers to the select list. For
// `SELECT a + b AS n ... ORDER BY n`, written holds the column number 1, for use in generated SQL,
// and values holds the expression a + b.
func (b *blockBinder) bindExprList(entries [][]sqltree.Token, inputs []field) (written, values []expr) {
	for _, entry := range entries {
		if at := b.findSelectListPosition(b.names, inputs, entry); at >= 0 {
			b.block.outputs[at].markColumnsRead()
			written = append(written, asOrdinalReference(at, entry))
			values = append(values, b.block.outputs[at])
			continue
		}

		e := b.bindExpr(b.scope, entry)
		if len(entry) == 1 && len(entry[0].Path) == 1 && inputs == nil && slices.Contains(b.names, "") {
			e = wrapAsOpaque(e) // may name an output column that has no alias
		}

		written = append(written, e)
		values = append(values, e)
	}
	return written, values
}

func (b *blockBinder) bindClauses(parsed *sqltree.Query) {
	sel := parsed.Select
	blk := b.block

	blk.distinct = sel.Distinct
	if blk.distinct {
		blk.head = expr{keywordNode("distinct")}
		joinExprs(blk.outputs, ",").markColumnsRead()
	}

	if written, values := b.bindExprList(sel.DistinctOn, nil); len(values) > 0 {
		blk.head = expr{keywordNode("distinct on"), parenthesize(joinExprs(written, ","))}
		blk.partitions = append(blk.partitions, values)
	}

	groupBy, groups := b.bindExprList(sel.GroupBy, b.scope.fields)
	orderBy, _ := b.bindExprList(parsed.OrderBy, nil)
	windows := b.bindExpr(b.scope, sel.Windows)

	blk.tail = buildOptionalClause("group by", groupBy...)
	if sel.WithRollup {
		blk.tail = append(blk.tail, keywordNode("with rollup"))
	}
	blk.tail = slices.Concat(
		blk.tail,
		buildOptionalClause("having", b.bindExpr(b.scope, sel.Having)),
		buildOptionalClause("window", windows),
		buildOptionalClause("order by", orderBy...),
		withLeadingSpace(b.bindExpr(b.scope.parent, parsed.Limit)),
	)

	computed := slices.Concat(joinExprs(blk.outputs, ","), blk.head, blk.tail)
	blk.rollup = sel.WithRollup || slices.ContainsFunc(groupBy, isGroupingSet)
	blk.synthetic = blk.rollup || len(groups) == 0 && (len(sel.Having) > 0 && !b.MySQL || computed.hasAggregate())
	b.exposeToGroupBy(sel.GroupBy)

	if len(groups) > 0 {
		blk.partitions = append(blk.partitions, groups)
	}

	blk.limited = len(parsed.Limit) > 0
	if blk.synthetic || blk.limited {
		blk.partitions = append(blk.partitions, nil)
	}
	if blk.rollup { // GROUP BY ROLLUP (name) may name an output
		joinExprs(blk.outputs, ",").markColumnsRead()
	}
	blk.partitions = append(blk.partitions, windowPartitions(computed, windows.split(","))...)
}

func withLeadingSpace(e expr) expr {
	if len(e) > 0 {
		e[0].Space = true
	}
	return e
}

func isGroupingSet(entry expr) bool {
	return len(entry) == 1 && entry[0].IsParenGroup() && entry[0].sub == nil && len(entry[0].inner) == 0 ||
		slices.ContainsFunc(entry, func(n node) bool { return n.Is("rollup", "cube", "sets") })
}

// hasAggregate reports whether an expression calls an aggregate without OVER.
func (e expr) hasAggregate() bool {
	for i := range e {
		if e[i].aggregate && !e[i].Is("over") {
			next := i + 1
			for next < len(e) && (e[next].IsParenGroup() || e[next].Is("filter", "ignore", "respect", "nulls")) {
				next++
			}
			if next == len(e) || !e[next].Is("over") {
				return true
			}
		}
		if e[i].inner.hasAggregate() {
			return true
		}
	}
	return false
}

// windowPartitions returns the PARTITION BY list of each OVER. named holds the entries of the
// WINDOW clause.
func windowPartitions(e expr, named []expr) (lists [][]expr) {
	for i := range e {
		if e[i].Is("over") && i > 0 && i+1 < len(e) && e[i].ref.item == nil {
			lists = append(lists, partitionByExprs(e[i+1:i+2], named))
		}
		lists = append(lists, windowPartitions(e[i].inner, named)...)
	}
	return lists
}

func partitionByExprs(window expr, named []expr) []expr {
	if window[0].IsParenGroup() {
		window = window[0].inner
	}

	if len(window) > 2 && window[0].Is("partition") && window[1].Is("by") {
		end := slices.IndexFunc(window, func(n node) bool { return n.Is("order", "rows", "range", "groups") })
		if end < 2 {
			end = len(window)
		}
		return window[2:end].split(",")
	}

	for i, entry := range named {
		if len(window) > 0 && len(entry) == 3 && entry[0].Is(window[0].Word) {
			return partitionByExprs(entry[2:], named[:i])
		}
	}

	return nil
}
