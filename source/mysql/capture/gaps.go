package capture

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// gapFlushInterval is the minimum time between two writes of queued gaps (records of missed
// changes) to Raft. Thousands of events per second may each cause a gap.
const gapFlushInterval = time.Second

// QueueGap queues a gap (a record of missed changes) for each table, because the current event
// changed rows that were not published. The checkpoint stays before the event until
// Flush has stored the gaps.
func (t *Tracker) QueueGap(ctx context.Context, cause string, tables ...string) {
	t.QueueGapOfKind(ctx, source.GapMissed, cause, tables...)
}

// QueueGapOfKind is like QueueGap, for changes that have a kind of their own.
func (t *Tracker) QueueGapOfKind(ctx context.Context, kind source.GapKind, cause string, tables ...string) {
	if len(tables) == 0 { // a large GTID set is costly to encode
		return
	}

	noticed := t.at.Encode()
	for _, table := range tables {
		g := source.Gap{Table: table, To: noticed, Kind: kind, Cause: cause}
		pending, isPending := t.pendingGaps[table]
		if pending.Cause != cause {
			t.state.logGap(ctx, g)
		}

		// The pending gap may have to start a pass in stores, or need a stricter repair.
		if isPending && !g.StartsPass() && !g.Outranks(pending) {
			g.Kind = pending.Kind
			g.Cause = pending.Cause
		}
		t.pendingGaps[table] = g
	}
}

// FlushDeadline returns when the queued gaps (missed changes) or an unsaved list of tables are due
// to be stored, or else when an awaited copy is overdue. It returns the zero time if there are
// none.
func (t *Tracker) FlushDeadline() time.Time {
	switch {
	case len(t.pendingGaps) > 0:
		return t.lastFlush.Add(gapFlushInterval)
	case t.stored.unsaved != nil:
		return t.stored.savedAt.Add(gapFlushInterval)
	case len(t.Vacancies) > 0:
		return slices.MinFunc(slices.Collect(maps.Values(t.Vacancies)), time.Time.Compare)
	}
	return time.Time{}
}

// Flush writes the queued gaps (missed changes) to Raft, and reports whether the checkpoint may
// advance: the queue is now empty, and no table waits for its copy. Until the stream ends, it
// writes at most once per gapFlushInterval. If a gap belongs to a new table, the same write adds
// that table to the list of captured tables. It also writes a list whose saving was put off.
func (t *Tracker) Flush(ctx context.Context, streamEnded bool) (bool, error) {
	if err := t.MarkTablesAsDropped(ctx, t.Vacancies.overdue(streamEnded)); err != nil {
		return false, err
	}

	if len(t.pendingGaps) == 0 && t.stored.unsaved == nil {
		return len(t.Vacancies) == 0, nil
	}
	if !streamEnded && time.Now().Before(t.FlushDeadline()) {
		return false, nil
	}

	covered := t.stored.entries()
	var gaps []source.Gap
	for _, table := range slices.Sorted(maps.Keys(t.pendingGaps)) {
		g := t.pendingGaps[table]
		gaps = append(gaps, g)
		if !t.stored.isStoredAsCaptured(table) {
			delete(t.notStoredYet, table)
			covered = append(withoutTables(covered, table), newCapturedTableEntry(table, g.To))
		}
	}

	if err := t.stored.saveNow(ctx, covered, gaps); err != nil {
		return false, err
	}

	clear(t.pendingGaps)
	t.lastFlush = time.Now()
	return len(t.Vacancies) == 0, nil
}

// SkipUnreadableEvent skips an event that cannot be decoded, and records the changes of the
// affected tables as missed. It returns decodeErr instead if skipping is disabled (SkipUnreadable),
// or if the database user may not read one of the tables, which a backfill would have to do.
func (t *Tracker) SkipUnreadableEvent(ctx context.Context, decodeErr error, tables ...string) error {
	published := slicesx.WithoutFunc(tables, func(table string) bool { return t.selector.IsCapturedOnlyForStores(table) })
	if !t.state.SkipUnreadable && (len(published) > 0 || len(tables) == 0) {
		return decodeErr
	}

	unseen := slices.DeleteFunc(published, func(table string) bool { return t.readable[table] })
	refused, err := t.catalog.FirstUnreadableTable(ctx, unseen)
	switch {
	case err != nil:
		return err
	case refused != "":
		_, fault := kafkasync.FaultOf(decodeErr)
		fault.WithFix(step.Prose("grant the database user SELECT on "+quote.Name(refused)+", so that a backfill can resend the table; or ") + fault.FixSteps())
		return &fault
	}

	for _, table := range unseen {
		t.readable[table] = true
	}

	_, fault := kafkasync.FaultOf(decodeErr)
	t.QueueGap(ctx, fault.What, tables...)
	return nil
}

// CapturedTables returns the captured tables that are known to exist.
func (t *Tracker) CapturedTables() []string { return t.TablesInDatabases(nil) }

// TablesInDatabases returns the captured tables of some databases, or of all if none are given.
func (t *Tracker) TablesInDatabases(databases []string) []string {
	tables := slices.Collect(maps.Keys(t.notStoredYet))
	for _, known := range t.stored.entries() {
		if !known.IsDropped() {
			tables = append(tables, known.Table)
		}
	}

	if len(databases) == 0 {
		return tables
	}
	return slices.DeleteFunc(tables, func(table string) bool {
		database, _ := source.SplitName(table)
		return !slices.Contains(databases, database)
	})
}
