package trace

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// bindFrom adds an entry of a FROM clause to a SELECT, and returns the names that the entry
// defines. earlier holds the names from preceding entries, which a LATERAL subquery can reference.
func (b *binder) bindFrom(blk *selectBlock, outer *scope, earlier namespace, f *sqltree.From) namespace {
	if b.failed() {
		return namespace{}
	}

	if f.Join != nil {
		n := b.bindJoin(blk, outer, earlier, f.Join)
		if len(f.Columns) > 0 { // they name the columns by position
			b.exposed.add(n.tables...)
		}
		if f.Alias != "" {
			b.mentions.recordAlias(f.Alias, nil)
			n.fields = renameFields(n.fields, f.Columns)
			n.tables = []tableName{{alias: f.Alias, fields: n.fields, hasUnknownColumns: n.hasUnknownColumns()}}
		}
		return n
	}

	if b.MySQL && len(f.Table) == 1 && strings.EqualFold(f.Table[0], "dual") {
		return namespace{}
	}

	it := b.newFromItem(f.Alias)
	blk.items = append(blk.items, it)

	table := tableName{item: it}
	switch {
	case f.Call != nil:
		it.alias = cmp.Or(it.alias, lastPart(f.Call[0].Path))
		it.call = b.bindExpr(outer.withNamespace(earlier), f.Call)
		it.columns = unresolvedExpr(f.ColumnList)
		table.hasUnknownColumns = true
		for _, name := range f.Columns {
			table.fields = append(table.fields, field{name: name, value: columnExpr(columnRef{item: it, name: name})})
		}
	case f.Query != nil:
		if f.Lateral {
			outer = outer.withNamespace(earlier)
		}
		it.query = b.bindQuery(outer, f.Query)
		table.fields = outputFields(it, it.query.names)
	default:
		it.alias = cmp.Or(it.alias, lastPart(f.Table))
		it.only = f.Only
		table.fields, table.schema = b.bindTableName(it, outer, f.Table)
	}

	if len(f.Columns) > 0 {
		b.exposed.add(table)
	}

	b.mentions.recordAlias(it.alias, it)
	table.alias = it.alias
	table.fields = renameFields(table.fields, f.Columns)
	table.hasUnknownColumns = table.hasUnknownColumns || slices.ContainsFunc(table.fields, func(f field) bool { return f.name == "" })
	return namespace{[]tableName{table}, table.fields}
}

func outputFields(it *fromItem, names []string) []field {
	fields := make([]field, len(names))
	for i, name := range names {
		fields[i] = field{name: name, value: it.columnAt(i)}
	}
	return fields
}

func renameFields(fields []field, names []string) []field {
	fields = slices.Clone(fields)
	for i := range min(len(fields), len(names)) {
		fields[i].name = names[i]
	}
	return fields
}

// bindTableName binds a reference to a CTE, a view or a table. For a CTE, schema is "".
func (b *binder) bindTableName(it *fromItem, s *scope, path []string) (fields []field, schema string) {
	for ; s != nil && len(path) == 1; s = s.parent {
		if i := slices.IndexFunc(s.ctes, func(c *cte) bool { return b.sameAlias(c.Name, path[0]) }); i >= 0 {
			return b.expandCTE(it, s.ctes[i]), ""
		}
	}

	r := b.cachedRelation(path)
	if r == nil {
		b.markUnsupportedf("cannot resolve %.80s", strings.Join(path, "."))
		return nil, ""
	}

	b.addIndirectSchemas(r)
	if r.View != "" {
		b.definitions = append(b.definitions, cmp.Or(r.Definition, r.View))
		b.revisions = append(b.revisions, r.Revision)
		b.openViews++
		it.query = b.bindSQL(r.View)
		b.openViews--

		if len(it.query.names) != len(r.Columns) {
			b.markUnsupportedf("cannot resolve the columns of %s", r.Name)
			return nil, ""
		}
	} else {
		it.relation = r
	}

	return relationFields(it, r), r.Schema
}

func relationFields(it *fromItem, r *Relation) []field {
	fields := make([]field, len(r.Columns))
	for i, c := range r.Columns {
		fields[i] = field{name: c.Name, value: it.columnAt(i), hidden: c.Hidden}
	}
	return fields
}

func (b *binder) cachedRelation(path []string) *Relation {
	key := strings.Join(path, "\x00")
	r, known := b.relations[key]
	if !known && !b.failed() {
		r, b.err = b.catalogRelation(path)
		b.relations[key] = r
	}
	return r
}

// expandCTE resolves the names in a CTE for one reference to it, and returns its columns.
func (b *binder) expandCTE(it *fromItem, c *cte) []field {
	if q := c.binding; q != nil && c.recursive {
		if q.recursion != nil || q.names == nil {
			b.markUnsupportedf("unsupported recursion in the CTE %s", c.Name)
		}
		q.recursion = it
		return renameFields(outputFields(it, q.names), c.Columns)
	}

	it.query = &query{}
	c.binding = it.query
	b.resolveNamesInQuery(it.query, c.scope, c.Query)
	c.binding = nil

	if it.query.recursion != nil {
		it.query.markAllOutputsRead()
	}
	return renameFields(outputFields(it, it.query.names), c.Columns)
}

// bindJoin adds a join to a SELECT's flat list of inner and left joins. A RIGHT JOIN becomes a LEFT
// JOIN. A FULL JOIN is wrapped in a derived table, and so is a join nested in the nullable side of
// an outer join.
func (b *binder) bindJoin(blk *selectBlock, outer *scope, earlier namespace, j *sqltree.Join) namespace {
	lefts, rights := &selectBlock{}, &selectBlock{}
	left := b.bindFrom(lefts, outer, earlier, j.Left)
	right := b.bindFrom(rights, outer, earlier.concat(left), j.Right)
	blk.ids = slices.Concat(blk.ids, lefts.ids, rights.ids)
	lefts.ids = nil
	rights.ids = nil

	if j.Kind == sqltree.Right || j.Kind == sqltree.Full {
		lefts, left = b.wrapNullableSideOfJoin(lefts, left)
	}
	if j.Kind == sqltree.Left || j.Kind == sqltree.Full {
		rights, right = b.wrapNullableSideOfJoin(rights, right)
	}

	all, on := b.bindUsing(j, left, right)
	on = append(on, b.resolveAndSplitCondition(blk, outer.withNamespace(all), j.On)...)
	if j.Kind == sqltree.Right {
		lefts, rights = rights, lefts
	}

	both := &selectBlock{
		items: slices.Concat(lefts.items, rights.items),
		where: slices.Concat(lefts.where, rights.where),
		full:  j.Kind == sqltree.Full,
	}

	if j.Kind == sqltree.Inner {
		both.where = append(both.where, on...)
	} else {
		rights.items[0].outer = true
		rights.items[0].on = on
	}

	if both.full {
		both, all = b.wrapInDerivedTable(both, all)
	}

	blk.items = append(blk.items, both.items...)
	blk.where = append(blk.where, both.where...)
	return all
}

// wrapNullableSideOfJoin turns the nullable side of an outer join into a single FROM item.
func (b *binder) wrapNullableSideOfJoin(side *selectBlock, n namespace) (*selectBlock, namespace) {
	if len(side.items) != 1 || len(side.where) > 0 {
		side, n = b.wrapInDerivedTable(side, n)
	}
	side.items[0].nullable = true
	return side, n
}

// wrapInDerivedTable turns a join into a derived table that selects all of the join's columns. It
// returns a SELECT with that derived table as its only FROM item.
func (b *binder) wrapInDerivedTable(inner *selectBlock, n namespace) (*selectBlock, namespace) {
	it := b.newFromItem("")
	it.query = &query{block: inner}
	expose := func(fields []field) []field {
		fields = slices.Clone(fields)
		for i := range fields {
			at := slices.IndexFunc(inner.outputs, fields[i].value.equals)
			if at < 0 {
				at = len(inner.outputs)
				inner.outputs = append(inner.outputs, fields[i].value)
				it.query.names = append(it.query.names, fields[i].name)
			}
			fields[i].value = it.columnAt(at)
		}
		return fields
	}

	exposed := namespace{fields: expose(n.fields)}
	for _, t := range n.tables {
		t.item = nil
		t.fields = expose(t.fields)
		exposed.tables = append(exposed.tables, t)
	}

	return &selectBlock{items: []*fromItem{it}}, exposed
}

// bindUsing returns the names that a join defines, and the conditions that its USING or NATURAL
// implies.
func (b *binder) bindUsing(j *sqltree.Join, left, right namespace) (all namespace, on []expr) {
	all = left.concat(right)
	names := j.Using
	listed := func(f field) bool { return b.hasColumn(names, f.name) }

	if !j.Natural && len(names) == 0 {
		return all, nil
	}
	if j.Natural {
		b.exposed.add(all.tables...)
	}
	if j.Natural && all.hasUnknownColumns() {
		b.markUnsupportedf("unsupported NATURAL join with unknown columns")
	}
	if j.Kind == sqltree.Right && b.MySQL { // MySQL's * lists the right side's columns first
		left, right = right, left
	}

	if j.Natural || b.MySQL { // use the column order of the left side
		var ordered []string
		visible := slicesx.WithoutFunc(right.fields, func(f field) bool { return f.hidden })
		for _, f := range left.fields {
			if j.Natural && !f.hidden && b.findField(visible, f.name) != nil || listed(f) {
				ordered = append(ordered, f.name)
			}
		}
		if len(ordered) < len(names) {
			b.markUnsupportedf("cannot resolve a column in a join's USING clause")
		}
		names = ordered
	}

	var merged []field
	for _, name := range names {
		l := b.findField(left.fields, name)
		r := b.findField(right.fields, name)
		if l == nil || r == nil {
			b.markUnsupportedf("cannot resolve the column %s in a join's USING clause", name)
			continue
		}

		equality := equalsExpr(l, r)
		equality.markColumnsRead()
		on = append(on, equality)

		switch {
		case j.Kind == sqltree.Full:
			l = expr{keywordNode("coalesce"), parenthesize(joinExprs([]expr{l, r}, ","))}
		case j.Kind == sqltree.Right && !b.MySQL:
			l = r
		}
		merged = append(merged, field{name: name, value: l})
	}

	all.fields = append(merged, slices.DeleteFunc(slices.Concat(left.fields, right.fields), listed)...)
	return all, on
}
