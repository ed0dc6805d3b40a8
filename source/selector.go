package source

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Selector decides which tables and columns are captured. It is implemented by the table rules of
// the config file.
type Selector interface {
	// Captures reports whether changes of the table are wanted.
	Captures(table string) bool
	// WantedColumns returns the columns of a captured table whose values are wanted, given all its
	// columns and its primary key in key order. It fails if a rule names a column that the table
	// does not have, or if there is no key.
	WantedColumns(table string, columns, primaryKey []string) ([]string, error)
	// Key returns the columns of the Kafka message key, given the primary key's columns in order.
	// For deletes and key changes, the WAL or binlog must hold the old values of these columns.
	// Otherwise the table is rejected.
	Key(table string, primaryKey []string) []string
}

// HasConfiguredTableRules reports whether the config file has rules that select tables. If not,
// only the tables that stores read are captured.
func HasConfiguredTableRules(s Selector) bool {
	r, ok := s.(interface{ HasRules() bool })
	return !ok || r.HasRules()
}

// HasDelay reports whether each message of a captured table is republished after a delay. The delay
// message repairs a stale read by a consumer.
func HasDelay(s Selector, table string) bool {
	r, ok := s.(interface{ HasDelay(table string) bool })
	return ok && r.HasDelay(table)
}

// ColumnsReferencingParents returns the columns of a captured table that reference rows of other
// tables, if the rules have touches: a change of a row also publishes the rows that it references.
// If the WAL or binlog may lack their old values, the source sets Table.LacksOld.
func ColumnsReferencingParents(s Selector, table string) []string {
	if t, ok := s.(interface{ ColumnsReferencingParents(table string) []string }); ok {
		return t.ColumnsReferencingParents(table)
	}
	return nil
}

// StoreSelector is implemented by a Selector that needs columns beyond those in the messages, to
// track the dependencies of stores. These columns are optional: it is never an error if one is
// missing from the WAL or binlog, or cannot be decoded.
type StoreSelector interface {
	// ColumnsReadByStores returns those of a captured table's columns that the queries of stores
	// read.
	ColumnsReadByStores(table string, columns []string) []string
	// IsCapturedOnlyForStores reports whether a table is captured only for the dependencies of
	// stores. Missed changes of such a table need no backfill, so they never stop a pipeline.
	IsCapturedOnlyForStores(table string) bool
}

// IsCapturedOnlyForStores reports whether a table is captured only because the queries of stores
// read it.
func IsCapturedOnlyForStores(s Selector, table string) bool {
	o, ok := s.(StoreSelector)
	return ok && o.IsCapturedOnlyForStores(table)
}

// ColumnsReadByStores returns those of a table's columns that the queries of stores read.
func ColumnsReadByStores(s Selector, table string, columns []string) []string {
	if o, ok := s.(StoreSelector); ok {
		return o.ColumnsReadByStores(table, columns)
	}
	return nil
}

// AppendColumnsReadByStores extends wanted with the columns that the queries of stores read. It
// considers only the columns in logged, which are those in the WAL or binlog. optional is the
// number of columns appended. If stores read any, the columns for Table.Identity are appended too.
func AppendColumnsReadByStores(s Selector, table string, wanted, logged []string, identity ...string) (all []string, optional int) {
	read := ColumnsReadByStores(s, table, logged)
	if len(read) > 0 {
		read = slices.Concat(read, slicesx.Without(identity, read...))
	}
	added := slicesx.Without(read, wanted...)
	return append(slices.Clip(wanted), added...), len(added)
}

// MessageSelector is implemented by a Selector that knows how a table's messages are built.
type MessageSelector interface {
	// IdentifyingColumns returns the columns by which messages name a row: those of the message
	// key in their order, and then those of the default payload.
	IdentifyingColumns(table string, primaryKey []string) []string
	// QuotesBigints reports whether 64-bit integers are strings in JSON.
	QuotesBigints() bool
	// HasConsumers reports whether a rule of the config file captures a table. If not, only stores
	// depend on the table.
	HasConsumers(table string) bool
	// NoticePolicy returns what a table's rule asks for in place of a Notice.
	NoticePolicy(table string) NoticePolicy
}

// NoticePolicy is the value of a rule's key notices.
type NoticePolicy int

// The values of NoticePolicy.
const (
	ShowNotices    NoticePolicy = iota
	ResendOnNotice              // record a Gap instead
	OmitNotices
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

// IgnoredColumns returns the columns of a captured table that affect no Kafka message. Most tables
// have none. A source skips an update that changes only these columns, provided that the WAL or
// binlog holds the whole old row.
func IgnoredColumns(s Selector, table string, primaryKey []string) []string {
	if i, ok := s.(interface {
		IgnoredColumns(string, []string) []string
	}); ok {
		return i.IgnoredColumns(table, primaryKey)
	}
	return nil
}
