package trace

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// from adds an entry of a FROM clause to a block, and returns the names that the entry defines.
// earlier holds the names that LATERAL can see.
func (b *binder) from(blk *block, outer *scope, earlier namespace, f *sqltree.From) namespace {
	if b.failed() {
		return namespace{}
	}
	if f.Join != nil {
		n := b.join(blk, outer, earlier, f.Join)
		if f.Alias != "" {
			n.fields = renamed(n.fields, f.Columns)
			n.tables = []tableName{{alias: f.Alias, fields: n.fields, open: slices.ContainsFunc(n.tables, func(t tableName) bool { return t.open })}}
		}
		return n
	}
	if b.MySQL && len(f.Table) == 1 && strings.EqualFold(f.Table[0], "dual") {
		return namespace{}
	}
	it := b.newItem(f.Alias)
	blk.items = append(blk.items, it)
	table := tableName{item: it}
	switch {
	case f.Call != nil:
		it.alias = cmp.Or(it.alias, f.Call[0].Path[len(f.Call[0].Path)-1])
		it.call, it.columns, table.open = b.expr(outer.with(earlier), f.Call), verbatim(f.ColumnList), true
		for _, name := range f.Columns {
			table.fields = append(table.fields, field{name: name, value: column(ref{item: it, name: name})})
		}
	case f.Query != nil:
		if f.Lateral {
			outer = outer.with(earlier)
		}
		it.query = b.query(outer, f.Query)
		table.fields = outputFields(it, it.query.names)
	default:
		it.alias, it.only = cmp.Or(it.alias, f.Table[len(f.Table)-1]), f.Only
		table.fields, table.schema = b.named(it, outer, f.Table)
	}
	table.alias, table.fields = it.alias, renamed(table.fields, f.Columns)
	table.open = table.open || slices.ContainsFunc(table.fields, func(f field) bool { return f.name == "" })
	return namespace{[]tableName{table}, table.fields}
}

func outputFields(it *item, names []string) []field {
	fields := make([]field, len(names))
	for i, name := range names {
		fields[i] = field{name: name, value: column(ref{item: it, column: i})}
	}
	return fields
}

func renamed(fields []field, names []string) []field {
	fields = slices.Clone(fields)
	for i := range min(len(fields), len(names)) {
		fields[i].name = names[i]
	}
	return fields
}

// named binds a reference to a CTE, a view or a table. For a CTE, schema is "".
func (b *binder) named(it *item, s *scope, path []string) (fields []field, schema string) {
	for ; s != nil && len(path) == 1; s = s.parent {
		if i := slices.IndexFunc(s.ctes, func(c *cte) bool { return b.sameAlias(c.Name, path[0]) }); i >= 0 {
			return b.expand(it, s.ctes[i]), ""
		}
	}
	r := b.relation(path)
	if r == nil {
		b.unsupported(fmt.Errorf("cannot resolve %.80s", strings.Join(path, ".")))
		return nil, ""
	}
	if r.View != "" {
		b.definitions = append(b.definitions, cmp.Or(r.Definition, r.View))
		if it.query = b.text(r.View); len(it.query.names) != len(r.Columns) {
			b.unsupported(fmt.Errorf("cannot resolve the columns of %s", r.Name))
			return nil, ""
		}
	} else {
		it.relation = r
	}
	return relationFields(it, r), r.Schema
}

func relationFields(it *item, r *Relation) []field {
	fields := make([]field, len(r.Columns))
	for i, c := range r.Columns {
		fields[i] = field{name: c.Name, value: column(ref{item: it, column: i}), hidden: c.Hidden}
	}
	return fields
}

func (b *binder) relation(path []string) *Relation {
	key := strings.Join(path, "\x00")
	r, known := b.relations[key]
	if !known && !b.failed() {
		r, b.err = b.catalogRelation(path)
		b.relations[key] = r
	}
	return r
}

// expand binds one use of a CTE.
func (b *binder) expand(it *item, c *cte) []field {
	if q := c.binding; q != nil && c.recursive {
		if q.recursion != nil || q.names == nil {
			b.unsupported(fmt.Errorf("unsupported recursion in the CTE %s", c.Name))
		}
		q.recursion = it
		return renamed(outputFields(it, q.names), c.Columns)
	}
	it.query = &query{}
	c.binding = it.query
	b.fill(it.query, c.scope, c.Query)
	if c.binding = nil; it.query.recursion != nil {
		it.query.markAllRead()
	}
	return renamed(outputFields(it, it.query.names), c.Columns)
}

// join adds a join to a block. A RIGHT JOIN becomes a LEFT JOIN. A FULL JOIN, and a nullable side
// that is itself a join, are wrapped in a derived table.
func (b *binder) join(blk *block, outer *scope, earlier namespace, j *sqltree.Join) namespace {
	lefts, rights := &block{}, &block{}
	left := b.from(lefts, outer, earlier, j.Left)
	right := b.from(rights, outer, earlier.plus(left), j.Right)
	blk.ids = slices.Concat(blk.ids, lefts.ids, rights.ids)
	lefts.ids, rights.ids = nil, nil
	if j.Kind == sqltree.Right || j.Kind == sqltree.Full {
		lefts, left = b.nullable(lefts, left)
	}
	if j.Kind == sqltree.Left || j.Kind == sqltree.Full {
		rights, right = b.nullable(rights, right)
	}
	all, on := b.using(j, left, right)
	on = append(on, b.condition(blk, outer.with(all), j.On)...)
	if j.Kind == sqltree.Right {
		lefts, rights = rights, lefts
	}
	both := &block{items: slices.Concat(lefts.items, rights.items), where: slices.Concat(lefts.where, rights.where), full: j.Kind == sqltree.Full}
	if j.Kind == sqltree.Inner {
		both.where = append(both.where, on...)
	} else {
		rights.items[0].outer, rights.items[0].on = true, on
	}
	if both.full {
		both, all = b.wrap(both, all)
	}
	blk.items, blk.where = append(blk.items, both.items...), append(blk.where, both.where...)
	return all
}

// nullable turns the nullable side of an outer join into a single item.
func (b *binder) nullable(side *block, n namespace) (*block, namespace) {
	if len(side.items) != 1 || len(side.where) > 0 {
		side, n = b.wrap(side, n)
	}
	side.items[0].nullable = true
	return side, n
}

// wrap returns a block whose only item is a derived table with all columns of a join.
func (b *binder) wrap(inner *block, n namespace) (*block, namespace) {
	it := b.newItem("")
	it.query = &query{block: inner}
	expose := func(fields []field) []field {
		fields = slices.Clone(fields)
		for i := range fields {
			at := slices.IndexFunc(inner.outputs, fields[i].value.same)
			if at < 0 {
				at, inner.outputs, it.query.names = len(inner.outputs), append(inner.outputs, fields[i].value), append(it.query.names, fields[i].name)
			}
			fields[i].value = column(ref{item: it, column: at})
		}
		return fields
	}
	exposed := namespace{fields: expose(n.fields)}
	for _, t := range n.tables {
		exposed.tables = append(exposed.tables, tableName{alias: t.alias, schema: t.schema, fields: expose(t.fields), open: t.open})
	}
	return &block{items: []*item{it}}, exposed
}

// using returns the namespace of a join, and the terms that its USING or NATURAL implies.
func (b *binder) using(j *sqltree.Join, left, right namespace) (all namespace, on []expr) {
	all, names := left.plus(right), j.Using
	listed := func(f field) bool { return b.hasColumn(names, f.name) }
	if !j.Natural && len(names) == 0 {
		return all, nil
	}
	if j.Natural && slices.ContainsFunc(all.tables, func(t tableName) bool { return t.open }) {
		b.unsupported(errors.New("unsupported NATURAL join with unknown columns"))
	}
	if j.Kind == sqltree.Right && b.MySQL { // MySQL's * lists the right side's columns first
		left, right = right, left
	}
	if j.Natural || b.MySQL { // use the column order of the left side
		var ordered []string
		visible := slices.DeleteFunc(slices.Clone(right.fields), func(f field) bool { return f.hidden })
		for _, f := range left.fields {
			if j.Natural && !f.hidden && b.field(visible, f.name) != nil || listed(f) {
				ordered = append(ordered, f.name)
			}
		}
		if len(ordered) < len(names) {
			b.unsupported(errors.New("cannot resolve a column in a join's USING clause"))
		}
		names = ordered
	}
	var merged []field
	for _, name := range names {
		l, r := b.field(left.fields, name), b.field(right.fields, name)
		if l == nil || r == nil {
			b.unsupported(fmt.Errorf("cannot resolve the column %s in a join's USING clause", name))
			continue
		}
		on = append(on, equal(l, r))
		on[len(on)-1].markRead()
		switch {
		case j.Kind == sqltree.Full:
			l = expr{keyword("coalesce"), parens(joined([]expr{l, r}, ","))}
		case j.Kind == sqltree.Right && !b.MySQL:
			l = r
		}
		merged = append(merged, field{name: name, value: l})
	}
	all.fields = append(merged, slices.DeleteFunc(slices.Concat(left.fields, right.fields), listed)...)
	return all, on
}
