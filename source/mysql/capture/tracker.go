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
	CausePartitionCleared = source.CauseMigration + "the rows of a dropped or truncated partition are gone"
	CauseRepaired         = source.CauseMigration + "rows may be gone, because REPAIR TABLE drops those that it cannot recover"
	CauseStatementLogged  = "the binlog contains a statement instead of row events, and the statement may have changed the table: " +
		"a session has binlog_format=STATEMENT or MIXED"
	CauseTemporary = "the binlog does not show whether a TRUNCATE emptied this table or a temporary table of the same name"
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
func (t *Tracker) isWaitingToBeCaptured(table string) bool {
	_, ok := t.notStoredYet[table]
	return ok
}

// Exists reports whether a captured table is known to exist.
func (t *Tracker) Exists(table string) bool {
	return t.stored.isStoredAsCaptured(table) || t.isWaitingToBeCaptured(table)
}

// IsStored reports whether a table is in the stored list, and is not marked as dropped.
func (t *Tracker) IsStored(table string) bool { return t.stored.isStoredAsCaptured(table) }

// DependsOnTopicOf reports whether a statement about some tables may change who owns another
// table's topic. frees is true if the statement removes a captured table.
func (t *Tracker) DependsOnTopicOf(table string, named []string, frees bool) bool {
	return slices.Contains(named, t.state.originalNames[table]) || frees && t.stored.isTableSkipped(table)
}

// StartOrResumeCapturingTable is called when the binlog has rows of a publishable table. It stores
// the table as captured if it is new, and resumes publishing it if it was skipped.
func (t *Tracker) StartOrResumeCapturingTable(ctx context.Context, table string) error {
	known, _ := t.stored.storedEntryForTable(table)
	switch {
	case t.isWaitingToBeCaptured(table):
		t.notStoredYet[table] = true
		return nil
	case t.stored.isStoredAsCaptured(table):
		return t.resumePublishingTable(ctx, table, *t.at)
	case known.IsDropped() && isRereadingEventsBefore(known.Until, *t.at):
		return nil
	}

	return t.captureTableSeenInBinlog(ctx, table)
}

// captureTableSeenInBinlog adds a table whose rows appeared in the binlog to the stored list of
// captured tables. The table's earlier changes are recorded as missed. If the server's list of
// tables lacked this table, the recorded cause is that the database user cannot see it.
func (t *Tracker) captureTableSeenInBinlog(ctx context.Context, table string) error {
	cause := causeUnseen
	if t.isWaitingToBeCaptured(table) {
		delete(t.notStoredYet, table)
		cause = causeLate
	}

	return t.storeTablesAsCaptured(ctx, []string{table}, nil, t.from, cause)
}

// UpdateTablesIfCaughtUp updates the stored list of captured tables once the stream has reached
// t.binlogEndAtListing, and does nothing before that. It adds the tables in t.notStoredYet. It also
// resumes publishing a skipped table that has been fixed, for example by adding a key. The
// parameter `at` is the end of the last complete transaction.
func (t *Tracker) UpdateTablesIfCaughtUp(ctx context.Context, at binlog.Position) error {
	if t.CaughtUp || !t.ReadPosition().HasReached(t.binlogEndAtListing) {
		return nil
	}
	t.CaughtUp = true

	// A stream may have met a name in a statement, when the catalog could not tell what it was.
	views, err := findViews(ctx, t.catalog, slicesx.Filter(t.CapturedTables(), t.selector.Captures), t.listed)
	if err != nil {
		return err
	}
	if err := t.MarkTablesAsDropped(ctx, RemovedTables{Tables: views}); err != nil {
		return err
	}

	if err := t.ResumeFixedTables(ctx, at, MatchEveryTable); err != nil || len(t.notStoredYet) == 0 {
		return err
	}

	tables := slices.Sorted(maps.Keys(t.notStoredYet))
	clear(t.notStoredYet)
	return t.storeNewTablesAsCaptured(ctx, tables, t.from, causeLate)
}

// IsSkippedTableNewlyVisible reports whether a skipped (unpublishable) table is new in the listing
// l, compared with the previous listing. That happens, for example, when the database user is
// granted access to the table.
func (t *Tracker) IsSkippedTableNewlyVisible(l *Listing) bool {
	if slices.Equal(l.Tables, t.listed) {
		return false
	}

	before := slicesx.Set(t.listed)
	return slices.ContainsFunc(l.Tables, func(table string) bool { return !before[table] && t.stored.isTableSkipped(table) })
}

// CaptureNewlyVisibleTables looks for new tables in l, a fresh list of the server's tables. Polling
// is needed because the binlog does not show which tables a GRANT has made visible. A new table is
// added to the stored list of captured tables once the stream reaches l.end.
func (t *Tracker) CaptureNewlyVisibleTables(ctx context.Context, l *Listing) error {
	t.listed = l.Tables

	// Stop waiting for transactions that were rolled back, because they never reach the binlog.
	// binlogEndAtListing includes the transactions that were in progress (gtid_owned) when the
	// tables were listed earlier. If l.end lacks such a transaction, it was rolled back.
	t.binlogEndAtListing.Set = t.binlogEndAtListing.Set.Intersect(l.End.Set)

	removed := t.removed
	t.removed = nil
	if len(removed) > MaxCached { // the list hit its size limit: wait for the next listing
		return nil
	}

	changed := false
	for _, table := range l.Tables {
		if t.Exists(table) || slices.ContainsFunc(removed, func(gone RemovedTables) bool { return gone.Has(table) }) {
			continue
		}
		t.notStoredYet[table] = false
		changed = true
	}
	if !changed {
		return nil
	}

	t.binlogEndAtListing = l.End
	t.CaughtUp = false
	return t.UpdateTablesIfCaughtUp(ctx, *t.at)
}

// storeNewTablesAsCaptured adds tables to the stored list of captured tables. The tables must never
// have been published. Their earlier changes are recorded as missed, so that a backfill publishes
// their existing rows. A table that is empty now needs no backfill: any rows that it had when
// capture began were deleted later, and the stream publishes those deletes.
func (t *Tracker) storeNewTablesAsCaptured(ctx context.Context, tables []string, since source.Position, cause string) error {
	empty, err := t.catalog.FindEmptyTables(ctx, tables)
	if err != nil {
		return err
	}
	return t.storeTablesAsCaptured(ctx, tables, empty, since, cause)
}

// storeTablesAsCaptured records that tables are captured from the given position onward. Each table
// gets a gap, which marks its earlier changes as missed. A table in emptyTables gets no gap, unless
// it was recreated: consumers may still hold rows of the dropped table.
func (t *Tracker) storeTablesAsCaptured(ctx context.Context, tables, emptyTables []string, since source.Position, cause string) error {
	empty := slicesx.Set(emptyTables)

	var gaps []source.Gap
	for _, table := range tables {
		known, _ := t.stored.storedEntryForTable(table)
		returns := known.IsDropped() && !known.IsDroppedShadow()
		if t.Shadows.Has(table) || empty[table] && !returns {
			continue
		}

		gap := source.Gap{Table: table, To: since, Cause: cause}
		if returns && cause != causeRenamed {
			gap.Kind = source.GapRecreated
			gap.Cause = source.CauseRecreated
		}
		gaps = append(gaps, gap)
	}

	covered := withoutTables(t.stored.entries(), tables...)
	for _, table := range tables {
		covered = append(covered, newCapturedTableEntry(table, since))
	}

	return t.stored.saveTablesAndLogGaps(ctx, covered, gaps)
}

// RequestBackfill queues the gap that a migration has caused. It does nothing for a shadow table,
// and for a skipped table, which already has a gap. Unless evenIfEmpty is true, it only reports a
// table that has no rows now.
func (t *Tracker) RequestBackfill(ctx context.Context, g source.Gap, evenIfEmpty bool) (isEmpty bool, _ error) {
	if !t.stored.isStoredAsCaptured(g.Table) || t.stored.isTableSkipped(g.Table) || t.Shadows.Has(g.Table) {
		return false, nil
	}

	if t.CaughtUp && !evenIfEmpty {
		if empty, err := t.catalog.FindEmptyTables(ctx, []string{g.Table}); err != nil || len(empty) > 0 {
			return len(empty) > 0, err
		}
	}

	t.QueueGapOfKind(ctx, g.Kind, g.Cause, g.Table)
	return false, nil
}

// MaxCached bounds each cache, because a server may have any number of tables.
const MaxCached = 4096
