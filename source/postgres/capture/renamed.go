package capture

import (
	"context"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

// The WAL has no renames, so they are found by a table's OID, and handed to the pipeline: see
// source.RenameObserver and source.Coverage.RenamedTo.

// tableID identifies a table through its renames. Another server has other OIDs.
func tableID(system string, oid uint32) string {
	return system + "/" + strconv.FormatUint(uint64(oid), 10)
}

// namesByOID returns the name of each table.
func (inv *tableInventory) namesByOID() map[uint32]string {
	names := make(map[uint32]string, len(inv.entries))
	for _, e := range inv.entries {
		names[e.OID] = e.Name
	}
	return names
}

// newNames returns the current name of each captured table that has been renamed, by its old one.
func newNames(inv *tableInventory, covered []source.Coverage) map[string]string {
	current := inv.namesByOID()

	renamed := map[string]string{}
	for _, c := range covered {
		if now := current[parseOIDFromCapturedTableID(c.ID)]; !c.IsDropped() && now != "" && now != c.Table {
			renamed[c.Table] = now
		}
	}
	return renamed
}

// reportRenames must precede every other use of an inventory, because a new name may be skipped.
func (tr *Tracker) reportRenames(ctx context.Context, inv *tableInventory) error {
	observer, ok := tr.memory.PipelineState.(source.RenameObserver)
	if !ok {
		return nil
	}

	for from, to := range newNames(inv, tr.memory.CapturedTables()) {
		if err := observer.ObserveRename(ctx, from, to); err != nil {
			return err
		}
	}

	ids := make(map[string]string, len(inv.entries))
	for _, e := range inv.entries {
		ids[e.Name] = tableID(tr.startPosition.System, e.OID)
	}
	return observer.ObserveIDs(ctx, ids)
}

// markRenames sets RenamedTo in the entries of the names that tables have just left.
func markRenames(inv *tableInventory, before, after []source.Coverage) {
	renamed := newNames(inv, before)
	for i, c := range after {
		if now, isRenamed := renamed[c.Table]; isRenamed && c.IsDropped() {
			after[i].RenamedTo = now
		}
	}
}

// reportNameInWAL covers the rows that arrive under a new name before the next poll. registered is
// the table's name in the list of captured tables, or "".
func (t *SkippedTables) reportNameInWAL(ctx context.Context, oid uint32, name, registered string) error {
	observer, ok := t.memory.PipelineState.(source.RenameObserver)
	switch {
	case !ok || registered == name:
		return nil
	case registered != "":
		return observer.ObserveRename(ctx, registered, name)
	}
	return observer.ObserveID(ctx, name, tableID(t.system, oid))
}
