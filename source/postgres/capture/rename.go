package capture

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// causeRenamed tells the user why a renamed table must be resent.
const causeRenamed = "the table was renamed, and its existing rows were not published under the new name"

// resolveRenames finds renamed tables by comparing the old list of captured tables (before) with
// the new list (after). It returns the new list, and the gaps (missed changes) of the renamed
// tables. The returned list has exactly one entry per name, for the table that now has that name.
func (tr *Tracker) resolveRenames(ctx context.Context, conn *pgx.Conn, before, after []source.Coverage) ([]source.Coverage, []source.Gap, error) {
	renamed := renamedTables(before, after)
	gaps, err := tr.gaps.gapsForRenamedTables(ctx, conn, before, renamed)
	if err != nil {
		return nil, nil, err
	}

	complete := make([]source.Coverage, 0, len(after))
	registered := map[string]bool{}
	for _, c := range after {
		if id, taken := renamed[c.Table]; taken && (id != c.ID || c.IsDropped()) {
			// A table was dropped, and another table was renamed to its name. Keep only the renamed
			// table in the list.
			continue
		}
		complete = append(complete, c)
		registered[c.Table] = true
	}

	for _, c := range before {
		if registered[c.Table] || !tr.selector.Captures(c.Table) {
			continue
		}

		// The table with this name was renamed. Consumers still hold its rows under the old name,
		// so treat that name as a dropped table.
		complete = append(complete, source.Coverage{Table: c.Table}.WithTableDropped(time.Now(), tr.startPosition.BeginningOfSameTimeline()))
		registered[c.Table] = true
	}
	return complete, gaps, nil
}

// withoutTopicConflicts removes a renamed table from the new list of captured tables (after) if its
// new name maps to another table's Kafka topic. The rows of a removed table are skipped from then
// on.
//
// In a conflict, the topic goes to the table whose name was already captured, even if that name now
// belongs to a new table. For example, an application moves events to archive.events and creates a
// new events table. The new table keeps the topic, and archive.events is removed.
func (tr *Tracker) withoutTopicConflicts(inv *tableInventory, before, after []source.Coverage) []source.Coverage {
	renamed := renamedTables(before, after)
	if len(renamed) == 0 {
		return after
	}

	first := slices.DeleteFunc(tablesWithAssignedTopics(before, inv.hasTable), func(name string) bool { return !inv.hasTable(name) })
	refused := tr.selector.TablesWithUnusableTopic(append(first, tablesWithAssignedTopics(after, inv.hasTable)...))
	return slices.DeleteFunc(after, func(c source.Coverage) bool {
		return !c.IsDropped() && renamed[c.Table] == c.ID && refused[c.Table] != nil
	})
}

// undoRenamesIfOldNameReused handles a table that was renamed in an earlier catalog poll, and whose
// old name now belongs to a new table. If both tables map to the same Kafka topic, the function
// restores the old name in the list of captured tables. The caller then sees the rename and the new
// table in the same poll, and gives the topic to the new table.
func (tr *Tracker) undoRenamesIfOldNameReused(inv *tableInventory, covered []source.Coverage) []source.Coverage {
	for i := range covered {
		c := &covered[i]
		oid := parseOIDFromCapturedTableID(c.ID)
		was := tr.originalNames[oid]
		if was == "" || c.Until != "" {
			continue
		}

		if e := inv.byName(was); e != nil && e.OID != oid && tr.selector.TablesWithUnusableTopic([]string{was, c.Table})[c.Table] != nil {
			c.Table = was
		}
	}
	return covered
}

// renamedTables compares two versions of the list of captured tables, and maps the new name of each
// renamed table to its stored ID. It also includes a table that shares its name with another entry
// of the list. A stored list can have such duplicates if a table was renamed to the name of a
// dropped one.
func renamedTables(before, after []source.Coverage) map[string]string {
	was := make(map[string]string, len(before))
	entries := make(map[string]int, len(after))

	for _, c := range before {
		if !c.IsDropped() {
			was[c.ID] = c.Table
		}
	}
	for _, c := range after {
		entries[c.Table]++
	}

	renamed := map[string]string{}
	for _, c := range after {
		if c.Until == "" && (was[c.ID] != c.Table || entries[c.Table] > 1) {
			renamed[c.Table] = c.ID
		}
	}
	return renamed
}
