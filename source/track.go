package source

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Effect is what a change that the log lacks has done to a row. A value is Absent if it is not
// known. The zero Effect is that of a change which only repeats another.
type Effect struct{ Old, New []Value }

// IsNone reports whether the change has done nothing of its own.
func (e *Effect) IsNone() bool { return e.Old == nil && e.New == nil }

// RiskOfUntracked is the risk of every fault that keeps a rule's `track` from working.
const RiskOfUntracked = "messages lack the changes of these columns, and the table is resent once that has ended"

// TracksAny reports whether any of some tables has tracked columns.
func TracksAny(rules TableRules, tables []string) bool {
	return slices.ContainsFunc(tables, func(table string) bool { return len(rules.TrackedColumns(table)) > 0 })
}

// MissingTrackedColumnsFault returns the fault of a table that lacks tracked columns, or nil.
func MissingTrackedColumnsFault(rules TableRules, table string, columns []string) *kafkasync.Fault {
	missing := slicesx.Without(rules.TrackedColumns(table), columns...)
	if len(missing) == 0 {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.MissingColumn,
		What:  fmt.Sprintf("%s has no column %s, which its rule tracks", table, quote.Names(missing)),
		Risk:  RiskOfUntracked,
		Fix:   "correct track: in the table's rule; the table's columns are " + quote.Names(columns),
	}
}

// AppendOptionalColumns extends wanted with the tracked columns, and those that the queries of
// stores read. It considers only the columns in logged, which are those in the WAL or binlog.
// optional is the number of columns appended. If stores read any, the columns for Table.Identity
// are appended too.
func AppendOptionalColumns(s Selector, table string, wanted, logged []string, identity ...string) (all []string, optional int) {
	read := s.ColumnsReadByStores(table, logged)
	if len(read) > 0 {
		read = slices.Concat(read, identity)
	}
	tracked := slicesx.Filter(s.TrackedColumns(table), func(name string) bool { return slices.Contains(logged, name) })

	added := slicesx.Without(slicesx.Distinct(slices.Concat(read, tracked)), wanted...)
	return append(slices.Clip(wanted), added...), len(added)
}
