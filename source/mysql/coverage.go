package mysql

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// newCapturedTableEntry returns the record that a table has been captured since the given position.
// The record's ID depends only on the table's name: the binlog contains the changes of all tables,
// so an ALTER TABLE interrupts capture only if it renames the table.
func newCapturedTableEntry(table string, since source.Position) source.Coverage {
	return source.Coverage{Table: table, ID: "binlog/" + table, Since: since}
}

// The causes of gaps (changes that are missing from Kafka), as shown to operators.
const (
	causeLate      = "capture of the table began later (after a new rule or new privileges), and earlier changes were not published"
	causeUnseen    = "the table is not visible to the database user, so changes may have been missed"
	causeRenamed   = "the table was renamed, and its existing rows were not published under the new name"
	causeDiscarded = "a statement dropped, truncated or exchanged a partition or tablespace of the table, " +
		"and the binlog does not contain the affected rows"
	causeRekeyed         = "the table's primary key moved to another column, so its rows have new ids"
	causeStatementLogged = "the binlog contains a statement instead of row events, and the statement may have changed the table: " +
		"a session has binlog_format=STATEMENT or MIXED"
	causeTemporary    = "the binlog does not show whether a TRUNCATE emptied this table or a temporary table of the same name"
	causeMisread      = "the binlog lacks the table's column names (binlog_row_metadata), so rows were decoded with a newer table definition"
	causeRollback     = "changes of the table were published before the binlog showed that they were rolled back"
	causeMissedXA     = "the changes of a committed XA transaction were missed, because it was prepared before kafkasync began to read the binlog"
	causeUnlogged     = "the server has changes that are not in its binlog, for example from a restored dump with GTIDs"
	causeFailoverLoss = "a failover lost transactions that were already published, and this table has no delay messages to correct them (delay: 0)"
	causeLost         = "the server lost the end of its binlog, and reuses the GTIDs of the lost transactions"
)

// capturedTableTracker maintains the list of captured tables that is stored in Raft. Each entry has
// the binlog position at which capture began: that of the table's CREATE TABLE if the stream read
// that statement, and otherwise the stream's start position.
type capturedTableTracker struct {
	memory   source.PipelineState // the pipeline's state in Raft
	selector source.Selector
	catalog  binlogServer
	log      *slog.Logger
	skipped  *skippedTables
	// checkPublishable returns an unpublishableError if the table, as it is defined now, cannot be
	// published, for example because it has no key.
	checkPublishable func(ctx context.Context, table string) error
	// readPosition returns how far the stream has read the binlog. Unlike a checkpoint, the result
	// contains the GTIDs of XA transactions that are prepared but not committed yet.
	readPosition func() position
	from         source.Position // the stream's start position
	// notStoredYet holds the tables that match the config and exist on the server, but are not yet
	// in the stored list of captured tables. The value is true if any row of the table was
	// published.
	//
	// They are stored once the stream reaches binlogEndAtListing, the end of the binlog when they
	// were listed. Until then, the stream may still read a table's CREATE TABLE, which would prove
	// that none of its changes were missed.
	notStoredYet       map[string]bool
	binlogEndAtListing position
	caughtUp           bool // the stream has reached binlogEndAtListing
	// removed lists the tables dropped or renamed since the last table listing was processed. The
	// next listing may predate their removal, and so still include them.
	removed []removedTables
	// listed holds the captured tables of the previous table listing.
	listed         []string
	skipUnreadable bool                  // see Options
	readable       map[string]bool       // tables that a backfill can read
	pendingGaps    map[string]source.Gap // gaps not yet stored, by table; see queueGap
	lastFlush      time.Time             // when pendingGaps was last stored
	warned         warningLimiter        // see Source
	originalNames  map[string]string     // see Source
	// storedByName indexes the stored list of captured tables by name. Saving the list resets it to
	// nil.
	storedByName map[string]source.Coverage
}

// newCapturedTableTracker returns the tracker of captured tables for a stream. l lists the tables
// that exist on the server. The tracker notes which of them are not stored as captured yet.
func (s *Source) newCapturedTableTracker(memory source.PipelineState, catalog binlogServer, from source.Position, l *tableListing) *capturedTableTracker {
	c := &capturedTableTracker{
		memory: memory, selector: s.selector, catalog: catalog, log: s.log, skipped: &s.skipped, from: from, notStoredYet: map[string]bool{}, binlogEndAtListing: l.end,
		listed: slices.Clone(l.tables), skipUnreadable: s.skipUnreadable, readable: map[string]bool{}, pendingGaps: map[string]source.Gap{}, warned: s.warned, originalNames: s.originalNames,
	}
	for _, table := range l.tables {
		if !c.isStoredAsCaptured(table) {
			c.notStoredYet[table] = false
		}
	}
	return c
}

// storedEntryForTable returns a table's entry in the stored list of captured tables. It is called
// for every table, so it uses a map to avoid quadratic time.
func (c *capturedTableTracker) storedEntryForTable(table string) (source.Coverage, bool) {
	if c.storedByName == nil {
		covered := c.memory.CapturedTables()
		c.storedByName = make(map[string]source.Coverage, len(covered))
		for _, known := range covered {
			c.storedByName[known.Table] = known
		}
	}
	known, ok := c.storedByName[table]
	return known, ok
}

// isStoredAsCaptured reports whether the stored list of captured tables contains a table, and does
// not mark it as dropped.
func (c *capturedTableTracker) isStoredAsCaptured(table string) bool {
	known, ok := c.storedEntryForTable(table)
	return ok && !isDropped(known)
}

func isDropped(capturedTable source.Coverage) bool {
	_, dropped := capturedTable.DroppedAt()
	return dropped
}

// isPendingCapture reports whether a table exists on the server, but is not in the stored
// list of captured tables yet.
func (c *capturedTableTracker) isPendingCapture(table string) bool {
	_, ok := c.notStoredYet[table]
	return ok
}

// withoutTables removes tables from a list of captured tables.
func withoutTables(covered []source.Coverage, tables ...string) []source.Coverage {
	return slices.DeleteFunc(covered, func(known source.Coverage) bool { return slices.Contains(tables, known.Table) })
}

// saveTablesAndGaps replaces the stored list of captured tables, and adds gaps (missed
// changes).
func (c *capturedTableTracker) saveTablesAndGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	c.storedByName = nil
	return c.memory.SaveCapturedTables(ctx, covered, gaps)
}

// startOrResumeCapturingTable is called when the binlog has rows of a publishable table. It stores
// the table as captured if it is new, and resumes publishing it if it was skipped.
func (c *capturedTableTracker) startOrResumeCapturingTable(ctx context.Context, table string, at position) error {
	known, _ := c.storedEntryForTable(table)
	switch {
	case c.isPendingCapture(table):
		c.notStoredYet[table] = true
		return nil
	case c.isStoredAsCaptured(table):
		return c.resumePublishingTable(ctx, table, at)
	case isDropped(known) && isReplayingBinlogBefore(known.Until, at):
		return nil
	}
	return c.captureTableSeenInBinlog(ctx, table)
}

// captureTableSeenInBinlog stores a table as captured because its rows appeared in the binlog, and
// records its earlier changes as missed. If the server did not list the table, the recorded cause
// is that the database user cannot see the table.
func (c *capturedTableTracker) captureTableSeenInBinlog(ctx context.Context, table string) error {
	cause := causeUnseen
	if c.isPendingCapture(table) {
		delete(c.notStoredYet, table)
		cause = causeLate
	}
	return c.storeTablesAsCaptured(ctx, []string{table}, nil, c.from, cause)
}

// syncTablesOnceCaughtUp does nothing until the stream reaches c.binlogEndAtListing, the end of the
// binlog when the server last listed its tables. It then resumes the skipped tables that have
// become publishable, for example by gaining a key, and stores c.notStoredYet as captured. at is
// the end of the last complete transaction.
func (c *capturedTableTracker) syncTablesOnceCaughtUp(ctx context.Context, at position) error {
	if c.caughtUp || !c.readPosition().hasReached(c.binlogEndAtListing) {
		return nil
	}
	c.caughtUp = true
	if err := c.resumeFixedTables(ctx, at, matchEveryTable); err != nil || len(c.notStoredYet) == 0 {
		return err
	}
	tables := slices.Sorted(maps.Keys(c.notStoredYet))
	clear(c.notStoredYet)
	return c.storeNewTablesAsCaptured(ctx, tables, c.from, causeLate)
}

// didSkippedTableReappear reports whether a table that is skipped as unpublishable is in the
// listing l but was not in the previous listing, as when the user has been granted access to the
// table. It also saves l for the next comparison.
func (c *capturedTableTracker) didSkippedTableReappear(l *tableListing) bool {
	before := c.listed
	c.listed = l.tables
	return slices.ContainsFunc(c.memory.CapturedTables(), func(known source.Coverage) bool {
		return known.Until != "" && !isDropped(known) && slices.Contains(l.tables, known.Table) && !slices.Contains(before, known.Table)
	})
}

// captureNewlyVisibleTables finds the new tables in the listing l. They are stored as captured once
// the stream reaches l.end. The listing is needed because the binlog does not show which tables a
// GRANT has made visible since the stream started.
func (c *capturedTableTracker) captureNewlyVisibleTables(ctx context.Context, l *tableListing, at position) error {
	// binlogEndAtListing includes transactions that were in progress (gtid_owned) at an earlier
	// table listing. Those missing from l.end were rolled back and will never reach the binlog, so
	// stop waiting for them.
	c.binlogEndAtListing.set = c.binlogEndAtListing.set.Intersect(l.end.set)
	removed := c.removed
	c.removed = nil
	if len(removed) > maxCached { // the list hit its size limit: wait for the next listing
		return nil
	}
	changed := false
	for _, table := range l.tables {
		if c.isStoredAsCaptured(table) || c.isPendingCapture(table) || slices.ContainsFunc(removed, func(gone removedTables) bool { return gone.has(table) }) {
			continue
		}
		c.notStoredYet[table], changed = false, true
	}
	if !changed {
		return nil
	}
	c.binlogEndAtListing, c.caughtUp = l.end, false
	return c.syncTablesOnceCaughtUp(ctx, at)
}

// storeNewTablesAsCaptured adds tables to the stored list of captured tables. The tables must never
// have been published. Their earlier changes are recorded as missed, so that a backfill publishes
// their existing rows. A table that is empty now needs no backfill: any rows that it had when
// capture began were deleted later, and the stream publishes those deletes.
func (c *capturedTableTracker) storeNewTablesAsCaptured(ctx context.Context, tables []string, since source.Position, cause string) error {
	empty, err := c.catalog.findEmptyTables(ctx, tables)
	if err != nil {
		return err
	}
	return c.storeTablesAsCaptured(ctx, tables, empty, since, cause)
}

// storeTablesAsCaptured records that tables are captured from a position onward. It records their
// earlier changes as missed (a gap), except for emptyTables. A recreated table gets a gap even if
// it is empty, because consumers may still hold rows of the dropped table.
func (c *capturedTableTracker) storeTablesAsCaptured(ctx context.Context, tables, emptyTables []string, since source.Position, cause string) error {
	var gaps []source.Gap
	for _, table := range tables {
		known, _ := c.storedEntryForTable(table)
		returns := isDropped(known)
		if c.isSchemaChangeShadowTable(table) || slices.Contains(emptyTables, table) && !returns {
			continue
		}
		gap := source.Gap{Table: table, To: since, Cause: cause}
		if returns && cause != causeRenamed {
			gap.Cause = source.CauseRecreated
		}
		gaps = append(gaps, gap)
	}
	covered := withoutTables(c.memory.CapturedTables(), tables...)
	for _, table := range tables {
		covered = append(covered, newCapturedTableEntry(table, since))
	}
	return c.saveTablesAndLogGaps(ctx, covered, gaps)
}

// requestBackfillForNewPrimaryKey queues a gap (missed changes) for a table whose row ids changed,
// so that a backfill resends its rows. A table that is skipped as unpublishable already has a gap,
// and a table known to be empty at this position needs none.
func (c *capturedTableTracker) requestBackfillForNewPrimaryKey(ctx context.Context, table string, at position) error {
	if !c.isStoredAsCaptured(table) || c.isTableSkipped(table) {
		return nil
	}
	if c.caughtUp {
		if empty, err := c.catalog.findEmptyTables(ctx, []string{table}); err != nil || len(empty) > 0 {
			return err
		}
	}
	c.queueGap(ctx, at, causeRekeyed, table)
	return nil
}

// gapsForTables returns a gap (a record of missed changes) for each table that is not
// dropped.
func gapsForTables(tables []source.Coverage, at source.Position, cause string) []source.Gap {
	gaps := make([]source.Gap, 0, len(tables))
	for _, known := range tables {
		if !isDropped(known) {
			gaps = append(gaps, source.Gap{Table: known.Table, To: at, Cause: cause})
		}
	}
	return gaps
}

// saveTablesAndLogGaps stores the list of captured tables with additional gaps (missed changes),
// and logs the gaps.
func (c *capturedTableTracker) saveTablesAndLogGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if len(covered) == 0 {
		return nil
	}
	if err := c.saveTablesAndGaps(ctx, covered, gaps); err != nil {
		return err
	}
	for _, g := range gaps {
		c.logGap(ctx, g)
	}
	return nil
}

// initialCapturedTables returns the list of captured tables that PrepareFirstStart stores. An
// interrupted first start may already have stored a list, storedTables. In that case, a table that
// storedTables lacks or marks as dropped is not added: the stream captures that table later, and
// records its missed changes.
func initialCapturedTables(storedTables []source.Coverage, tables []string) []source.Coverage {
	covered := slices.DeleteFunc(slices.Clone(storedTables), func(c source.Coverage) bool { return !isDropped(c) })
	for _, table := range tables {
		known := slices.IndexFunc(storedTables, func(c source.Coverage) bool { return c.Table == table })
		switch {
		case known >= 0 && isDropped(storedTables[known]):
		case known >= 0 && storedTables[known].Until != "": // stays skipped until its gap is closed
			covered = append(covered, storedTables[known])
		case known >= 0 || len(storedTables) == 0:
			covered = append(covered, newCapturedTableEntry(table, ""))
		}
	}
	return covered
}
