package trace

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// changedRows is the name under which Lookup.SQL reads the changed rows. Its columns are c1, c2 and
// so on, one for each input.
const changedRows = "kafkasync_rows"

// ChangedRowsCTE returns the SQL WITH clause that supplies the changed rows to l, the query that
// finds the affected documents. changedRowsSQL is a SELECT of these rows.
func ChangedRowsCTE(l *source.Lookup, changedRowsSQL string) string {
	if l.Step == "" {
		return "WITH " + changedRows + " AS (" + changedRowsSQL + ") "
	}
	return "WITH RECURSIVE " + changedRows + " AS ((" + changedRowsSQL + ") UNION " + l.Step + ") "
}

// printRecursiveStep prints the recursive SELECT of a WITH RECURSIVE. Starting at the changed rows,
// it follows a table's references to itself, such as from parent_id to id.
func (p *sqlPrinter) printRecursiveStep(it *fromItem) string {
	from := it.relation.Columns[it.walk.from].Name
	to := it.relation.Columns[it.walk.to].Name
	return fmt.Sprintf("SELECT e.%s FROM %s w JOIN %s e ON e.%s = w.c1", p.Quote(from), changedRows, tableReferenceSQL(it), p.Quote(to))
}

// sqlPrinter writes the SQL of a lookup, the query that finds the documents affected by changed
// rows. Each FROM item gets a unique alias, so that no column name can resolve to the wrong table.
type sqlPrinter struct {
	Dialect

	path      *joinPath
	generated func(it *fromItem, column int) expr
	inputs    []int // the columns of the changed rows, in the order of their first use
	// substitutes maps an item that is left out to one that reads the same row.
	substitutes map[*fromItem]*fromItem
}

func itemAlias(it *fromItem) string { return "t" + strings.Replace(strconv.Itoa(it.id), "-", "_", 1) }

func numberedName(prefix string, index int) string { return prefix + strconv.Itoa(index+1) }

func (p *sqlPrinter) printExpr(e expr) string {
	var b strings.Builder
	for i := range e {
		n := &e[i]
		// Preserve the spacing: MySQL recognizes some built-in functions only if no space precedes
		// the parenthesis.
		if i > 0 && (n.Space || e[i-1].ref.item != nil || e[i-1].Kind == sqltree.Operator && e[i-1].Space) {
			b.WriteByte(' ')
		}

		switch {
		case p.MySQL && isTextEquatedWithUint64(e, i):
			b.WriteString(" CONCAT(" + p.printExpr(e[i:i+1]) + ")")
		case n.ref.item != nil:
			b.WriteString(p.printColumnRef(n.ref))
		case n.sub != nil:
			b.WriteString("(" + p.printSubquery(n.sub.query) + ")")
		case n.IsParenGroup():
			b.WriteString("(" + p.printExpr(n.inner) + ")")
		case n.Kind == sqltree.Group:
			b.WriteString("[" + p.printExpr(n.inner) + "]")
		default:
			b.WriteString(n.Text)
		}
	}

	return b.String()
}

func (p *sqlPrinter) printColumnRef(r columnRef) string {
	it := cmp.Or(p.substitutes[r.item], r.item)
	if outputs, inlined := p.path.inlinedOutputs[it]; inlined {
		return p.printExpr(expr{parenthesizeUnlessColumn(outputs[r.column])})
	}

	switch {
	case it == p.path.changed:
		return p.printChangedRowColumn(r.column)
	case it.relation != nil:
		return itemAlias(it) + "." + p.Quote(it.relation.Columns[r.column].Name)
	case it.call == nil:
		return itemAlias(it) + "." + numberedName("c", r.column)
	case r.name == "":
		return itemAlias(it)
	}

	return itemAlias(it) + "." + p.Quote(r.name)
}

func (p *sqlPrinter) printChangedRowColumn(column int) string {
	it := p.path.changed
	if e := p.generated(it, column); e != nil {
		return "((" + p.printExpr(e) + ")::" + it.relation.Columns[column].Type + ")"
	}
	p.inputs = slicesx.AppendNew(p.inputs, column)
	return itemAlias(it) + "." + numberedName("c", slices.Index(p.inputs, column))
}

// printSubquery prints a subquery with its derived tables intact. Elsewhere in the generated SQL,
// some of those derived tables may be replaced by their underlying tables (inlinedOutputs). That
// replacement is suspended while the subquery is printed.
func (p *sqlPrinter) printSubquery(q *query) string {
	for _, b := range q.blocks() {
		for _, it := range b.items {
			if outputs, inlined := p.path.inlinedOutputs[it]; inlined {
				delete(p.path.inlinedOutputs, it)
				defer func() { p.path.inlinedOutputs[it] = outputs }()
			}
		}
	}

	if q.recursion != nil {
		return fmt.Sprintf("WITH RECURSIVE r%s AS (%s) SELECT * FROM r%[1]s", itemAlias(q.recursion), p.printQuery(q))
	}
	return p.printQuery(q)
}

func (p *sqlPrinter) printQuery(q *query) string {
	if q.block != nil {
		return p.printSelect(q.block)
	}

	var b strings.Builder
	for i, operand := range q.operands {
		if i > 0 {
			b.WriteString(" " + strings.ToUpper(q.operators[i-1]) + " ")
		}
		if operand.block != nil && len(operand.block.tail) == 0 {
			b.WriteString(p.printQuery(operand))
		} else {
			b.WriteString("(" + p.printQuery(operand) + ")")
		}
	}

	return b.String() + p.printOptionalClause(" ", q.tail)
}

// printOptionalClause prints a prefix and an expression, or nothing if the expression is
// empty.
func (p *sqlPrinter) printOptionalClause(prefix string, e expr) string {
	if len(e) == 0 {
		return ""
	}
	return prefix + p.printExpr(e)
}

func (p *sqlPrinter) printSelect(b *selectBlock) string {
	outputs := p.printOutputs("c", b.outputs)

	from := make([]string, len(b.items))
	for i, it := range b.items {
		switch {
		case i == 0:
			from[i] = " FROM " + p.printFromItem(it)
		case b.full:
			from[i] = " FULL JOIN " + p.printFromItem(it) + " ON " + p.printConjunction(it.on)
		default:
			from[i] = p.printJoin(it, it.outer)
		}
	}

	return "SELECT" + p.printOptionalClause(" ", b.head) + " " + outputs + strings.Join(from, "") +
		p.printWhere(b.where) + p.printOptionalClause(" ", b.tail)
}

// printOutputs prints a select list, whose columns are named by the prefix and their number.
func (p *sqlPrinter) printOutputs(prefix string, list []expr) string {
	outputs := make([]string, len(list))
	for i, e := range list {
		outputs[i] = p.printExpr(e) + " AS " + numberedName(prefix, i)
	}
	return strings.Join(outputs, ", ")
}

func (p *sqlPrinter) printWhere(terms []expr) string {
	if len(terms) == 0 {
		return ""
	}
	return " WHERE " + p.printConjunction(terms)
}

func (p *sqlPrinter) printJoin(it *fromItem, outer bool) string {
	if outer {
		return " LEFT JOIN " + p.printFromItem(it) + " ON " + p.printConjunction(it.on)
	}
	return " CROSS JOIN " + p.printFromItem(it)
}

func (p *sqlPrinter) printConjunction(terms []expr) string {
	if len(terms) == 0 {
		return "TRUE"
	}
	return "(" + strings.Join(slicesx.Map(terms, p.printExpr), ") AND (") + ")"
}

func tableReferenceSQL(it *fromItem) string {
	if it.only {
		return "ONLY " + it.relation.SQL
	}
	return it.relation.SQL
}

func (p *sqlPrinter) printFromItem(it *fromItem) string {
	switch {
	case it.relation != nil:
		return tableReferenceSQL(it) + " " + itemAlias(it)
	case it.call != nil:
		return p.printExpr(it.call) + " " + itemAlias(it) + p.printExpr(it.columns)
	case it.query == nil:
		return "r" + itemAlias(it) + " " + itemAlias(it)
	case len(it.query.outerColumnRefs()) > 0:
		return "LATERAL (" + p.printSubquery(it.query) + ") " + itemAlias(it)
	}
	return "(" + p.printSubquery(it.query) + ") " + itemAlias(it)
}

// printFrom prints the FROM clause of the query that finds the affected documents. The changed rows
// come first. Every other table, subquery or function comes after those that it references, in its
// body, its arguments or its ON clause.
func (p *sqlPrinter) printFrom() string {
	changed := p.path.changed
	sql := changedRows + " " + itemAlias(changed)
	printed := map[*fromItem]bool{changed: true}
	var emit func(r columnRef)
	emit = func(r columnRef) {
		it := r.item
		needs := it.subqueryOrFunctionExpr()
		outputs, inlined := p.path.inlinedOutputs[it]
		switch {
		case inlined:
			needs = outputs[r.column]
		case printed[it]:
			return
		case p.path.outer[it]:
			needs = slices.Concat(needs, joinExprs(it.on, "and"))
		}

		printed[it] = true
		for _, other := range needs.columnRefs() {
			emit(other)
		}

		if !inlined {
			sql += p.printJoin(it, p.path.outer[it])
		}
	}

	for _, it := range p.path.items {
		if _, inlined := p.path.inlinedOutputs[it]; !inlined && p.substitutes[it] == nil {
			emit(columnRef{item: it})
		}
	}

	return sql
}

// printOneSelectPerOrBranch prints the join from the changed rows to the document key. A join
// condition with OR becomes one SELECT per branch, because each branch needs a different index.
func (p *sqlPrinter) printOneSelectPerOrBranch(documentKey []expr, maxSelects int) (all []string) {
	outputs := p.printOutputs("k", documentKey)

	variants := [][]expr{nil}
	for _, term := range p.path.where {
		alternatives := term.stripParens().split("or")
		first := term.columnRefs()
		if len(variants)*len(alternatives) > maxSelects || term.hasSubquery() || !term.referencesAny(func(it *fromItem) bool { return it != first[0].item }) {
			alternatives = []expr{term}
		}

		var next [][]expr
		for _, variant := range variants {
			for _, alternative := range alternatives {
				next = append(next, slices.Concat(variant, []expr{alternative}, p.conditionsForGINIndex(alternative)))
			}
		}
		variants = next
	}

	from := p.printFrom()
	for _, where := range variants {
		all = append(all, "SELECT "+outputs+" FROM "+from+p.printWhere(where))
	}

	return all
}

// conditionsForGINIndex returns `array @> ARRAY[element]` for a condition such as
// `element = ANY (array)`. Only the @> form can use a GIN index.
func (p *sqlPrinter) conditionsForGINIndex(term expr) (implied []expr) {
	if array, element, ok := p.path.asArrayMembership(term); ok {
		list := node{Token: sqltree.Token{Kind: sqltree.Group, Text: "["}, inner: element}
		implied = append(implied, expr{parenthesizeUnlessColumn(columnExpr(array)), keywordNode("@>"), keywordNode("ARRAY"), list})
	}
	return implied
}

// asArrayMembership recognizes `element = ANY (array)` and `element = unnest(array)` for two
// columns of matching types.
func (p *joinPath) asArrayMembership(term expr) (array columnRef, element expr, ok bool) {
	term.forEachSideOfEquality(func(side, other expr) {
		list, quantified := side.unwrapAnyOrSome()
		if r, _ := p.resolveColumn(side); r.item != nil && len(r.item.call) > 1 && r.item.call[0].Is("unnest") && !p.outer[r.item] {
			first := len(r.item.columns) == 0 && r.name != "ordinality" || len(r.item.columns) > 0 && r.item.columns[0].inner[0].Path[0] == r.name
			list = &r.item.call[1]
			quantified = first
		}

		if !quantified {
			return
		}

		r, bare := p.resolveColumn(list.inner)
		if c := other.columnInfo(); bare && c != nil && r.item.relation != nil && r.item != p.changed && r.columnInfo().Type == c.Type+"[]" {
			array = r
			element = other
			ok = true
		}
	})
	return array, element, ok
}
