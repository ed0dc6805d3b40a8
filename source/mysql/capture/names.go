package capture

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// OnTableCreated starts capturing a table at its CREATE TABLE, so that no changes are missed. The
// table must be known to be new: either the `proven` argument is true, or an earlier table of that
// name was dropped. Otherwise capture starts later, and the earlier changes are recorded as missed.
func (t *Tracker) OnTableCreated(ctx context.Context, table string, proven bool) error {
	delete(t.state.originalNames, table) // the entry belonged to an earlier table of this name

	known, _ := t.stored.storedEntryForTable(table)
	if t.stored.isStoredAsCaptured(table) || !proven && !known.IsDropped() {
		return nil
	}

	delete(t.notStoredYet, table)
	return t.storeTablesAsCaptured(ctx, []string{table}, []string{table}, t.at.Encode(), source.CauseRecreated)
}

// OriginalTableNames returns each table's original name, under which it was first captured.
// The name is "" for a table that is not being published, or whose topic belongs to another table.
func (t *Tracker) OriginalTableNames(tables []string) []string {
	first := make([]string, len(tables))
	for i, table := range tables {
		if known, ok := t.stored.storedEntryForTable(table); ok && known.Until == "" && t.selector.ClaimTopic(table) == nil {
			first[i] = cmp.Or(t.state.originalNames[table], table)
		}
	}

	return first
}

// CaptureTableUnderNewName starts capturing a renamed table. Its existing rows were not published
// under the new name, so they are recorded as missed changes. The table is skipped if its Kafka
// topic belongs to another table. originalName is the name under which the table was first
// captured, or "".
func (t *Tracker) CaptureTableUnderNewName(ctx context.Context, table, originalName string) error {
	delete(t.notStoredYet, table)

	var err error
	if t.stored.isStoredAsCaptured(table) {
		// The rename replaced a table whose rows consumers still hold, so a backfill is needed even
		// if the new table is empty.
		err = t.storeTablesAsCaptured(ctx, []string{table}, nil, t.at.Encode(), causeReplaced)
	} else {
		err = t.storeNewTablesAsCaptured(ctx, []string{table}, t.at.Encode(), causeRenamed)
	}
	if err != nil {
		return err
	}

	delete(t.state.originalNames, table)
	if originalName != "" && originalName != table && len(t.state.originalNames) < MaxCached {
		t.state.originalNames[table] = originalName
	}

	if err := t.selector.ClaimTopic(table); err != nil {
		return t.StopPublishingTable(ctx, table, err)
	}
	return nil
}

// TakeTopicFromRenamedTable moves a Kafka topic from a renamed table to the new table that has
// taken its old name. For example, an application moves shop.orders to archive.orders, and creates
// a new shop.orders. If both tables map to the same topic, the new table gets the topic, and the
// archived table is no longer published.
func (t *Tracker) TakeTopicFromRenamedTable(ctx context.Context, table string) error {
	for now, was := range t.state.originalNames {
		if was != table {
			continue
		}
		delete(t.state.originalNames, now)

		if !t.stored.isStoredAsCaptured(now) {
			continue // dropped or renamed again
		}

		t.selector.ReleaseTopic(now)
		taken := t.selector.ClaimTopic(table) != nil // by a third table
		if err := t.selector.ClaimTopic(now); err != nil && !taken {
			return t.StopPublishingTable(ctx, now, err)
		}
	}

	return nil
}

// RemovedTables holds the names of tables that were dropped or renamed, or of a dropped database.
type RemovedTables struct {
	Tables []string
	Schema string // a dropped database
	// Dropped has the primary key of each table that the binlog shows to be dropped, not renamed.
	Dropped map[string][]string
	Renamed map[string]string // the new names of the others
}

// Has reports whether a table is among the removed ones.
func (t *RemovedTables) Has(table string) bool {
	schema, _ := source.SplitName(table)
	return schema == t.Schema || slices.Contains(t.Tables, table)
}

// MarkTablesAsDropped marks tables as dropped in the stored list of captured tables. The entries
// are kept for a week. If a table of the same name is created later, the entry shows that consumers
// may still hold rows of the dropped table.
func (t *Tracker) MarkTablesAsDropped(ctx context.Context, gone RemovedTables) error {
	if gone.Schema == "" && len(gone.Tables) == 0 {
		return nil
	}

	if len(t.removed) <= MaxCached {
		t.removed = append(t.removed, gone)
	}
	t.state.forgetSkipped(gone.Has)
	maps.DeleteFunc(t.pendingGaps, func(table string, _ source.Gap) bool { return gone.Has(table) })
	maps.DeleteFunc(t.Vacancies, func(table string, _ time.Time) bool { return gone.Has(table) })

	covered := t.stored.entries()
	for table, published := range t.notStoredYet {
		if !gone.Has(table) {
			continue
		}
		delete(t.notStoredYet, table)
		if published {
			covered = append(withoutTables(covered, table), newCapturedTableEntry(table, t.at.Encode()))
		}
	}

	changed := false
	for i := range covered {
		isNew := gone.Has(covered[i].Table) && !covered[i].IsDropped()
		renamedTo := t.followRename(covered[i], &gone, isNew)
		changed = changed || isNew || renamedTo != covered[i].RenamedTo
		covered[i].RenamedTo = renamedTo
		if !isNew {
			continue
		}

		t.log.InfoContext(ctx, "a captured table was dropped or renamed", "table", covered[i].Table)
		t.selector.ReleaseTopic(covered[i].Table)
		covered[i] = covered[i].WithTableDropped(time.Now(), t.at.Encode())

		switch key, proven := gone.Dropped[covered[i].Table]; {
		case t.Shadows.Has(covered[i].Table):
			covered[i].DropState = source.DropShadow
		case proven:
			covered[i] = covered[i].WithDrop(source.Drop{At: time.Now(), State: source.DropDue, PrimaryKey: key})
		}
	}
	t.Shadows.forget(gone)

	if !changed {
		return nil
	}
	return t.stored.saveTablesAndGaps(ctx, source.PruneDroppedTables(covered, time.Now()), nil)
}

// MatchEveryTable is the predicate for a change that may affect any table.
func MatchEveryTable(string) bool { return true }
