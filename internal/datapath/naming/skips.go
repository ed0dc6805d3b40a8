package naming

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// ObserveRename implements source.RenameObserver.
func (k *Keeper) ObserveRename(ctx context.Context, from, to string) error {
	k.mu.Lock()
	k.inheritSkip(ctx, from, to)
	k.inheritCredential(from, to)
	k.mu.Unlock()

	return k.Save(ctx)
}

// ObserveID implements source.RenameObserver.
func (k *Keeper) ObserveID(ctx context.Context, table, id string) error {
	k.mu.Lock()
	for name, known := range k.record.IDs {
		if known == id {
			k.inheritSkip(ctx, name, table)
		}
	}
	k.mu.Unlock()

	return k.Save(ctx)
}

// ObserveIDs implements source.RenameObserver. It keeps the id of a table that is gone, whose rows
// the log may still have under any name.
func (k *Keeper) ObserveIDs(ctx context.Context, ids map[string]string) error {
	k.mu.Lock()
	before := maps.Clone(k.record.IDs)

	skippedAs := map[string]string{}
	for name, id := range before {
		skippedAs[id] = name
	}
	for table, id := range ids {
		if name, isKnown := skippedAs[id]; isKnown && name != table {
			k.inheritSkip(ctx, name, table)
			delete(k.record.IDs, name)
		}
	}

	for table, id := range ids {
		if k.nameInSkipRule(table) != "" {
			k.record.IDs[table] = id
		}
	}
	k.isUrgent = k.isUrgent || !maps.Equal(before, k.record.IDs)
	k.mu.Unlock()

	return k.Save(ctx)
}

// nameInSkipRule returns the name by which a rule skips a table, or "". The caller holds k.mu.
func (k *Keeper) nameInSkipRule(table string) string {
	if k.cfg.Router.IsSkippedByName(table) {
		return table
	}
	return k.record.Skipped[table]
}

// inheritSkip skips the new name of a skipped table. A name that was captured before stays so: the
// table was prepared to take its place. The caller holds k.mu.
func (k *Keeper) inheritSkip(ctx context.Context, from, to string) {
	named := k.nameInSkipRule(from)
	if named == "" || k.record.Skipped[to] != "" || k.cfg.Router.IsNamed(to) {
		return
	}
	if slices.Contains(source.TablesOf(k.run.CapturedTables()), to) {
		return
	}

	k.cfg.Logger.InfoContext(ctx, "a skipped table was renamed, and stays skipped", "table", from, "now", to)
	k.record.Skipped[to] = named
	k.isUrgent = true
	k.updateRouter()
}

// endSkips forgets what an edit of the config file has overruled. The source then finds a new
// table, and records its gap. The caller holds k.mu.
func (k *Keeper) endSkips() {
	maps.DeleteFunc(k.record.Skipped, func(table, named string) bool {
		return !k.cfg.Router.IsSkippedByName(named) || k.cfg.Router.IsNamed(table)
	})
	maps.DeleteFunc(k.record.IDs, func(table, _ string) bool { return k.nameInSkipRule(table) == "" })
}
