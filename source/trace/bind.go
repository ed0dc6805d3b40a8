package trace

import (
	"errors"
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
	Dialect

	catalogRelation func(path []string) (*Relation, error)
	catalogFunction func(name *sqltree.Token) (Function, error)
	relations       map[string]*Relation
	functions       map[string]Function

	items       []*item
	copying     bool     // set while block.rebind runs
	volatile    []string // see source.Trace
	definitions []string // of views and functions, for the fingerprint
	usedAliases []string // the names that may refer to an alias in a select list
	mentioned   []string // all names in the query and its views

	unknown error // the first construct that the analysis does not support
	err     error // returned by the catalog
}

// cte is a query of a WITH clause. It is bound at each use.
type cte struct {
	*sqltree.CTE

	scope     *scope
	recursive bool
	binding   *query // set while the CTE is being bound
}

func (b *binder) unsupported(err error) {
	if b.unknown == nil {
		b.unknown = err
	}
}

func (b *binder) failed() bool { return b.unknown != nil || b.err != nil }

func (b *binder) newItem(alias string) *item {
	if len(b.items) >= maxItems {
		b.unsupported(fmt.Errorf("the query has more than %d tables and subqueries", maxItems))
	}
	it := &item{id: len(b.items), alias: alias, reads: map[int]bool{}, inCopy: b.copying}
	b.items = append(b.items, it)
	return it
}

// text parses and binds the SQL of a query or a view.
func (b *binder) text(sql string) *query {
	tokens, err := sqltree.Lex(sql, b.Syntax)
	if err != nil {
		b.unsupported(err)
	}
	b.mentioned = append(b.mentioned, namesIn(tokens)...)
	return b.subquery(nil, tokens, true).query
}

func (b *binder) query(s *scope, parsed *sqltree.Query) *query {
	q := &query{}
	b.fill(q, s, parsed)
	return q
}

// fill binds a query into q. It sets q.names right after the first operand, because a recursive
// reference in the next operand needs the names.
func (b *binder) fill(q *query, s *scope, parsed *sqltree.Query) {
	s = withCTEs(s, parsed)
	if parsed.Select != nil {
		q.block, q.names = b.block(s, parsed)
		return
	}
	for i, one := range parsed.Operands {
		next := b.query(s, one)
		if i == 0 {
			q.names = next.names
		} else if len(next.names) != len(q.names) {
			b.unsupported(errors.New("the branches of a UNION, INTERSECT or EXCEPT have different columns"))
			continue
		}
		q.operands = append(q.operands, next)
	}
	q.operators, q.limited = parsed.Operators, len(parsed.Limit) > 0
	if q.dedups() || len(parsed.OrderBy) > 0 {
		q.markAllRead()
	}
	var order []expr
	for _, entry := range parsed.OrderBy {
		e := uncertain(b.expr(s, entry))
		if at := b.output(q.names, nil, entry); at >= 0 {
			e = ordinal(at, entry)
		}
		order = append(order, e)
	}
	q.tail = slices.Concat(clause("order by", order...), b.expr(s, parsed.Limit))
}

func withCTEs(s *scope, parsed *sqltree.Query) *scope {
	if parsed.Recursive { // each CTE can reference all of them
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

func clause(word string, list ...expr) expr {
	if e := joined(list, ","); len(e) > 0 {
		return append(expr{keyword(word)}, e...)
	}
	return nil
}

// blockBinder binds the clauses of one SELECT that follow FROM.
type blockBinder struct {
	*binder

	block *block
	scope *scope // on MySQL, includes the aliases of the select list
	names []string
}

func (b *binder) block(outer *scope, parsed *sqltree.Query) (*block, []string) {
	sel, blk := parsed.Select, &block{}
	blk.rebind = func() *block {
		b.copying = true
		defer func() { b.copying = false }()
		copied, _ := b.block(outer, parsed)
		return copied
	}
	var all namespace
	for _, f := range sel.From {
		all = all.plus(b.from(blk, outer, all, f))
	}
	s := outer.with(all)
	blk.where = append(blk.where, b.condition(blk, s, sel.Where)...)
	bb := &blockBinder{binder: b, block: blk, scope: &scope{parent: outer, namespace: all}}
	for _, output := range sel.Outputs {
		if b.MySQL && output.Alias != "" && !b.aliasesItself(output) {
			bb.scope.aliases = append(bb.scope.aliases, output.Alias)
		}
	}
	earlier := len(b.usedAliases)
	for _, output := range sel.Outputs {
		bb.addOutput(s, output)
	}
	bb.clauses(parsed)
	for i, name := range bb.names {
		if b.hasColumn(b.usedAliases[earlier:], name) {
			blk.outputs[i].markRead()
		}
	}
	return blk, bb.names
}

// aliasesItself reports whether an output is a column that is aliased to its own name.
func (b *binder) aliasesItself(output sqltree.Output) bool {
	path := neighbor(output.Expr, 0).Path
	return len(output.Expr) == 1 && len(path) > 0 && b.sameColumn(path[len(path)-1], output.Alias)
}

// condition returns the terms of WHERE or ON, except those marked with /*ids*/.
func (b *binder) condition(blk *block, s *scope, tokens []sqltree.Token) []expr {
	return slices.DeleteFunc(b.expr(s, tokens).terms(), func(term expr) bool {
		n := len(term)
		marked := n > 2 && term[n-1].IDs && term[n-2].Is("in") && term[:n-2].simple() && !term.hasSubquery()
		if marked {
			blk.ids = append(blk.ids, term[:n-2])
		}
		return marked
	})
}

func (b *blockBinder) addOutput(s *scope, output sqltree.Output) {
	first := neighbor(output.Expr, 0)
	if len(output.Expr) == 1 && (first.Is("*") || len(first.Path) > 1 && first.Path[len(first.Path)-1] == "") {
		b.addStar(s, first)
		return
	}
	if n := len(output.Expr); n > 1 && output.Expr[n-1].Is("*") {
		b.unsupported(errors.New("unsupported expansion of a composite value"))
	}
	if output.Guessed {
		b.field(s.fields, output.Alias).markRead()
	}
	if slices.ContainsFunc(output.Expr, holdsQuery) {
		s = b.scope
	}
	e := b.tokens(s, output.Expr, nil)
	if _, bare := e.bare(); !bare {
		e.markRead()
	}
	name := output.Alias
	named := len(output.Expr) == 1 || !b.MySQL && (len(output.Expr) == 3 && output.Expr[1].Is("::") || len(e) == 2 && e[0].aggregate)
	if name == "" && named && len(first.Path) > 0 {
		name = first.Path[len(first.Path)-1]
	}
	b.block.outputs, b.names = append(b.block.outputs, e), append(b.names, name)
}

func holdsQuery(t sqltree.Token) bool {
	return sqltree.IsQuery(t.Inner) || slices.ContainsFunc(t.Inner, holdsQuery)
}

func (b *blockBinder) addStar(s *scope, star *sqltree.Token) {
	fields, tables := s.fields, s.tables
	if len(star.Path) > 1 {
		table := b.table(s, star.Path[:len(star.Path)-1])
		if table == nil {
			b.unsupported(fmt.Errorf("cannot resolve %.80s", star.Text))
			return
		}
		fields, tables = table.fields, []tableName{*table}
	}
	if slices.ContainsFunc(tables, func(t tableName) bool { return t.open && len(t.fields) == 0 }) {
		b.unsupported(errors.New("unsupported SELECT * from a function that has no column list"))
	}
	for _, f := range fields {
		if !f.hidden {
			b.block.outputs, b.names = append(b.block.outputs, f.value), append(b.names, f.name)
		}
	}
}

// output returns the index of the output that an entry of GROUP BY, ORDER BY or DISTINCT ON refers
// to, or -1. The columns in inputs take precedence over outputs.
func (b *binder) output(names []string, inputs []field, entry []sqltree.Token) int {
	first, next := neighbor(entry, 0), neighbor(entry, 1)
	switch {
	case len(entry) > 1 && !next.Is("asc", "desc", "nulls", "using"):
	case first.Parens():
		return b.output(names, inputs, first.Inner)
	case first.Kind == sqltree.Number:
		if n, err := strconv.Atoi(first.Text); err == nil && n <= len(names) {
			return n - 1
		}
	case len(first.Path) == 1 && b.field(inputs, first.Path[0]) == nil:
		return slices.IndexFunc(names, func(name string) bool { return b.sameColumn(name, first.Path[0]) })
	}
	return -1
}

// ordinal rewrites an entry to reference its output by number, because a copy of the query renames
// the outputs.
func ordinal(output int, entry []sqltree.Token) expr {
	return append(expr{keyword(strconv.Itoa(output + 1))}, verbatim(entry[1:])...)
}

// list binds GROUP BY, ORDER BY or DISTINCT ON. It returns the entries as a copy of the query must
// write them, and the expressions that they stand for.
func (b *blockBinder) list(entries [][]sqltree.Token, inputs []field) (written, values []expr) {
	for _, entry := range entries {
		if at := b.output(b.names, inputs, entry); at >= 0 {
			b.block.outputs[at].markRead()
			written, values = append(written, ordinal(at, entry)), append(values, b.block.outputs[at])
			continue
		}
		e := b.expr(b.scope, entry)
		if len(entry) == 1 && len(entry[0].Path) == 1 && inputs == nil && slices.Contains(b.names, "") {
			e = uncertain(e) // may be the name that the server generated for an output
		}
		written, values = append(written, e), append(values, e)
	}
	return written, values
}

func (b *blockBinder) clauses(parsed *sqltree.Query) {
	sel, blk := parsed.Select, b.block
	if blk.distinct = sel.Distinct; blk.distinct {
		blk.head = expr{keyword("distinct")}
		joined(blk.outputs, ",").markRead()
	}
	if written, values := b.list(sel.DistinctOn, nil); len(values) > 0 {
		blk.head, blk.partitions = expr{keyword("distinct on"), parens(joined(written, ","))}, append(blk.partitions, values)
	}
	groupBy, groups := b.list(sel.GroupBy, b.scope.fields)
	orderBy, _ := b.list(parsed.OrderBy, nil)
	windows := b.expr(b.scope, sel.Windows)
	blk.tail = clause("group by", groupBy...)
	if sel.WithRollup {
		blk.tail = append(blk.tail, keyword("with rollup"))
	}
	blk.tail = slices.Concat(blk.tail, clause("having", b.expr(b.scope, sel.Having)), clause("window", windows), clause("order by", orderBy...),
		spaced(b.expr(b.scope.parent, parsed.Limit)))
	computed := slices.Concat(joined(blk.outputs, ","), blk.head, blk.tail)
	blk.rollup = sel.WithRollup || slices.ContainsFunc(groupBy, groupingSet)
	blk.synthetic = blk.rollup || len(groups) == 0 && (len(sel.Having) > 0 && !b.MySQL || computed.aggregates())
	if len(groups) > 0 {
		blk.partitions = append(blk.partitions, groups)
	}
	if blk.synthetic || len(parsed.Limit) > 0 {
		blk.partitions = append(blk.partitions, nil)
	}
	if blk.rollup { // GROUP BY ROLLUP (name) may name an output
		joined(blk.outputs, ",").markRead()
	}
	blk.partitions = append(blk.partitions, computed.windows(windows.split(","))...)
}

func spaced(e expr) expr {
	if len(e) > 0 {
		e[0].Space = true
	}
	return e
}

func groupingSet(entry expr) bool {
	return len(entry) == 1 && entry[0].Parens() && entry[0].sub == nil && len(entry[0].inner) == 0 ||
		slices.ContainsFunc(entry, func(n node) bool { return n.Is("rollup", "cube", "sets") })
}

// aggregates reports whether an expression calls an aggregate without OVER.
func (e expr) aggregates() bool {
	for i := range e {
		if e[i].aggregate && !e[i].Is("over") {
			next := i + 1
			for next < len(e) && (e[next].Parens() || e[next].Is("filter", "ignore", "respect", "nulls")) {
				next++
			}
			if next == len(e) || !e[next].Is("over") {
				return true
			}
		}
		if e[i].inner.aggregates() {
			return true
		}
	}
	return false
}

// windows returns the PARTITION BY list of each OVER. named holds the entries of the WINDOW clause.
func (e expr) windows(named []expr) (lists [][]expr) {
	for i := range e {
		if e[i].Is("over") && i > 0 && i+1 < len(e) && e[i].ref.item == nil {
			lists = append(lists, partitionBy(e[i+1:i+2], named))
		}
		lists = append(lists, e[i].inner.windows(named)...)
	}
	return lists
}

func partitionBy(window expr, named []expr) []expr {
	if window[0].Parens() {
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
			return partitionBy(entry[2:], named[:i])
		}
	}
	return nil
}
