package migration

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// judge takes the definition of one table through a migration, and keeps the first verdict that
// calls for a gap. It talks to no server, and changes no Table that it is given.
type judge struct {
	selector source.Selector
	name     string
	table    *definition.Table
	verdict  definition.Verdict
}

// doubt records a gap whose cause no comparison of definitions shows.
func (j *judge) doubt(format string, args ...any) {
	j.verdict.Gap = cmp.Or(j.verdict.Gap, source.CauseMigration+fmt.Sprintf(format, args...))
}

// moveTo compares the table with its next definition, and continues with that one.
func (j *judge) moveTo(after *definition.Table, types definition.Converter) {
	before := j.table.Clone()
	respell(before, after)

	after.Key = j.messageKey(after)
	after.Inherit(before)

	rule := definition.RuleOf(j.selector, j.name, after, primaryKeyOf(after))
	j.verdict.Gap = cmp.Or(j.verdict.Gap, definition.Compare(before, after, rule, types).Gap)
	j.table = after
}

// moveToSameValues is moveTo for a definition whose types describe the same values as before.
func (j *judge) moveToSameValues(after *definition.Table) {
	j.moveTo(after, func(string, string) definition.Conversion { return definition.KeepsText })
}

func (j *judge) messageKey(t *definition.Table) []int {
	return t.KeyOf(j.selector, j.name, primaryKeyOf(t))
}

// retype judges a restated column, once its resulting type and expression are known.
func (j *judge) retype(r definition.Restatement, to ddl.ColumnType, expression string) {
	after := j.table.Clone()
	column := after.ColumnWithID(r.Column)
	from := ddl.ParseColumnType(column.Type)
	column.Type, column.Expression = to.String(), expression

	if r.Copied && from.Collation != to.Collation && isInUniqueKey(after, r.Column) {
		j.loseRows("column %q of a unique index has another collation", column.Name)
	}
	j.moveTo(after, func(string, string) definition.Conversion { return convert(from, to, !r.Lenient) })
}

// loseRows records that the copy of an online schema change may lack rows.
func (j *judge) loseRows(why, column string) {
	j.doubt("the table's copy may lack rows that had become duplicates: "+why, column)
	j.verdict.RemovesRows = true
}

func isInUniqueKey(t *definition.Table, id int) bool {
	mayHave := func(key []int) bool { return slices.Contains(key, id) || slices.Contains(key, 0) }
	return mayHave(t.Binlog.PrimaryKey) || slices.ContainsFunc(t.Binlog.UniqueKeys, mayHave)
}

// respell gives the names in before the case that they have in after, since the server ignores it.
func respell(before, after *definition.Table) {
	spell := func(name *string) {
		if c := findColumn(after, *name); c != nil {
			*name = c.Name
		}
	}

	for i := range before.Columns {
		spell(&before.Columns[i].Name)
	}
	for i := range before.Former {
		spell(&before.Former[i].Name)
	}
}

// findColumn returns the column that a statement means by a name, or nil.
func findColumn(t *definition.Table, name string) *definition.Column {
	return slicesx.Find(t.Columns, func(c definition.Column) bool { return strings.EqualFold(c.Name, name) })
}

// idsOf returns the ids of some columns, with 0 for a name that the table lacks.
func idsOf(t *definition.Table, names []string) (ids []int) {
	for _, name := range names {
		ids = append(ids, cmp.Or(findColumn(t, name), new(definition.Column)).ID)
	}
	return ids
}

// primaryKeyOf returns the names of the primary key's columns, or nil if one is unknown.
func primaryKeyOf(t *definition.Table) (names []string) {
	for _, id := range t.Binlog.PrimaryKey {
		c := t.ColumnWithID(id)
		if c == nil {
			return nil
		}
		names = append(names, c.Name)
	}
	return names
}

// highestID returns the highest id to which a definition refers.
func highestID(t *definition.Table) int {
	ids := slices.Concat([]int{0}, t.Key,
		slicesx.Map(t.Columns, func(c definition.Column) int { return c.ID }),
		slicesx.Map(t.Former, func(name definition.FormerName) int { return name.ID }))
	return slices.Max(ids)
}
