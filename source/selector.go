package source

import (
	"context"
	"slices"
)

// Selector decides which tables and columns are captured. It is implemented by the rules.
type Selector interface {
	// Captures reports whether changes of the table are wanted.
	Captures(table string) bool
	// Columns returns the columns of a captured table whose values are wanted, given all its
	// columns and its primary key in key order. It fails if a rule names a column that the table does
	// not have, or if there is no key.
	Columns(table string, columns, primaryKey []string) ([]string, error)
	// Key returns the columns of the message's key, given the primary key in key
	// order. A source refuses a table if the log does not hold their old values when a row is deleted or its key changes.
	Key(table string, primaryKey []string) []string
}

// HasRules reports whether written rules select the tables, and not only the needs of stores.
func HasRules(s Selector) bool {
	r, ok := s.(interface{ HasRules() bool })
	return !ok || r.HasRules()
}

// Repeating is implemented by a Selector whose rules let messages come again after a delay.
type Repeating interface {
	// Repeats reports whether each message of a captured table comes again. Then it also puts right what consumers have read too early.
	Repeats(table string) bool
}

// Repeats reports whether the rules let each message of a table come again.
func Repeats(s Selector, table string) bool {
	r, ok := s.(Repeating)
	return ok && r.Repeats(table)
}

// Touching is implemented by a Selector whose rules have touches: changes of one table that count as changes of rows of another one.
type Touching interface {
	// Touching returns the columns of a captured table that name rows of other tables. If the log may lack their old values, the
	// source sets Table.LacksOld.
	Touching(table string) []string
}

// TouchColumns returns the columns of a table that name rows of other tables.
func TouchColumns(s Selector, table string) []string {
	if t, ok := s.(Touching); ok {
		return t.Touching(table)
	}
	return nil
}

// Observing is implemented by a Selector that wants columns beyond those of the messages, to follow the dependencies of stores. These
// columns are optional: one that the log lacks or that cannot be decoded is never an error.
type Observing interface {
	// Observed returns those of a captured table's columns that the queries of stores read.
	Observed(table string, columns []string) []string
	// OnlyObserved reports whether a table is captured for no other purpose. A gap of it needs no backfill, so it never stops a pipeline.
	OnlyObserved(table string) bool
}

// OnlyObserved reports whether a table is captured only because the queries of stores read it.
func OnlyObserved(s Selector, table string) bool {
	o, ok := s.(Observing)
	return ok && o.OnlyObserved(table)
}

// ObservedColumns returns those of a table's columns that the queries of stores read.
func ObservedColumns(s Selector, table string, columns []string) []string {
	if o, ok := s.(Observing); ok {
		return o.Observed(table, columns)
	}
	return nil
}

// WithObserved returns the wanted columns followed by the other observed ones among the logged columns, and how many it has added.
func WithObserved(s Selector, table string, wanted, logged []string) (all []string, optional int) {
	added := without(ObservedColumns(s, table, logged), wanted)
	return append(slices.Clip(wanted), added...), len(added)
}

// Describer is a source that can describe tables as they are now.
type Describer interface {
	// Describe returns the tables that exist, by name.
	Describe(ctx context.Context, tables []string) (map[string]Description, error)
}

// Description is the present definition of a table, with the form in which the values of each column are printed.
type Description struct {
	Definition

	Forms map[string]Form // by column
	Types map[string]Type // by column
	// Padded are the columns whose values end in blanks that do not count, as those of a CHAR of Postgres do. The same text in
	// another column has no such blanks.
	Padded []string
}

// Form is the form in which the values of a column are printed. If two columns have the same Form, equal values are printed alike.
type Form string

// Forms with a meaning outside of the source. Values of FormInt and FormBigInt differ only in their Kind.
const (
	FormUnknown Form = "" // equal values may be printed differently, even within the column: 1.0 and 1.00, A and a
	FormInt     Form = "int"
	FormBigInt  Form = "bigint"
	FormUUID    Form = "uuid"
)

// Printed reports whether a value of a column with the form f is printed like the equal value of a column with the form other.
func (f Form) Printed(other Form) bool {
	integer := func(f Form) bool { return f == FormInt || f == FormBigInt }
	return f != FormUnknown && f == other || integer(f) && integer(other)
}

// Ignoring is implemented by a Selector whose rules ignore the changes of some columns.
type Ignoring interface {
	// Ignored returns the columns of a captured table that matter to no message, given its primary key. A source skips an
	// update that has changed nothing else, if the log holds the whole old row. Most tables have none.
	Ignored(table string, primaryKey []string) []string
}

// IgnoredColumns returns the columns of a table whose changes are ignored.
func IgnoredColumns(s Selector, table string, primaryKey []string) []string {
	if i, ok := s.(Ignoring); ok {
		return i.Ignored(table, primaryKey)
	}
	return nil
}
