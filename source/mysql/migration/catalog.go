package migration

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// A definition that was derived from DDL is only a prediction. The parser may misread a clause, the
// server fills in defaults, and DDL with sql_log_bin = 0 is not in the binlog at all. So once
// information_schema shows the table as of the stream's position, the two are compared. A
// difference that no statement explains means that rows may have been decoded wrongly.

// Define begins with the catalog's definition of a table that had none.
func (j *Judge) Define(shown *catalog.Table) {
	j.Table = fromCatalog(shown, new(definition.Table))
	j.Table.Key = j.messageKey(j.Table)
}

// Confirm completes the statements that were applied, checks all that they have predicted, and
// continues with the catalog's definition. shown must be the catalog's table at the stream's
// position. hasDecoded means that rows may have been decoded with the prediction.
func (j *Judge) Confirm(shown *catalog.Table, hasDecoded bool) {
	after := fromCatalog(shown, j.Table)
	j.forgetInvisibleColumns(after)
	predicted := j.Table

	for _, r := range predicted.Binlog.Restated {
		if column := after.ColumnWithID(r.Column); column != nil {
			j.retype(r, ddl.ParseColumnType(column.Type), column.Expression)
		}
	}

	j.unexplained = true
	j.checkOrder(predicted, after, hasDecoded)
	j.checkTypes(predicted, after, hasDecoded)

	// The text of an expression depends on the server's version, and follows renamed columns.
	j.Table = j.Table.Clone()
	for i, known := range j.Table.Columns {
		if column := after.ColumnWithID(known.ID); column != nil {
			j.Table.Columns[i].Expression = column.Expression
		}
	}

	// Statements do not say which index serves as the key.
	hasSameColumns := slices.Equal(slices.Sorted(slices.Values(columnIDs(predicted))), slices.Sorted(slices.Values(columnIDs(after))))
	j.unexplained = !predicted.Binlog.Unconfirmed || !hasSameColumns
	j.moveToSameValues(after)
	j.unexplained = false
}

// forgetInvisibleColumns removes the columns that statements have named, but that the catalog hides
// from a user with column-level privileges.
func (j *Judge) forgetInvisibleColumns(shown *definition.Table) {
	t := j.Table.Clone()

	for _, column := range j.Table.Columns {
		isShown := shown.ColumnWithID(column.ID) != nil
		isUnseen := slices.Contains(t.Binlog.Unseen, column.ID)

		switch {
		case isUnseen && isShown:
			j.doubt("a statement has changed column %q, whose earlier definition is unknown", column.Name)
		case isUnseen && restatementOf(t, column.ID) != nil:
			j.doubtReadersOf(column.ID)
		}

		if !isShown && slices.Contains(t.Binlog.Added, column.ID) {
			t.Columns = withoutColumn(t.Columns, column.ID)
			t.Former = slices.DeleteFunc(t.Former, func(name definition.FormerName) bool { return name.ID == column.ID })
		}
	}

	j.Table = t
}

// checkOrder records a gap if a column has an unexpected position. It may as well have swapped
// names with another column.
func (j *Judge) checkOrder(predicted, shown *definition.Table, hasDecoded bool) {
	if predicted.Binlog.Unordered {
		return
	}

	was, is := columnIDs(predicted), columnIDs(shown)
	if !hasDecoded || len(was) != len(is) { // rows with another number of columns have not fitted
		was = slicesx.Filter(was, func(id int) bool { return shown.ColumnWithID(id) != nil })
		is = slicesx.Filter(is, func(id int) bool { return predicted.ColumnWithID(id) != nil })
	}

	for i, id := range was {
		if column := shown.ColumnWithID(id); column != nil && is[i] != id {
			j.doubt("column %q is in another place", column.Name)
		}
	}
}

// checkTypes compares the types that no statement has modified, and those that have decoded rows.
func (j *Judge) checkTypes(predicted, shown *definition.Table, hasDecoded bool) {
	for _, was := range predicted.Columns {
		column := shown.ColumnWithID(was.ID)
		isRestated := restatementOf(predicted, was.ID) != nil
		if column == nil {
			continue
		}
		if column.Type == was.Type && !isRestated {
			continue
		}

		from, to := latestType(predicted, &was), ddl.ParseColumnType(column.Type)
		if hasDecoded && !decodesAlike(from, to) {
			j.doubt("column %q has the type %s instead of %s", column.Name, to, from)
		}

		if !isRestated && !slices.Contains(predicted.Binlog.Added, was.ID) {
			// A new primary key makes its columns NOT NULL without a MODIFY.
			mayHaveJoinedKey := !from.NotNull && predicted.Binlog.Unconfirmed
			to.NotNull = to.NotNull && !mayHaveJoinedKey
			j.retype(definition.Restatement{Column: was.ID, Lenient: true}, to, was.Expression)
		}
	}
}

func columnIDs(t *definition.Table) []int {
	return slicesx.Map(t.Columns, func(c definition.Column) int { return c.ID })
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
