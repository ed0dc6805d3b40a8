package definition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Conversion is what a change of a column's type does to its values.
type Conversion int

// The conversions. The zero value stands for doubt.
const (
	ChangesValues Conversion = iota
	ChangesText              // the values stay equal, but messages print them differently
	BecomesBigint            // a 32-bit integer becomes a 64-bit one
	KeepsText
)

// Converter knows the types of a database. It is asked only about two different types.
type Converter func(from, to string) Conversion

// Verdict is the result of Compare. The zero Verdict means that consumers need nothing.
type Verdict struct {
	Gap    string // the cause of a gap, or ""
	Change string // Gap without source.CauseMigration
	Kind   source.GapKind
	Notice string // the cause of a notice, or ""
	// RemovesRows is set if rows may be gone without a logged delete. The gap is then needed even
	// if the table is empty.
	RemovesRows bool
	// Partitions are those whose rows must be sent. There are none beside a gap whose repair starts
	// at once.
	Partitions source.Partitions
}

// Causes that name no column. Each continues source.CauseMigration.
const (
	causeNewKey       = "messages identify the rows by other columns, so the rows have new ids"
	causeRewritten    = "the table's rows were rewritten or a partition was truncated, which is not logged"
	causeReloaded     = "the table was truncated and reloaded in one transaction, and the log may lack a part of that"
	causeReturned     = "a partition has left the table and returned"
	causeWasUnlogged  = "the table or a partition is logged again, and its earlier writes were not"
	causePartitionOut = "a partition with rows was detached or dropped"
	// CauseArrived is for Verdict.Partitions, if no backfill may send their rows.
	CauseArrived = "the table has a partition that came with rows"
)

// Compare returns what the consumers of a table need after its definition has changed.
func Compare(before, after *Table, rule Rule, convert Converter) Verdict {
	files := compareFiles(before, after)
	if rule.OnlyStores {
		files.keepOnlyRewrites()
	}

	v := Verdict{RemovesRows: files.removesRows}
	if cause := cmp.Or(compareKeys(before, after), compareColumns(before, after, rule, convert), files.cause); cause != "" {
		v.setGap(cause)
		v.Kind = cmp.Or(files.kind, source.GapColumns)
		return v
	}

	v.Partitions.Arrived = files.partitions.Arrived
	if len(files.partitions.Departed) > 0 {
		v.addDeparted(files.partitions.Departed, rule.Notices)
	}
	return v
}

func (v *Verdict) setGap(change string) {
	v.Change = change
	v.Gap = source.CauseMigration + change
}

// addDeparted adds what a rule asks for after partitions with rows have left its table.
func (v *Verdict) addDeparted(departed []uint32, policy source.NoticePolicy) {
	switch policy {
	case source.RepairRoutinely:
		v.setGap(causePartitionOut)
		v.Kind = source.GapPartition
		v.Partitions.Departed = departed
	case source.ResendOnNotice:
		v.setGap(causePartitionOut)
		v.Kind = source.GapPartition
		v.Partitions = source.Partitions{}
	case source.ShowNotices:
		v.Notice = causePartitionOut
	case source.OmitNotices:
	}
}

func compareKeys(before, after *Table) (cause string) {
	if before.Key == nil || after.Key == nil || slices.Equal(before.Key, after.Key) {
		return ""
	}
	return causeNewKey
}

func compareColumns(before, after *Table, rule Rule, convert Converter) (cause string) {
	meanings := map[string]int{}
	for _, name := range before.allNames() {
		meanings[name.Name] = name.ID
	}

	for i := range after.Columns {
		is := &after.Columns[i]
		inKey := slices.Contains(after.Key, is.ID)
		if rule.OnlyStores && !inKey {
			continue
		}

		was := before.ColumnWithID(is.ID)
		meant, known := meanings[is.Name]

		switch {
		case known && meant != is.ID:
			return fmt.Sprintf("the name %q means another column", is.Name)
		case was == nil && slices.Contains(rule.Carried, is.Name):
			return fmt.Sprintf("messages carry the new column %q", is.Name)
		case was == nil: // the code that reads a new column is deployed later
		case was.Expression != is.Expression:
			return fmt.Sprintf("column %q has another expression", is.Name)
		case !slicesx.ContainsAll(is.Labels, was.Labels):
			return fmt.Sprintf("an enum label of column %q was renamed or removed", is.Name)
		case was.Type != is.Type && !isHarmless(convert(was.Type, is.Type), inKey, rule):
			return fmt.Sprintf("column %q has the type %s instead of %s", is.Name, is.Type, was.Type)
		}
	}
	return ""
}

// isHarmless reports whether a conversion keeps a column's values and, in a key, their text.
func isHarmless(c Conversion, inKey bool, rule Rule) bool {
	switch c {
	case KeepsText:
		return true
	case BecomesBigint:
		return !inKey || !rule.QuotesBigints
	case ChangesText:
		return !inKey
	default:
		return false
	}
}
