package migration

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// A table may have no stored definition, as when it was created while the stream was behind. Its
// row events are then decoded with today's catalog, which is a guess: DDL between those events and
// now may have changed the table. That DDL is still ahead in the binlog. So each statement up to
// where the binlog ended at the time of the guess is checked for whether it proves the guess wrong.

const causeMisread = "the binlog lacks the table's column names (binlog_row_metadata), " +
	"so rows were decoded with a newer table definition"

// CheckGuess judges a statement that the server had already run when the catalog was read for older
// row events. published is the table as of its last rows in this stream, or nil.
func (j *Judge) CheckGuess(g *definition.Guess, change *ddl.TableChange, published *source.Table) {
	hasWrongLayout := g.Layout && change.ChangesLayout()
	if g.UniqueIndex || hasWrongLayout || changesEncoding(change, g.Completed) {
		j.Verdict.add(source.GapMissed, causeMisread)
	}

	for _, name := range g.Published {
		if j.mayChangeValues(change, name, published) {
			j.doubtIDs("a statement has changed column %q, whose earlier values messages have carried", name)
		}
	}
}

// HasDecodedRows reports whether row events were decoded with any metadata from the catalog.
func HasDecodedRows(g *definition.Guess) bool { return g.Layout || len(g.Completed) > 0 }

// changesEncoding reports whether a statement may change the character set, or the ENUM or SET
// labels, of columns for which those were taken from the catalog.
func changesEncoding(change *ddl.TableChange, columns []string) bool {
	changesTableCharset := change.Charset != "" || change.SetsDefaultCharset
	if len(columns) > 0 && changesTableCharset {
		return true
	}

	return slices.ContainsFunc(change.Columns, func(c ddl.ColumnChange) bool {
		getsDefaultAgain := isRestatement(c) && isText(*c.Type) && !c.Type.HasLabels() && c.Type.Charset+c.Type.Collation == ""
		return !getsDefaultAgain && slices.ContainsFunc(columns, func(name string) bool { return isAbout(c, name) })
	})
}

// mayChangeValues reports whether a statement may convert the values of a column. Of its earlier
// type, only what the table map event has shown is known.
func (j *Judge) mayChangeValues(change *ddl.TableChange, name string, published *source.Table) bool {
	var expression string
	if j.Table != nil && findColumn(j.Table, name) != nil {
		expression = findColumn(j.Table, name).Expression
	}

	holdsIntegers := hasIntegerColumn(published, name) && expression == ""
	if change.Charset != "" && !holdsIntegers {
		return true
	}

	return slices.ContainsFunc(change.Columns, func(c ddl.ColumnChange) bool {
		if !isAbout(c, name) {
			return expression != "" && c.Old != "" && c.Type != nil
		}

		staysInteger := holdsIntegers && isRestatement(c) && integerBits(*c.Type) > 0 && !c.Type.Zerofill
		return !staysInteger || change.Lenient || j.selector.QuotesBigints()
	})
}

func hasIntegerColumn(t *source.Table, name string) bool {
	if t == nil {
		return false
	}

	integers := []source.BaseType{source.TypeInt, source.TypeBigInt, source.TypeUnsigned}
	at := slices.Index(t.Columns, name)
	return at >= 0 && at < len(t.Types) && slices.Contains(integers, t.Types[at].Base)
}

// isAbout reports whether a clause's column has a name before or after it.
func isAbout(c ddl.ColumnChange, name string) bool {
	return strings.EqualFold(c.Old, name) || strings.EqualFold(c.New, name)
}

// isRestatement reports whether a clause is a MODIFY, or a CHANGE that keeps the name.
func isRestatement(c ddl.ColumnChange) bool { return c.Type != nil && strings.EqualFold(c.Old, c.New) }

// ApplyWithoutDefinition judges a statement on a table whose earlier definition is unknown, as for
// a table that was created while the stream was behind.
//
// The catalog is read before such a table's rows are published. So consumers load the rows after
// the statement, and only what messages have carried can be outdated: see CheckGuess. That does not
// hold if the catalog has failed to show the table, which unreadable says.
func (j *Judge) ApplyWithoutDefinition(change *ddl.TableChange, unreadable bool) {
	if change.PrimaryKey != nil && j.dependsOnPrimaryKey(change.PrimaryKey) {
		j.doubt("the table has a new primary key, so its rows may have new ids")
	}

	for _, c := range change.Columns {
		if unreadable && c.Old != "" {
			j.doubt("a statement has changed column %q, whose earlier definition is unknown", c.Old)
		}
	}
}

// dependsOnPrimaryKey reports whether the table's rule takes anything from the primary key.
func (j *Judge) dependsOnPrimaryKey(primaryKey []string) bool {
	return !slices.Equal(j.selector.IdentifyingColumns(j.name, primaryKey), j.selector.IdentifyingColumns(j.name, []string{""}))
}
