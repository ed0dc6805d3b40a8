package cascade

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// To follow a foreign key takes only some columns of its two tables: those that are published,
// those that identify a row, and those of the key. This file chooses them, decides whether a
// foreign key can be followed at all, and derives which referential actions one action can trigger
// further down.

// table is a table of the graph.
type table struct {
	name      string
	entry     *entry
	captured  bool
	isTracked bool // its rule has track
	component *component

	// columns are those of a row in this package. They begin with the columns of published.
	columns   []catalog.Column
	published *source.Table // nil if the table has no messages
	key       []int         // the columns that identify a row; nil if there are none
	needed    []int         // the columns of key and of the foreign keys

	parents, children []*link

	decoder   *decoder      // of its last rows event, or nil
	consulted history.Stamp // of its last lookups
}

// link is an edge of the graph: a foreign key from a child table to its parent.
type link struct {
	foreignKey

	from, child           *table // from is the parent
	fromSlots, childSlots []int  // the key's columns in the rows of each
	problem               string // why its children cannot be found, or ""
}

// addTable returns one of the tables, and first adds it with its ancestors if it is new.
func addTable(tables map[string]*table, all entries, name string, selector source.Selector) *table {
	if t := tables[name]; t != nil {
		return t
	}

	t := &table{name: name, entry: all[name], captured: selector.Captures(name)}
	tables[name] = t
	if t.entry.table != nil {
		t.chooseColumns(selector)
	}

	for _, key := range t.entry.keys {
		l := &link{foreignKey: key, child: t, from: addTable(tables, all, key.parent, selector)}
		l.fromSlots = l.from.require(key.parentColumns)
		l.childSlots = t.require(key.columns)
		l.problem = l.findProblem()

		t.parents = append(t.parents, l)
		l.from.children = append(l.from.children, l)
	}

	return t
}

// chooseColumns chooses the published columns and the key.
func (t *table) chooseColumns(selector source.Selector) {
	described := t.entry.table
	primary := described.Key()

	// The stream skips a table whose rule does not fit. If DDL has run between the queries for the
	// columns and the key, the stream has yet to read it, and will then ask again.
	wanted, err := selector.WantedColumns(t.name, described.ColumnNames(), primary)
	if !t.captured || err != nil || !slicesx.ContainsAll(described.ColumnNames(), wanted) {
		t.key = t.require(primary)
		return
	}

	// Stores take a column that a change lacks for changed, so long values need not be kept.
	tracked := selector.TrackedColumns(t.name)
	short := slicesx.Filter(described.ColumnNames(), func(name string) bool {
		return !described.Column(name).IsBlob() || slices.Contains(tracked, name)
	})
	t.isTracked = len(tracked) > 0

	t.published = &source.Table{Name: t.name, PrimaryKey: primary}
	t.published.Columns, t.published.Optional = source.AppendOptionalColumns(selector, t.name, wanted, short)
	for _, name := range t.published.Columns {
		c := described.Column(name)
		t.columns = append(t.columns, *c)
		t.published.Types = append(t.published.Types, rows.TypeFromCatalog(c.DataType, c.Definition()))
	}

	t.key = t.require(identifyingColumns(described, selector.Key(t.name, primary)))
}

// identifyingColumns prefers a unique index within the message key to the primary key. Another row
// may have taken over a deleted row's message key, which must then not be deleted.
func identifyingColumns(t *catalog.Table, messageKey []string) []string {
	for _, index := range t.Indexes {
		if index.Usable && slicesx.ContainsAll(messageKey, index.Columns) {
			return index.Columns
		}
	}
	return t.Key()
}

// require adds columns to the table's rows, and returns their places. It returns nil if one of them
// is unknown.
func (t *table) require(names []string) (slots []int) {
	if t.entry.table == nil {
		return nil
	}

	for _, name := range names {
		isNamed := func(c catalog.Column) bool { return strings.EqualFold(c.Name, name) }
		c := slicesx.Find(t.entry.table.Columns, isNamed)
		if c == nil {
			return nil
		}

		if !slices.ContainsFunc(t.columns, isNamed) {
			t.columns = append(t.columns, *c)
		}
		slots = append(slots, slices.IndexFunc(t.columns, isNamed))
	}

	t.needed = slicesx.SortedSet(t.needed, slots)
	return slots
}

// isVersioned reports whether the table keeps its history, so that a delete is logged as an update.
func (t *table) isVersioned() bool {
	return t.entry.table != nil && t.entry.table.Kind == "SYSTEM VERSIONED"
}

func (l *link) findProblem() string {
	switch {
	case l.fromSlots == nil:
		return "the columns of " + l.parent + " are unknown"
	case l.childSlots == nil:
		return "the columns of " + l.child.name + " are unknown"
	case l.from.isVersioned() || l.child.isVersioned():
		return "one of the two tables is system-versioned"
	case l.child.published != nil && l.child.key == nil:
		return "the table has no primary key"
	}

	for i, slot := range l.childSlots {
		own := &l.child.columns[slot]
		if class := classOf(own); class == "" || class != classOf(&l.from.columns[l.fromSlots[i]]) {
			return fmt.Sprintf("the type of the column %q is not supported, or differs from the parent's", own.Name)
		}
	}

	for _, slot := range l.child.key {
		if c := &l.child.columns[slot]; l.child.published != nil && classOf(c) == "" {
			return fmt.Sprintf("the type of the key column %q is not supported", c.Name)
		}
	}

	return ""
}

// effect is one referential action: the ON DELETE or the ON UPDATE of a foreign key.
type effect struct {
	*link

	deletes bool
}

func (e effect) action() action {
	if e.deletes {
		return e.onDelete
	}
	return e.onUpdate
}

// problemOr returns why the effect is never followed, or else another error.
func (e effect) problemOr(err error) error {
	if e.problem != "" {
		return permanentError(e.problem)
	}
	return err
}

// deletesChildren reports whether the children go, rather than change.
func (e effect) deletesChildren() bool { return e.deletes && e.onDelete == cascades }

// effects returns what deleting or updating a row of the table can set off.
func (t *table) effects(deletes bool) []effect {
	all := slicesx.Map(t.children, func(l *link) effect { return effect{l, deletes} })
	return slicesx.Filter(all, func(e effect) bool { return e.action() != restricts })
}

// mayHaveEffects reports whether a logged delete or update can set anything off. In a
// system-versioned table, an update may stand for a delete.
func (t *table) mayHaveEffects(deletes bool) bool {
	return len(t.effects(deletes)) > 0 || t.isVersioned()
}

// allEffects returns what any change of the table can set off.
func (t *table) allEffects() []effect { return append(t.effects(true), t.effects(false)...) }

// next returns what an effect can set off on the next level.
func (e effect) next() []effect {
	if e.deletesChildren() {
		return e.child.effects(true)
	}

	isChanged := func(slot int) bool { return slices.Contains(e.childSlots, slot) }
	return slicesx.Filter(e.child.effects(false), func(next effect) bool {
		return next.fromSlots == nil || slices.ContainsFunc(next.fromSlots, isChanged)
	})
}

// reach returns the captured tables whose rows an effect can change.
func (e effect) reach() (tables []string) {
	queue := []effect{e}
	for i := 0; i < len(queue); i++ {
		if child := queue[i].child; child.captured {
			tables = slicesx.AppendNew(tables, child.name)
		}
		for _, next := range queue[i].next() {
			queue = slicesx.AppendNew(queue, next)
		}
	}

	return tables
}

// hasKeyColumn reports whether a foreign key of the table, or to it, has a column.
func (t *table) hasKeyColumn(name string) bool {
	isNamed := func(column string) bool { return strings.EqualFold(column, name) }
	return slices.ContainsFunc(t.parents, func(l *link) bool { return slices.ContainsFunc(l.columns, isNamed) }) ||
		slices.ContainsFunc(t.children, func(l *link) bool { return slices.ContainsFunc(l.parentColumns, isNamed) })
}
