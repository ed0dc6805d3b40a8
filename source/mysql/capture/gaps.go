package capture

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// gapFlushInterval is the minimum time between two writes of queued gaps (records of missed
// changes) to Raft. Thousands of events per second may each cause a gap.
const gapFlushInterval = time.Second

// QueueGap queues a gap (a record of missed changes) for each table, because the current event
// changed rows that were not published. The checkpoint stays before the event until
// Flush has stored the gaps.
func (c *Tracker) QueueGap(ctx context.Context, cause string, tables ...string) {
	if len(tables) == 0 { // a large GTID set is costly to encode
		return
	}

	noticed := c.at.Encode()
	for _, table := range tables {
		g := source.Gap{Table: table, To: noticed, Cause: cause}
		pending := c.pendingGaps[table].Cause
		if pending != cause {
			c.state.logGap(ctx, g)
		}

		if pending != "" && !g.StartsPass() {
			g.Cause = pending // which may have to start a pass in stores
		}
		c.pendingGaps[table] = g
	}
}

// FlushDeadline returns when the queued gaps (missed changes) or an unsaved list of tables are due
// to be stored, or else when an awaited copy is overdue. It returns the zero time if there are
// none.
func (c *Tracker) FlushDeadline() time.Time {
	switch {
	case len(c.pendingGaps) > 0:
		return c.lastFlush.Add(gapFlushInterval)
	case c.stored.unsaved != nil:
		return c.stored.savedAt.Add(gapFlushInterval)
	case len(c.Vacancies) > 0:
		return slices.MinFunc(slices.Collect(maps.Values(c.Vacancies)), time.Time.Compare)
	}
	return time.Time{}
}

// Flush writes the queued gaps (missed changes) to Raft, and reports whether the checkpoint may
// advance: the queue is now empty, and no table waits for its copy. Until the stream ends, it
// writes at most once per gapFlushInterval. If a gap belongs to a new table, the same write adds
// that table to the list of captured tables. It also writes a list whose saving was put off.
func (c *Tracker) Flush(ctx context.Context, streamEnded bool) (bool, error) {
	if err := c.MarkTablesAsDropped(ctx, c.Vacancies.overdue(streamEnded)); err != nil {
		return false, err
	}

	if len(c.pendingGaps) == 0 && c.stored.unsaved == nil {
		return len(c.Vacancies) == 0, nil
	}
	if !streamEnded && time.Now().Before(c.FlushDeadline()) {
		return false, nil
	}

	covered := c.stored.entries()
	var gaps []source.Gap
	for _, table := range slices.Sorted(maps.Keys(c.pendingGaps)) {
		g := c.pendingGaps[table]
		gaps = append(gaps, g)
		if !c.stored.isStoredAsCaptured(table) {
			delete(c.notStoredYet, table)
			covered = append(withoutTables(covered, table), newCapturedTableEntry(table, g.To))
		}
	}

	if err := c.stored.saveNow(ctx, covered, gaps); err != nil {
		return false, err
	}

	clear(c.pendingGaps)
	c.lastFlush = time.Now()
	return len(c.Vacancies) == 0, nil
}

// SkipUnreadableEvent skips an event that cannot be decoded, and records the changes of the
// affected tables as missed. It returns decodeErr instead if skipping is disabled (SkipUnreadable),
// or if the database user may not read one of the tables, which a backfill would have to do.
func (c *Tracker) SkipUnreadableEvent(ctx context.Context, decodeErr error, tables ...string) error {
	published := slices.DeleteFunc(slices.Clone(tables), func(table string) bool { return source.IsCapturedOnlyForStores(c.selector, table) })
	if !c.state.SkipUnreadable && (len(published) > 0 || len(tables) == 0) {
		return decodeErr
	}

	unseen := slices.DeleteFunc(published, func(table string) bool { return c.readable[table] })
	refused, err := c.catalog.FirstUnreadableTable(ctx, unseen)
	switch {
	case err != nil:
		return err
	case refused != "":
		_, fault := kafkasync.FaultOf(decodeErr)
		fault.Fix = "grant the database user SELECT on " + refused + ", so that a backfill can resend the table; or " + fault.Fix
		return &fault
	}

	for _, table := range unseen {
		c.readable[table] = true
	}

	_, fault := kafkasync.FaultOf(decodeErr)
	c.QueueGap(ctx, fault.What, tables...)
	return nil
}

// CapturedTables returns the captured tables that are known to exist.
func (c *Tracker) CapturedTables() []string { return c.TablesInDatabases(nil) }

// TablesInDatabases returns the captured tables of some databases, or of all if none are given.
func (c *Tracker) TablesInDatabases(databases []string) []string {
	tables := slices.Collect(maps.Keys(c.notStoredYet))
	for _, known := range c.stored.entries() {
		if !isDropped(known) {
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
