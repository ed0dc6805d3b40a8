package migration

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// define begins with the catalog's definition of a table that had none.
func (j *judge) define(shown *catalog.Table) {
	j.table = fromCatalog(shown, new(definition.Table))
	j.table.Key = j.messageKey(j.table)
}

// confirm completes the statements that were applied. shown must be the catalog's table at the
// stream's position, so that each name means the column that it means in the definition.
func (j *judge) confirm(shown *catalog.Table) {
	after := fromCatalog(shown, j.table)

	for _, r := range j.table.Binlog.Restated {
		if column := after.ColumnWithID(r.Column); column != nil {
			j.retype(r, ddl.ParseColumnType(column.Type), column.Expression)
		}
	}

	// No statement has restated the other columns. Their text may differ all the same: it depends
	// on the server's version, and an expression follows the renames of columns.
	j.table = j.table.Clone()
	for i, known := range j.table.Columns {
		if column := after.ColumnWithID(known.ID); column != nil {
			j.table.Columns[i].Expression = column.Expression
		}
	}
	j.moveToSameValues(after)
}

// fromCatalog returns a definition whose columns have the ids of their namesakes in before.
func fromCatalog(shown *catalog.Table, before *definition.Table) *definition.Table {
	t := new(definition.Table)
	lastID := highestID(before)

	for i, id := range idsOf(before, shown.ColumnNames()) {
		if id == 0 {
			lastID++
			id = lastID
		}

		c := &shown.Columns[i]
		t.Columns = append(t.Columns, definition.Column{Name: c.Name, ID: id, Type: c.FullType().String(), Expression: c.Expression})
	}

	t.Binlog.PrimaryKey = idsOf(t, shown.Key())
	for _, index := range shown.Indexes {
		key := idsOf(t, slicesx.Map(index.Parts, func(p catalog.IndexPart) string { return p.Column }))
		if !slices.Equal(key, t.Binlog.PrimaryKey) {
			t.Binlog.UniqueKeys = append(t.Binlog.UniqueKeys, key)
		}
	}

	return t
}
