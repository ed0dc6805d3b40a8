// Package migration finds what DDL does to the definition of a table, and whether the table's rows
// have then changed for its consumers. It keeps no state: package history does.
//
// A statement decides names and keys at once (statement.go). It does not say which type results,
// because that depends on the server's defaults and synonyms, so it only marks the columns that it
// restates, with MODIFY, CHANGE or CONVERT TO. The catalog later shows those types (types.go,
// generated.go), and whether the rest of the prediction was right (catalog.go).
//
// A definition can decode rows (describe.go). Without one, the catalog does, and later statements
// are judged against that guess (guess.go).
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

// ALTER TABLE can change the values or the ids of all rows without a row event. To resend the table
// after every migration would be safe, but most migrations change no row. So the definitions before
// and after are compared, and only a difference that consumers can see becomes a gap.

// Verdict is the gap that a migration calls for, if it has a Cause.
type Verdict struct {
	Cause string
	// Kind is GapMissed if the table, or rows of it, were not what we took them for.
	Kind source.GapKind
	// ChangesIDs means that later deletes do not name the rows as consumers have them.
	ChangesIDs bool
}

// IsMisread reports whether earlier rows may have been decoded wrongly.
func (v Verdict) IsMisread() bool { return v.Cause != "" && v.Kind == source.GapMissed }

// add keeps the first cause of the gravest kind.
func (v *Verdict) add(kind source.GapKind, cause string) {
	ascending := []source.GapKind{source.GapColumns, source.GapMigration, source.GapMissed}
	if v.Cause == "" || slices.Index(ascending, kind) > slices.Index(ascending, v.Kind) {
		v.Cause, v.Kind = cause, kind
	}
}

// Judge takes the definition of one table through a migration. It changes no Table that it is
// given.
type Judge struct {
	Table   *definition.Table // nil if it is unknown
	Verdict Verdict

	selector source.Selector
	name     string
	// unexplained is set while it judges differences that no statement in the binlog has made.
	unexplained bool
}

// NewJudge returns a judge of the table with a name and a definition.
func NewJudge(selector source.Selector, name string, t *definition.Table) *Judge {
	return &Judge{Table: t, selector: selector, name: name}
}

const causeUnexplained = "the table differs from what the statements in the binlog have made of it, " +
	"as after DDL with sql_log_bin = 0: "

// doubt records a gap for a change of columns or keys.
func (j *Judge) doubt(format string, args ...any) {
	if why := fmt.Sprintf(format, args...); j.unexplained {
		j.Verdict.add(source.GapMissed, causeUnexplained+why)
	} else {
		j.Verdict.add(source.GapColumns, source.CauseMigration+why)
	}
}

// doubtIDs is doubt for a change after which deletes name the rows by other ids.
func (j *Judge) doubtIDs(format string, args ...any) {
	j.doubt(format, args...)
	j.Verdict.ChangesIDs = true
}

// moveTo compares the table with its next definition, and continues with that one.
func (j *Judge) moveTo(after *definition.Table, types definition.Converter) {
	before := j.Table.Clone()
	respell(before, after)

	after.Key = j.messageKey(after)
	after.Inherit(before)
	j.Table = after

	rule := definition.RuleOf(j.selector, j.name, after, primaryKeyOf(after))
	rule.OnlyStores = rule.OnlyStores && !j.unexplained // no statement starts their pass

	why := definition.Compare(before, after, rule, types).Change
	switch {
	case why == "":
	case slices.Equal(keyColumns(before), keyColumns(after)):
		j.doubt("%s", why)
	default:
		j.doubtIDs("%s", why)
	}
}

// keyColumns returns a text for each column of the message key, which has all that decides its ids.
func keyColumns(t *definition.Table) (described []string) {
	for _, id := range t.Key {
		c := cmp.Or(t.ColumnWithID(id), new(definition.Column))
		described = append(described, fmt.Sprint(id, c.Type, c.Expression))
	}
	return described
}

// moveToSameValues is moveTo for a definition whose types describe the same values as before.
func (j *Judge) moveToSameValues(after *definition.Table) {
	j.moveTo(after, func(string, string) definition.Conversion { return definition.KeepsText })
}

func (j *Judge) messageKey(t *definition.Table) []int {
	return t.KeyOf(j.selector, j.name, primaryKeyOf(t))
}

// FollowRule applies the table's current rule, and reports whether that has got another key.
func (j *Judge) FollowRule() bool {
	if key := j.messageKey(j.Table); key == nil || slices.Equal(key, j.Table.Key) {
		return false
	}

	j.moveToSameValues(j.Table.Clone())
	return true
}

// FollowKey applies the key that the binlog names for the table's rows, and reports whether that is
// another one. Only the binlog shows a unique index which has served as the key for a while.
func (j *Judge) FollowKey(primaryKey []string) bool {
	ids := idsOf(j.Table, primaryKey)
	if slices.Contains(ids, 0) || slices.Equal(ids, j.Table.Binlog.PrimaryKey) {
		return false
	}

	after := j.Table.Clone()
	after.Binlog.PrimaryKey = ids
	j.moveToSameValues(after)
	return true
}

// CompareEarlierKey judges the key that the binlog names for rows that are older than the table's
// definition.
func (j *Judge) CompareEarlierKey(primaryKey []string) {
	if slices.Contains(idsOf(j.Table, primaryKey), 0) {
		j.doubtIDs("rows were published under a key whose columns the table no longer has")
	}
	j.FollowKey(primaryKey)
}

// retype judges a column that DDL has modified, once its resulting type and expression are known.
func (j *Judge) retype(r definition.Restatement, to ddl.ColumnType, expression string) {
	after := j.Table.Clone()
	column := after.ColumnWithID(r.Column)
	from := ddl.ParseColumnType(column.Type)
	column.Type, column.Expression = to.String(), expression

	if r.Copied && from.Collation != to.Collation && isInUniqueKey(after, r.Column) {
		j.loseRows("column %q of a unique index has another collation", column.Name)
	}
	if !computesAlike(from, to) {
		j.doubtReadersOf(r.Column)
	}
	j.moveTo(after, func(string, string) definition.Conversion { return convert(from, to, !r.Lenient) })
}

// loseRows records that the copy of an online schema change may lack rows.
func (j *Judge) loseRows(why, column string) {
	const cause = source.CauseMigration + "the table's copy may lack rows that had become duplicates: "
	j.Verdict.add(source.GapMigration, cause+fmt.Sprintf(why, column))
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
