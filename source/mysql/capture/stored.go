package capture

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// storedList is the list of captured tables in Raft.
type storedList struct {
	memory source.PipelineState
	state  *State
	byName map[string]source.Coverage // an index, which saving the list resets to nil

	// unsaved is the list if it is newer than that in Raft, and otherwise nil. The checkpoint after
	// DDL waits for it, as for a queued gap. What only a listing has found, the next one finds
	// again.
	unsaved []source.Coverage
	savedAt time.Time
}

// manyTables is the length from which the list is written at most once per gapFlushInterval. Each
// write holds the whole list, and a new tenant creates its tables one statement at a time.
const manyTables = 1000

// entries returns a copy of the list.
func (l *storedList) entries() []source.Coverage {
	if l.unsaved != nil {
		return slices.Clone(l.unsaved)
	}
	return l.memory.CapturedTables()
}

// storedEntryForTable returns a table's entry in the stored list of captured tables. It is called
// for every table, so it uses a map to avoid quadratic time.
func (l *storedList) storedEntryForTable(table string) (source.Coverage, bool) {
	if l.byName == nil {
		covered := l.entries()
		l.byName = make(map[string]source.Coverage, len(covered))
		for _, known := range covered {
			l.byName[known.Table] = known
		}
	}

	known, ok := l.byName[table]
	return known, ok
}

// isStoredAsCaptured reports whether the stored list of captured tables contains a table, and does
// not mark it as dropped.
func (l *storedList) isStoredAsCaptured(table string) bool {
	known, ok := l.storedEntryForTable(table)
	return ok && !known.IsDropped()
}

// isTableSkipped reports whether the stored list of captured tables marks a table as unpublishable.
func (l *storedList) isTableSkipped(table string) bool {
	known, _ := l.storedEntryForTable(table)
	return known.Until != "" && !known.IsDropped()
}

// saveTablesAndGaps replaces the stored list of captured tables, and adds gaps (missed
// changes). It may leave a long list without new gaps to Tracker.Flush.
func (l *storedList) saveTablesAndGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if len(gaps) > 0 || len(covered) < manyTables || l.savedAt.IsZero() {
		return l.saveNow(ctx, covered, gaps)
	}

	l.byName = nil
	l.unsaved = covered
	return nil
}

func (l *storedList) saveNow(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	l.byName = nil
	if err := l.memory.SaveCapturedTables(ctx, covered, gaps); err != nil {
		return err
	}

	l.unsaved = nil
	l.savedAt = time.Now()
	return nil
}

// saveTablesAndLogGaps stores the list of captured tables with additional gaps (missed changes),
// and logs the gaps.
func (l *storedList) saveTablesAndLogGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if len(covered) == 0 {
		return nil
	}

	if err := l.saveTablesAndGaps(ctx, covered, gaps); err != nil {
		return err
	}

	for _, g := range gaps {
		l.state.logGap(ctx, g)
	}

	return nil
}

// withoutTables removes tables from a list of captured tables.
func withoutTables(covered []source.Coverage, tables ...string) []source.Coverage {
	removed := slicesx.Set(tables)
	return slices.DeleteFunc(covered, func(known source.Coverage) bool { return removed[known.Table] })
}

// newCapturedTableEntry returns the record that a table has been captured since the given position.
// The record's ID depends only on the table's name, because only a rename can interrupt capture.
// After any other ALTER TABLE, the binlog still contains the table's changes, as it does for all
// tables.
func newCapturedTableEntry(table string, since source.Position) source.Coverage {
	return source.Coverage{Table: table, ID: "binlog/" + table, Since: since}
}

// InitialCapturedTables returns the list of captured tables that PrepareFirstStart stores.
// storedTables is the list, if any, that an interrupted first start has left behind. If there is
// such a list, a table that it lacks or marks as dropped is not captured now. The stream captures
// that table later, and records its missed changes.
func InitialCapturedTables(storedTables []source.Coverage, tables []string) []source.Coverage {
	covered := slicesx.Filter(storedTables, source.Coverage.IsDropped)

	byName := make(map[string]source.Coverage, len(storedTables))
	for _, c := range slices.Backward(storedTables) {
		byName[c.Table] = c
	}

	for _, table := range tables {
		stored, known := byName[table]
		switch {
		case known && stored.IsDropped():
		case known && stored.Until != "": // stays skipped until its gap is closed
			covered = append(covered, stored)
		case known || len(storedTables) == 0:
			covered = append(covered, newCapturedTableEntry(table, ""))
		}
	}

	return covered
}
