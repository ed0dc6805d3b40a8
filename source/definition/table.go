// Package definition finds what a migration does to the consumers of a table. DDL changes rows
// without logging them, so a change is presumed until it is disproved.
//
// Raft keeps a Table for each published table (table.go, set.go): all that decides its rows, their
// ids and their values. After DDL, a source builds the next Table, and Compare (compare.go,
// files.go) lists the differences that are harmless. Any other is a gap.
package definition

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// maxFormerNames bounds the names that a table remembers. The oldest are forgotten first.
const maxFormerNames = 256

// Table is the definition of a table. Once it is in a Set, it must not be changed: see Clone.
type Table struct {
	Columns []Column `json:"-"` // a Set stores equal lists once
	// Key holds the ids of the columns by which messages name a row. It is nil if the table has
	// never had a key.
	Key []int `json:"key,omitempty"`
	// Former lists the names that are no longer in use, each with the column that had it last.
	Former []FormerName `json:"former,omitempty"`

	// Files hold the rows of a Postgres table: one for each partition, or one for the table itself.
	Files []File `json:"files,omitempty"`
	// ColumnsVersion changes whenever Postgres writes one of the columns' catalog rows.
	ColumnsVersion int64 `json:"columns_version,omitempty"`

	Binlog Binlog `json:"binlog,omitzero"`
}

// Column is a column of a Table.
type Column struct {
	Name string `json:"name"`
	// ID is positive, stays the same when the column is renamed, and is not used again.
	ID   int    `json:"id"`
	Type string `json:"type"` // on Postgres, without its labels
	// Expression is that of a generated column, in a form that does not depend on column names.
	Expression string `json:"expression,omitempty"`
	// Labels are those of the enums in the column's type. They must all remain, in any order.
	Labels []string `json:"labels,omitempty"`
}

// FormerName is a name that a column had before it was renamed or dropped.
type FormerName struct {
	Name string `json:"name"`
	ID   int    `json:"id"`
}

// Clone returns a copy that may be changed, except for the labels of its columns and the keys in
// Binlog.
func (t *Table) Clone() *Table {
	clone := *t
	clone.Columns = slices.Clone(t.Columns)
	clone.Key = slices.Clone(t.Key)
	clone.Former = slices.Clone(t.Former)
	clone.Files = slices.Clone(t.Files)
	clone.Binlog.Restated = slices.Clone(t.Binlog.Restated)
	return &clone
}

// ColumnNamed returns the column of a name, or nil.
func (t *Table) ColumnNamed(name string) *Column {
	return slicesx.Find(t.Columns, func(c Column) bool { return c.Name == name })
}

// ColumnWithID returns the column of an id, or nil.
func (t *Table) ColumnWithID(id int) *Column {
	return slicesx.Find(t.Columns, func(c Column) bool { return c.ID == id })
}

// KeyOf returns the Key that the table's rule derives from a primary key. It returns nil if the
// messages have no key, or need a column that the table lacks.
func (t *Table) KeyOf(sel source.Selector, table string, primaryKey []string) (ids []int) {
	for _, name := range sel.IdentifyingColumns(table, primaryKey) {
		c := t.ColumnNamed(name)
		if c == nil {
			return nil
		}
		ids = append(ids, c.ID)
	}
	return ids
}

// Inherit gives t the history of the definition that it replaces: the former names, and the key
// while the table has none. A migration may take several steps, and only the last may show that a
// name or the key has moved.
func (t *Table) Inherit(before *Table) {
	if t.Key == nil {
		t.Key = before.Key
	}

	t.Former = nil
	for _, name := range before.allNames() {
		if t.ColumnNamed(name.Name) == nil {
			t.Former = append(t.Former, name)
		}
	}
	t.Former = t.Former[max(0, len(t.Former)-maxFormerNames):]
}

// allNames returns the former names, and then the current ones.
func (t *Table) allNames() []FormerName {
	current := slicesx.Map(t.Columns, func(c Column) FormerName { return FormerName{c.Name, c.ID} })
	return slices.Concat(t.Former, current)
}
