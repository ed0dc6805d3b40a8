package migration

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// The binlog has an ALTER TABLE only as text, and the catalog may already show later ones. So the
// clauses are applied to the stored definition, in the order in which the server applies them. Each
// column has an id that outlasts renames, so that a rename differs from a drop and an add.

// Apply follows a statement. It judges names and keys at once, and marks the restated columns for
// Confirm. copied means that the statement has changed the copy of an online schema change.
func (j *Judge) Apply(change *ddl.TableChange, copied bool) {
	after, restated := j.applyColumns(change.Columns)
	after.Binlog.Unconfirmed = true

	if copied {
		j.checkUniqueKeysOfCopy(after)
	}
	applyKeys(after, change)
	j.moveToSameValues(after)

	for _, column := range after.Columns {
		to, isRestated := restated[column.ID]
		if !isRestated && change.Charset != "" {
			to = latestType(j.Table, &column)
		}
		if change.Charset != "" && isText(to) {
			to.Charset, to.Collation, isRestated = change.Charset, "", true
		}

		if isRestated {
			j.mark(definition.Restatement{Column: column.ID, Type: to.String(), Lenient: change.Lenient || copied, Copied: copied})
		}
	}
}

// applyColumns returns the table with its new names and order of columns, and the types that the
// clauses restate, by id.
//
// Wherever a clause stands, the server first drops, then renames, and only then adds and moves
// columns. So two columns can swap their names, and AFTER means a name of the result.
func (j *Judge) applyColumns(clauses []ddl.ColumnChange) (after *definition.Table, restated map[int]ddl.ColumnType) {
	after = j.Table.Clone()
	for _, c := range clauses {
		if dropped := findColumn(after, c.Old); dropped != nil && c.New == "" {
			after.Columns = withoutColumn(after.Columns, dropped.ID)
		}
	}

	ids := idsOf(after, slicesx.Map(clauses, func(c ddl.ColumnChange) string { return c.Old }))
	for i, c := range clauses {
		if ids[i] != 0 && c.New != "" {
			after.ColumnWithID(ids[i]).Name = c.New
		}
	}

	restated = map[int]ddl.ColumnType{}
	for i, c := range clauses {
		id := ids[i]
		if id == 0 && c.New != "" {
			id = j.addColumn(after, c)
		}
		if id == 0 || c.New == "" {
			continue
		}

		if c.Old != "" && c.Type != nil {
			restated[id] = *c.Type
		}
		place(after, id, c)
	}

	after.Binlog.Restated = slices.DeleteFunc(after.Binlog.Restated, func(r definition.Restatement) bool {
		return after.ColumnWithID(r.Column) == nil
	})
	return after, restated
}

// addColumn follows a clause whose column the table did not have before the statement. It returns
// the column's id, or 0 if the clause does nothing.
func (j *Judge) addColumn(after *definition.Table, c ddl.ColumnChange) (id int) {
	// MariaDB can restate what an earlier clause has added, and then adds that column again.
	if added := findColumn(after, c.Old); added != nil {
		again := *added
		again.Name = c.New
		after.Columns = append(withoutColumn(after.Columns, again.ID), again)
		return again.ID
	}

	exists := findColumn(j.Table, c.New) != nil || findColumn(after, c.New) != nil
	failsItsCondition := c.Old != "" || exists // IF EXISTS, or IF NOT EXISTS
	if c.Optional && failsItsCondition {
		return 0
	}

	id = 1 + max(highestID(j.Table), highestID(after))
	after.Columns = append(after.Columns, newColumn(c, id))
	after.Binlog.Added = slices.Concat(after.Binlog.Added, []int{id})

	if c.Old != "" {
		after.Binlog.Unseen = slices.Concat(after.Binlog.Unseen, []int{id})
		after.Binlog.Unordered = true
	}
	return id
}

func newColumn(c ddl.ColumnChange, id int) definition.Column {
	if c.Old != "" {
		return definition.Column{Name: c.New, ID: id} // whose earlier type is unknown
	}

	t := *c.Type
	t.Expression = ""
	return definition.Column{Name: c.New, ID: id, Type: t.String(), Expression: c.Type.Expression}
}

func withoutColumn(columns []definition.Column, id int) []definition.Column {
	return slices.DeleteFunc(columns, func(c definition.Column) bool { return c.ID == id })
}

// place moves a column to where FIRST or AFTER puts it.
func place(t *definition.Table, id int, c ddl.ColumnChange) {
	if !c.First && c.After == "" {
		return
	}

	moved := *t.ColumnWithID(id)
	t.Columns = withoutColumn(t.Columns, id)

	previous := idsOf(t, []string{c.After})[0]
	followsUnknownColumn := c.After != "" && previous == 0
	t.Binlog.Unordered = t.Binlog.Unordered || followsUnknownColumn

	at := 1 + slices.IndexFunc(t.Columns, func(other definition.Column) bool { return other.ID == previous })
	t.Columns = slices.Insert(t.Columns, at, moved)
}

// applyKeys gives a table the keys that a statement adds, and takes dropped columns out of the
// others. A dropped index stays until the catalog shows what serves as the key now.
func applyKeys(t *definition.Table, change *ddl.TableChange) {
	t.Binlog.PrimaryKey = remainingColumns(t, t.Binlog.PrimaryKey)
	if change.PrimaryKey != nil {
		t.Binlog.PrimaryKey = idsOf(t, change.PrimaryKey)
	}

	var unique [][]int
	for _, key := range t.Binlog.UniqueKeys {
		if key = remainingColumns(t, key); len(key) > 0 {
			unique = append(unique, key)
		}
	}
	for _, names := range change.UniqueKeys {
		unique = append(unique, idsOf(t, names))
	}
	t.Binlog.UniqueKeys = unique
}

func remainingColumns(t *definition.Table, key []int) []int {
	return slicesx.Filter(key, func(id int) bool { return id == 0 || t.ColumnWithID(id) != nil })
}

// checkUniqueKeysOfCopy looks for a unique index that has lost some of its columns. MySQL keeps the
// index on the others, and the tools leave out the rows that then collide.
func (j *Judge) checkUniqueKeysOfCopy(after *definition.Table) {
	for _, key := range slices.Concat(j.Table.Binlog.UniqueKeys, [][]int{j.Table.Binlog.PrimaryKey}) {
		left := remainingColumns(after, key)

		for _, column := range j.Table.Columns {
			if len(left) > 0 && slices.Contains(key, column.ID) && !slices.Contains(left, column.ID) {
				j.loseRows("a unique index has lost column %q", column.Name)
			}
		}
	}
}

// mark records a restated column. If an earlier statement has given it another type, the catalog
// will never show that one, so it is judged by its text.
func (j *Judge) mark(r definition.Restatement) {
	earlier := restatementOf(j.Table, r.Column)

	switch {
	case earlier == nil:
	case earlier.Type == r.Type:
		r.Lenient = r.Lenient || earlier.Lenient
		r.Copied = r.Copied || earlier.Copied
	default:
		j.retypeByText(*earlier, ddl.ParseColumnType(r.Type))
		r.Copied = r.Copied || earlier.Copied // for a collation that the text does not show
	}

	after := j.Table.Clone()
	others := slices.DeleteFunc(after.Binlog.Restated, func(other definition.Restatement) bool { return other.Column == r.Column })
	after.Binlog.Restated = append(others, r)
	j.Table = after
}

func (j *Judge) retypeByText(r definition.Restatement, next ddl.ColumnType) {
	column := j.Table.ColumnWithID(r.Column)
	from, to := ddl.ParseColumnType(column.Type), ddl.ParseColumnType(r.Type)

	if slices.Contains(j.Table.Binlog.Unseen, r.Column) {
		return // Confirm judges it
	}

	expression := column.Expression
	if to.Expression != next.Expression {
		expression += " " + to.Expression // differs from the catalog's in any case
	}

	to.Expression = ""
	if isText(to) {
		to.Charset, to.Collation = cmp.Or(to.Charset, from.Charset), cmp.Or(to.Collation, from.Collation)
	}
	j.retype(r, to, expression)
}

func restatementOf(t *definition.Table, id int) *definition.Restatement {
	return slicesx.Find(t.Binlog.Restated, func(r definition.Restatement) bool { return r.Column == id })
}

// latestType returns a column's type as the last statement or else the catalog has it.
func latestType(t *definition.Table, column *definition.Column) ddl.ColumnType {
	if r := restatementOf(t, column.ID); r != nil {
		return ddl.ParseColumnType(r.Type)
	}
	return ddl.ParseColumnType(column.Type)
}
