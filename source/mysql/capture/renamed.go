package capture

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// ReportRenames tells the pipeline of a statement's renames. It must precede all other
// handling of the statement, because a new name may be skipped.
func (t *Tracker) ReportRenames(ctx context.Context, old, renamed []string) error {
	observer, ok := t.stored.memory.(source.RenameObserver)
	if !ok {
		return nil
	}

	for i, from := range old {
		to := renamed[i]
		if err := observer.ObserveRename(ctx, from, to); err != nil {
			return err
		}

		// The catalog is ahead of the stream, so a listing may have shown the new name.
		if t.isWaitingToBeCaptured(to) && !t.selector.Captures(to) {
			if err := t.MarkTablesAsDropped(ctx, RemovedTables{Tables: []string{to}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// followRename returns the RenamedTo of an entry after a statement, which has just dropped the
// entry if isNew is set. An earlier rename follows its table, because a name without a rule has no
// entry that could lead on.
func (t *Tracker) followRename(c source.Coverage, gone *RemovedTables, isNew bool) string {
	from := c.RenamedTo
	if isNew {
		from = c.Table
	}

	to, isRenamed := gone.Renamed[from]
	if !isRenamed || t.Shadows.Has(from) || t.Shadows.Has(to) || !isNew && t.stored.isStoredAsCaptured(from) {
		return c.RenamedTo
	}
	return to
}
