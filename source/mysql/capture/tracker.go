// Package capture keeps the list of captured tables in Raft, and records a gap whenever changes of
// a table may have been missed.
//
// The binlog has the changes of all tables, so nothing is set up on the server. The Tracker follows
// the stream as it creates, renames and drops tables, and skips those that cannot be published.
package capture

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// The causes of gaps (changes that are missing from Kafka), as shown to operators.
const (
	causeLate      = "capture of the table began later (after a new rule or new privileges), and earlier changes were not published"
	causeUnseen    = "the table is not visible to the database user, so changes may have been missed"
	causeRenamed   = "the table was renamed, and its existing rows were not published under the new name"
	causeReplaced  = "another table took the table's name, and the binlog does not prove that it has the same rows"
	CauseDiscarded = source.CauseMigration + "rows may have come or gone without being logged: " +
		"ALTER TABLE has changed a partition, the tablespace or the engine, or has IGNORE or an unknown clause"
	CauseRepaired        = source.CauseMigration + "rows may be gone, because REPAIR TABLE drops those that it cannot recover"
	CauseStatementLogged = "the binlog contains a statement instead of row events, and the statement may have changed the table: " +
		"a session has binlog_format=STATEMENT or MIXED"
	CauseTemporary = "the binlog does not show whether a TRUNCATE emptied this table or a temporary table of the same name"
	CauseMisread   = "the binlog lacks the table's column names (binlog_row_metadata), so rows were decoded with a newer table definition"
	CauseRollback  = "changes of the table were published before the binlog showed that they were rolled back"
	CauseMissedXA  = "the changes of a committed XA transaction were missed, because it was prepared before kafkasync began to read the binlog"
	CauseUnlogged  = "the server has changes that are not in its binlog, for example from a restored dump with GTIDs"
	causeLost      = "the server lost the end of its binlog, and reuses the GTIDs of the lost transactions"
)

// rowProber asks the server about the rows of tables.
type rowProber interface {
	IsView(ctx context.Context, name string) (bool, error)
	FindEmptyTables(ctx context.Context, tables []string) ([]string, error)
	FirstUnreadableTable(ctx context.Context, tables []string) (string, error)
}

// Tracker maintains the list of captured tables that is stored in Raft. Each entry has
// the binlog position at which capture began. If the stream read the table's CREATE TABLE, capture
// began at that statement. Otherwise it began at the stream's start position.
type Tracker struct {
	at       *binlog.Position // the stream's: the end of the last complete transaction
	selector source.Selector
	log      *slog.Logger
	state    *State
	stored   *storedList
	catalog  rowProber

	// CheckPublishable returns an UnpublishableError if the table, as it is defined now, cannot be
	// published, for example because it has no key.
	CheckPublishable func(ctx context.Context, table string) error
	// ReadPosition returns how far the stream has read the binlog. Unlike a checkpoint, the result
	// contains the GTIDs of XA transactions that are prepared but not committed yet.
	ReadPosition func() binlog.Position

	from source.Position // the stream's start position
	// notStoredYet holds the tables that match the config and exist on the server, but are not yet
	// in the stored list of captured tables. The value is true if any row of the table was
	// published.
	//
	// These tables are stored only when the stream reaches binlogEndAtListing, which is where the
	// binlog ended when the server listed them. Before that position, the stream may still read a
	// table's CREATE TABLE, which would prove that none of the table's changes were missed.
	notStoredYet       map[string]bool
	binlogEndAtListing binlog.Position
	CaughtUp           bool // the stream has reached binlogEndAtListing

	// removed holds the tables that were dropped or renamed since the last Listing was
	// processed. The next listing may still include them, if it was fetched before their removal.
	removed []RemovedTables
	// listed holds the captured tables of the previous table listing.
	listed []string

	Shadows   *Shadows
	Vacancies Vacancies

	readable    map[string]bool       // tables that a backfill can read
	pendingGaps map[string]source.Gap // gaps not yet stored, by table; see QueueGap
	lastFlush   time.Time             // when pendingGaps was last stored
}

// NewTracker returns the tracker of captured tables for a stream, which keeps its position in at.
// l lists the tables that exist on the server. The tracker notes which of them are not stored as
// captured yet.
func (s *State) NewTracker(memory source.PipelineState, client rowProber, at *binlog.Position, l *Listing) *Tracker {
	stored := &storedList{memory: memory, state: s}
	c := &Tracker{
		selector:           s.Selector,
		log:                s.log,
		state:              s,
		stored:             stored,
		catalog:            client,
		at:                 at,
		from:               at.Encode(),
		notStoredYet:       map[string]bool{},
		binlogEndAtListing: l.End,
		listed:             slices.Clone(l.Tables),
		Shadows:            newShadows(stored),
		Vacancies:          Vacancies{},
		readable:           map[string]bool{},
		pendingGaps:        map[string]source.Gap{},
	}

	for _, table := range l.Tables {
		if !c.stored.isStoredAsCaptured(table) {
			c.notStoredYet[table] = false
		}
	}

	return c
}

// isWaitingToBeCaptured reports whether a table exists on the server, but is not in the stored
// list of captured tables yet.
func (c *Tracker) isWaitingToBeCaptured(table string) bool {
	_, ok := c.notStoredYet[table]
	return ok
}

// Exists reports whether a captured table is known to exist.
func (c *Tracker) Exists(table string) bool {
	return c.stored.isStoredAsCaptured(table) || c.isWaitingToBeCaptured(table)
}

// IsStored reports whether a table is in the stored list, and is not marked as dropped.
func (c *Tracker) IsStored(table string) bool { return c.stored.isStoredAsCaptured(table) }

// DependsOnTopicOf reports whether a statement about some tables may change who owns another
// table's topic. frees is true if the statement removes a captured table.
func (c *Tracker) DependsOnTopicOf(table string, named []string, frees bool) bool {
	return slices.Contains(named, c.state.originalNames[table]) || frees && c.stored.isTableSkipped(table)
}

// StartOrResumeCapturingTable is called when the binlog has rows of a publishable table. It stores
// the table as captured if it is new, and resumes publishing it if it was skipped.
func (c *Tracker) StartOrResumeCapturingTable(ctx context.Context, table string) error {
	known, _ := c.stored.storedEntryForTable(table)
	switch {
	case c.isWaitingToBeCaptured(table):
		c.notStoredYet[table] = true
		return nil
	case c.stored.isStoredAsCaptured(table):
		return c.resumePublishingTable(ctx, table, *c.at)
	case isDropped(known) && isRereadingEventsBefore(known.Until, *c.at):
		return nil
	}

	return c.captureTableSeenInBinlog(ctx, table)
}

// captureTableSeenInBinlog adds a table whose rows appeared in the binlog to the stored list of
// captured tables. The table's earlier changes are recorded as missed. If the server's list of
// tables lacked this table, the recorded cause is that the database user cannot see it.
func (c *Tracker) captureTableSeenInBinlog(ctx context.Context, table string) error {
	cause := causeUnseen
	if c.isWaitingToBeCaptured(table) {
		delete(c.notStoredYet, table)
		cause = causeLate
	}

	return c.storeTablesAsCaptured(ctx, []string{table}, nil, c.from, cause)
}

// UpdateTablesIfCaughtUp updates the stored list of captured tables once the stream has reached
// c.binlogEndAtListing, and does nothing before that. It adds the tables in c.notStoredYet. It also
// resumes publishing a skipped table that has been fixed, for example by adding a key. The
// parameter `at` is the end of the last complete transaction.
func (c *Tracker) UpdateTablesIfCaughtUp(ctx context.Context, at binlog.Position) error {
	if c.CaughtUp || !c.ReadPosition().HasReached(c.binlogEndAtListing) {
		return nil
	}
	c.CaughtUp = true

	// A stream may have met a name in a statement, when the catalog could not tell what it was.
	views, err := findViews(ctx, c.catalog, slicesx.Filter(c.CapturedTables(), c.selector.Captures), c.listed)
	if err != nil {
		return err
	}
	if err := c.MarkTablesAsDropped(ctx, RemovedTables{Tables: views}); err != nil {
		return err
	}

	if err := c.ResumeFixedTables(ctx, at, MatchEveryTable); err != nil || len(c.notStoredYet) == 0 {
		return err
	}

	tables := slices.Sorted(maps.Keys(c.notStoredYet))
	clear(c.notStoredYet)
	return c.storeNewTablesAsCaptured(ctx, tables, c.from, causeLate)
}

// IsSkippedTableNewlyVisible reports whether a skipped (unpublishable) table is new in the listing
// l, compared with the previous listing. That happens, for example, when the database user is
// granted access to the table.
func (c *Tracker) IsSkippedTableNewlyVisible(l *Listing) bool {
	if slices.Equal(l.Tables, c.listed) {
		return false
	}

	before := slicesx.Set(c.listed)
	return slices.ContainsFunc(l.Tables, func(table string) bool { return !before[table] && c.stored.isTableSkipped(table) })
}

// CaptureNewlyVisibleTables looks for new tables in l, a fresh list of the server's tables. Polling
// is needed because the binlog does not show which tables a GRANT has made visible. A new table is
// added to the stored list of captured tables once the stream reaches l.end.
func (c *Tracker) CaptureNewlyVisibleTables(ctx context.Context, l *Listing) error {
	c.listed = l.Tables

	// Stop waiting for transactions that were rolled back, because they never reach the binlog.
	// binlogEndAtListing includes the transactions that were in progress (gtid_owned) when the
	// tables were listed earlier. If l.end lacks such a transaction, it was rolled back.
	c.binlogEndAtListing.Set = c.binlogEndAtListing.Set.Intersect(l.End.Set)

	removed := c.removed
	c.removed = nil
	if len(removed) > MaxCached { // the list hit its size limit: wait for the next listing
		return nil
	}

	changed := false
	for _, table := range l.Tables {
		if c.Exists(table) || slices.ContainsFunc(removed, func(gone RemovedTables) bool { return gone.Has(table) }) {
			continue
		}
		c.notStoredYet[table] = false
		changed = true
	}
	if !changed {
		return nil
	}

	c.binlogEndAtListing = l.End
	c.CaughtUp = false
	return c.UpdateTablesIfCaughtUp(ctx, *c.at)
}

// storeNewTablesAsCaptured adds tables to the stored list of captured tables. The tables must never
// have been published. Their earlier changes are recorded as missed, so that a backfill publishes
// their existing rows. A table that is empty now needs no backfill: any rows that it had when
// capture began were deleted later, and the stream publishes those deletes.
func (c *Tracker) storeNewTablesAsCaptured(ctx context.Context, tables []string, since source.Position, cause string) error {
	empty, err := c.catalog.FindEmptyTables(ctx, tables)
	if err != nil {
		return err
	}
	return c.storeTablesAsCaptured(ctx, tables, empty, since, cause)
}

// storeTablesAsCaptured records that tables are captured from the given position onward. Each table
// gets a gap, which marks its earlier changes as missed. A table in emptyTables gets no gap, unless
// it was recreated: consumers may still hold rows of the dropped table.
func (c *Tracker) storeTablesAsCaptured(ctx context.Context, tables, emptyTables []string, since source.Position, cause string) error {
	empty := slicesx.Set(emptyTables)

	var gaps []source.Gap
	for _, table := range tables {
		known, _ := c.stored.storedEntryForTable(table)
		returns := isDropped(known) && !known.IsDroppedShadow()
		if c.Shadows.Has(table) || empty[table] && !returns {
			continue
		}

		gap := source.Gap{Table: table, To: since, Cause: cause}
		if returns && cause != causeRenamed {
			gap.Cause = source.CauseRecreated
		}
		gaps = append(gaps, gap)
	}

	covered := withoutTables(c.stored.entries(), tables...)
	for _, table := range tables {
		covered = append(covered, newCapturedTableEntry(table, since))
	}

	return c.stored.saveTablesAndLogGaps(ctx, covered, gaps)
}

// RequestBackfill queues the gap that a migration has caused. It does nothing for a shadow table,
// for a skipped table, which already has a gap, and for a table whose consumers hold no rows.
func (c *Tracker) RequestBackfill(ctx context.Context, table string, v definition.Verdict) error {
	if !c.stored.isStoredAsCaptured(table) || c.stored.isTableSkipped(table) || c.Shadows.Has(table) {
		return nil
	}

	if c.CaughtUp && !v.RemovesRows {
		if empty, err := c.catalog.FindEmptyTables(ctx, []string{table}); err != nil || len(empty) > 0 {
			return err
		}
	}

	c.QueueGap(ctx, v.Gap, table)
	return nil
}

// MaxCached bounds each cache, because a server may have any number of tables.
const MaxCached = 4096
