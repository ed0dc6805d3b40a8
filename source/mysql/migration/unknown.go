package migration

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// judgeWithoutDefinition judges a statement on a table whose earlier definition is unknown, as for
// a table that was created while the stream was behind.
//
// The catalog is read before such a table's rows are published. So consumers load the rows after
// the statement, and only their ids can be outdated. That does not hold if the catalog has failed
// to show the table, which unreadable says. published is nil if no rows were published.
func (j *judge) judgeWithoutDefinition(change *ddl.TableChange, published *source.Table, unreadable bool) {
	if change.PrimaryKey != nil && j.dependsOnPrimaryKey(change.PrimaryKey) {
		j.doubt("the table has a new primary key, so its rows may have new ids")
	}

	for _, c := range change.Columns {
		switch {
		case c.Old == "":
		case unreadable:
			j.doubt("a statement has changed column %q, whose earlier definition is unknown", c.Old)
		case published != nil && j.mayChangeIDs(c, published):
			j.doubt("a statement has changed column %q, so the rows may have new ids", c.Old)
		}
	}
}

// dependsOnPrimaryKey reports whether the table's rule takes anything from the primary key.
func (j *judge) dependsOnPrimaryKey(primaryKey []string) bool {
	return !slices.Equal(j.identifyingColumns(primaryKey), j.identifyingColumns([]string{""}))
}

func (j *judge) identifyingColumns(primaryKey []string) []string {
	return j.selector.IdentifyingColumns(j.name, primaryKey)
}

func (j *judge) mayChangeIDs(c ddl.ColumnChange, published *source.Table) bool {
	isOld := func(name string) bool { return strings.EqualFold(name, c.Old) }
	if !slices.ContainsFunc(j.identifyingColumns(published.PrimaryKey), isOld) {
		return false
	}

	at := slices.IndexFunc(published.Columns, isOld)
	if c.Type == nil || at < 0 || at >= len(published.Types) {
		return true
	}

	wasInteger := slices.Contains([]source.BaseType{source.TypeInt, source.TypeBigInt, source.TypeUnsigned}, published.Types[at].Base)
	return !wasInteger || integerBits(*c.Type) == 0 || !isOld(c.New)
}
