package source

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// Describer is a source that can describe tables as they are now.
type Describer interface {
	// Describe returns the tables that exist, by name.
	Describe(ctx context.Context, tables []string) (map[string]Description, error)
}

// Description is the current definition of a table, with the text format of each column's values.
type Description struct {
	Definition

	Forms map[string]TextFormat // by column
	Types map[string]Type       // by column
	// Padded lists the columns whose values are padded with trailing spaces, such as a Postgres
	// CHAR(n). Trim such a value before comparing it with another column: the CHAR(4) value 'ab  '
	// matches the VARCHAR value 'ab'.
	Padded []string
	// AdvisedKey is the key that a table without one has once the advice of the status is followed.
	AdvisedKey []string
	// TrackingFault says why the log does not show each change of the tracked columns. It is nil if
	// the log does.
	TrackingFault *kafkasync.Fault
}

// TextFormat identifies the text format of a column's values. In two columns with the same
// TextFormat, equal values have the same text.
type TextFormat string

// These are the text formats that code outside the database-specific packages needs to name.
// FormInt and FormBigInt values have the same text, and differ only in their Kind.
const (
	// FormUnknown guarantees nothing: equal values may have different text even within one column,
	// like the numbers 1.0 and 1.00, or A and a in a case-insensitive collation.
	FormUnknown TextFormat = ""
	FormInt     TextFormat = "int"
	FormBigInt  TextFormat = "bigint"
	FormUUID    TextFormat = "uuid"
)

// FormatsValuesSameAs reports whether equal values have the same text in formats f and other.
func (f TextFormat) FormatsValuesSameAs(other TextFormat) bool {
	integer := func(f TextFormat) bool { return f == FormInt || f == FormBigInt }
	return f != FormUnknown && f == other || integer(f) && integer(other)
}
