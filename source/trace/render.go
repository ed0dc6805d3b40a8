package trace

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// changedRows is the name under which Lookup.SQL reads the changed rows. Its columns are c1, c2 and
// so on, one for each input.
const changedRows = "kafkasync_rows"

// With returns the WITH clause that precedes the SQL of a lookup. rows is the SELECT of the changed
// rows.
func With(l *source.Lookup, rows string) string {
	if l.Step == "" {
		return "WITH " + changedRows + " AS (" + rows + ") "
	}
	return "WITH RECURSIVE " + changedRows + " AS ((" + rows + ") UNION " + l.Step + ") "
}

// step prints the recursive term of the lookup for a walk.
func (p *printer) step(it *item) string {
	from, to := it.relation.Columns[it.walk.from].Name, it.relation.Columns[it.walk.to].Name
	return fmt.Sprintf("SELECT e.%s FROM %s w JOIN %s e ON e.%s = w.c1", p.Quote(from), changedRows, tableSQL(it), p.Quote(to))
}

// printer writes the SQL of a lookup. Each item gets a unique alias, so that no column name can
// resolve to the wrong table.
type printer struct {
	Dialect

	path      *path
	generated func(it *item, column int) expr
	inputs    []int // the columns of the changed rows, in the order of their first use
}

func alias(it *item) string { return "t" + strings.Replace(strconv.Itoa(it.id), "-", "_", 1) }

func numbered(prefix string, index int) string { return prefix + strconv.Itoa(index+1) }

func (p *printer) expr(e expr) string {
	var b strings.Builder
	for i := range e {
		n := &e[i]
		// Preserve the spacing: MySQL recognizes some built-in functions only if no space precedes
		// the parenthesis.
		if i > 0 && (n.Space || e[i-1].ref.item != nil || e[i-1].Kind == sqltree.Operator && e[i-1].Space) {
			b.WriteByte(' ')
		}
		switch {
		case n.ref.item != nil:
			b.WriteString(p.ref(n.ref))
		case n.sub != nil:
			b.WriteString("(" + p.nested(n.sub.query) + ")")
		case n.Parens():
			b.WriteString("(" + p.expr(n.inner) + ")")
		case n.Kind == sqltree.Group:
			b.WriteString("[" + p.expr(n.inner) + "]")
		default:
			b.WriteString(n.Text)
		}
	}
	return b.String()
}

func (p *printer) ref(r ref) string {
	it := r.item
	if outputs, inlined := p.path.inlined[it]; inlined {
		return p.expr(expr{operand(outputs[r.column])})
	}
	switch {
	case it == p.path.changed:
		return p.input(r.column)
	case it.relation != nil:
		return alias(it) + "." + p.Quote(it.relation.Columns[r.column].Name)
	case it.call == nil:
		return alias(it) + "." + numbered("c", r.column)
	case r.name == "":
		return alias(it)
	}
	return alias(it) + "." + p.Quote(r.name)
}

func (p *printer) input(column int) string {
	it := p.path.changed
	if e := p.generated(it, column); e != nil {
		return "((" + p.expr(e) + ")::" + it.relation.Columns[column].Type + ")"
	}
	if !slices.Contains(p.inputs, column) {
		p.inputs = append(p.inputs, column)
	}
	return alias(it) + "." + numbered("c", slices.Index(p.inputs, column))
}

// nested prints a copy of a query. The query's derived tables are not inlined in the copy, even if
// they are inlined elsewhere in the path.
func (p *printer) nested(q *query) string {
	for _, b := range q.blocks() {
		for _, it := range b.items {
			if outputs, inlined := p.path.inlined[it]; inlined {
				delete(p.path.inlined, it)
				defer func() { p.path.inlined[it] = outputs }()
			}
		}
	}
	if q.recursion != nil {
		return fmt.Sprintf("WITH RECURSIVE r%s AS (%s) SELECT * FROM r%[1]s", alias(q.recursion), p.query(q))
	}
	return p.query(q)
}

func (p *printer) query(q *query) string {
	if q.block != nil {
		return p.block(q.block)
	}
	var b strings.Builder
	for i, operand := range q.operands {
		if i > 0 {
			b.WriteString(" " + strings.ToUpper(q.operators[i-1]) + " ")
		}
		if operand.block != nil && len(operand.block.tail) == 0 {
			b.WriteString(p.query(operand))
		} else {
			b.WriteString("(" + p.query(operand) + ")")
		}
	}
	return b.String() + p.after(" ", q.tail)
}

// after prints a prefix and an expression, or nothing if the expression is empty.
func (p *printer) after(prefix string, e expr) string {
	if len(e) == 0 {
		return ""
	}
	return prefix + p.expr(e)
}

func (p *printer) block(b *block) string {
	outputs := make([]string, len(b.outputs))
	for i, e := range b.outputs {
		outputs[i] = p.expr(e) + " AS " + numbered("c", i)
	}
	from := make([]string, len(b.items))
	for i, it := range b.items {
		switch {
		case i == 0:
			from[i] = " FROM " + p.item(it)
		case b.full:
			from[i] = " FULL JOIN " + p.item(it) + " ON " + p.all(it.on)
		default:
			from[i] = p.join(it, it.outer)
		}
	}
	return "SELECT" + p.after(" ", b.head) + " " + strings.Join(outputs, ", ") + strings.Join(from, "") + p.where(b.where) + p.after(" ", b.tail)
}

func (p *printer) where(terms []expr) string {
	if len(terms) == 0 {
		return ""
	}
	return " WHERE " + p.all(terms)
}

func (p *printer) join(it *item, outer bool) string {
	if outer {
		return " LEFT JOIN " + p.item(it) + " ON " + p.all(it.on)
	}
	return " CROSS JOIN " + p.item(it)
}

func (p *printer) all(terms []expr) string {
	if len(terms) == 0 {
		return "TRUE"
	}
	parts := make([]string, len(terms))
	for i, term := range terms {
		parts[i] = "(" + p.expr(term) + ")"
	}
	return strings.Join(parts, " AND ")
}

func tableSQL(it *item) string {
	if it.only {
		return "ONLY " + it.relation.SQL
	}
	return it.relation.SQL
}

func (p *printer) item(it *item) string {
	switch {
	case it.relation != nil:
		return tableSQL(it) + " " + alias(it)
	case it.call != nil:
		return p.expr(it.call) + " " + alias(it) + p.expr(it.columns)
	case it.query == nil:
		return "r" + alias(it) + " " + alias(it)
	case len(it.query.freeRefs()) > 0:
		return "LATERAL (" + p.nested(it.query) + ") " + alias(it)
	}
	return "(" + p.nested(it.query) + ") " + alias(it)
}

// from prints the FROM clause of the path. Each item comes after the items that its body or its ON
// clause references.
func (p *printer) from() string {
	changed := p.path.changed
	sql := changedRows + " " + alias(changed)
	printed := map[*item]bool{changed: true}
	var emit func(r ref)
	emit = func(r ref) {
		it := r.item
		needs := it.body()
		outputs, inlined := p.path.inlined[it]
		switch {
		case inlined:
			needs = outputs[r.column]
		case printed[it]:
			return
		case p.path.outer[it]:
			needs = slices.Concat(needs, joined(it.on, "and"))
		}
		printed[it] = true
		for _, other := range needs.refs() {
			emit(other)
		}
		if !inlined {
			sql += p.join(it, p.path.outer[it])
		}
	}
	for _, it := range p.path.items {
		if _, inlined := p.path.inlined[it]; !inlined {
			emit(ref{item: it})
		}
	}
	return sql
}

// selects prints the path. A join condition with OR becomes one SELECT per branch, because each
// branch needs a different index.
func (p *printer) selects(key []expr, maxVariants int) (all []string) {
	outputs := make([]string, len(key))
	for i, e := range key {
		outputs[i] = p.expr(e) + " AS " + numbered("k", i)
	}
	variants := [][]expr{nil}
	for _, term := range p.path.where {
		alternatives := term.unwrap().split("or")
		first := term.refs()
		if len(variants)*len(alternatives) > maxVariants || term.hasSubquery() || !term.referencesAny(func(it *item) bool { return it != first[0].item }) {
			alternatives = []expr{term}
		}
		var next [][]expr
		for _, variant := range variants {
			for _, alternative := range alternatives {
				next = append(next, slices.Concat(variant, []expr{alternative}, p.containment(alternative)))
			}
		}
		variants = next
	}
	from := p.from()
	for _, where := range variants {
		all = append(all, "SELECT "+strings.Join(outputs, ", ")+" FROM "+from+p.where(where))
	}
	return all
}

// containment returns `array @> ARRAY[element]` for a term that implies it. Only that form can use
// a GIN index.
func (p *printer) containment(term expr) (implied []expr) {
	if array, element, ok := p.path.membership(term); ok {
		list := node{Token: sqltree.Token{Kind: sqltree.Group, Text: "["}, inner: element}
		implied = append(implied, expr{operand(column(array)), keyword("@>"), keyword("ARRAY"), list})
	}
	return implied
}

// membership recognizes `element = ANY (array)` and `element = unnest(array)` for two columns of
// matching types.
func (p *path) membership(term expr) (array ref, element expr, ok bool) {
	term.sides(func(side, other expr) {
		list, quantified := side.quantified()
		if r, _ := p.resolve(side); r.item != nil && len(r.item.call) > 1 && r.item.call[0].Is("unnest") && !p.outer[r.item] {
			first := len(r.item.columns) == 0 && r.name != "ordinality" || len(r.item.columns) > 0 && r.item.columns[0].inner[0].Path[0] == r.name
			list, quantified = &r.item.call[1], first
		}
		if !quantified {
			return
		}
		r, bare := p.resolve(list.inner)
		if c := other.describe(); bare && c != nil && r.item.relation != nil && r.item != p.changed && r.describe().Type == c.Type+"[]" {
			array, element, ok = r, other, true
		}
	})
	return array, element, ok
}
