package capture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/backfill"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// SkippedTables implements pgoutput.SkipPolicy. The decoder skips the rows of a table that is in
// the publication, through FOR ALL TABLES or its schema, but cannot be captured. An example is a
// table that a dump restore loads before adding its key. Its rows must not block other tables, and
// are missing from Kafka until its capture starts.
//
// The decoder keeps running while the Tracker starts to capture such a table. The tracker
// takes three steps:
//
//  1. It invalidates the decoder's cached decisions to skip tables.
//  2. It reads the position of the end of the WAL.
//  3. It saves the table as captured, and records all changes up to that position as missed.
//
// Step 3 accounts for the rows that the decoder skipped before step 1. Rows skipped between steps 1
// and 3 may lie beyond that WAL position, so they are recorded as missed separately.
type SkippedTables struct {
	pipeline

	client *catalogClient // see NewDecoder
	memory *lockedPipelineState
	system string // the identifier of the stream's server
	// decisionVersion is incremented to invalidate the decoder's cached decisions about which
	// tables to skip, for example when a skipped table is about to be captured.
	decisionVersion atomic.Uint64
	// inventory is a recent one. It serves all tables of a new tenant written before the next poll.
	inventory atomic.Pointer[tableInventory]

	mu sync.Mutex
	// capturable holds the OIDs of the tables in the publication that meet the requirements for
	// capture, such as having a key. Each call to addToPublication updates it.
	capturable map[uint32]bool
	skipped    map[uint32]bool // OIDs of the tables with skipped rows

	// Only the stream's goroutine uses the fields below. capturedNames caches the names of the
	// captured tables by OID. The cache is valid while capturedNamesVersion equals decisionVersion.
	capturedNames        map[uint32]string
	capturedNamesVersion uint64
	// skippedAtVersion caches which tables are not captured, so that their decoding errors can be
	// ignored. It maps a table's OID to decisionVersion+1, and the entry expires when
	// decisionVersion changes. Adding 1 keeps a missing entry (0) from looking valid.
	skippedAtVersion map[uint32]uint64
	lost             undecodableRows
}

// capturedTableName returns a table's name in the list of captured tables, or "" if it is not in
// the list. The names are cached, because reading the whole list for each table would take
// quadratic time. The cache is invalidated when a table stops being captured.
func (t *SkippedTables) capturedTableName(oid uint32) string {
	now := t.decisionVersion.Load()
	if t.capturedNamesVersion == now && t.capturedNames[oid] != "" {
		return t.capturedNames[oid]
	}
	t.capturedNames = t.capturedNamesByOID()
	t.capturedNamesVersion = now
	return t.capturedNames[oid]
}

// capturedNamesByOID returns the names in the pipeline's list of captured tables, except for tables
// whose capture is interrupted. Changes of the returned tables must be published.
func (t *SkippedTables) capturedNamesByOID() map[uint32]string {
	all := map[uint32]string{}
	for _, c := range t.memory.CapturedTables() {
		if c.Until == "" {
			all[parseOIDFromCapturedTableID(c.ID)] = c.Table
		}
	}
	return all
}

// OnUndecodableRow implements pgoutput.SkipPolicy. A row of a captured table is skipped only if a
// backfill can resend the table.
func (t *SkippedTables) OnUndecodableRow(ctx context.Context, oid uint32, name string, why error) error {
	now := t.decisionVersion.Load() + 1 // never 0
	if t.skippedAtVersion[oid] == now {
		return nil
	}

	if covered := t.capturedTableName(oid); covered != "" {
		return t.skipUndecodableRow(ctx, oid, covered, why)
	}
	if !t.markSkipped(ctx, oid, name, why) { // the table's capture has just started
		return t.skipUndecodableRow(ctx, oid, t.capturedNamesByOID()[oid], why)
	}

	t.skippedAtVersion[oid] = now
	return nil
}

// ShouldSkipRowsOfTable implements pgoutput.SkipPolicy. It reports whether the decoder should skip
// the rows of a table.
func (t *SkippedTables) ShouldSkipRowsOfTable(ctx context.Context, oid uint32, name string) (skips bool, err error) {
	registered := t.capturedTableName(oid)
	if err := t.reportNameInWAL(ctx, oid, name, registered); err != nil {
		return false, err
	}
	if !t.selector.Captures(name) { // a skip rule has followed the table
		return true, nil
	}

	if registered == name || registered == "" && t.canBeCaptured(oid) {
		return false, nil
	}

	err = t.client.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		skips, err = t.shouldSkipNewOrRenamedTable(ctx, conn, oid, name, registered)
		return err
	})
	return skips, err
}

// shouldSkipNewOrRenamedTable queries the catalog to decide whether the decoder should skip the
// rows of a table that is new or was just renamed. registered is the table's old name in the list
// of captured tables, or "" if the table is not in the list.
func (t *SkippedTables) shouldSkipNewOrRenamedTable(ctx context.Context, conn *pgx.Conn, oid uint32, name, registered string) (bool, error) {
	found, err := catalog.ListByOID(ctx, conn, []uint32{oid})
	if err != nil || len(found) == 0 || found[0].Name != name {
		return false, err
	}

	version, err := queryCatalogVersion(ctx, conn)
	if err != nil {
		return false, err
	}
	inv, err := readInventoryUnlessCurrent(ctx, conn, t.publisher.Name, version, t.inventory.Load())
	if err != nil {
		return false, err
	}
	t.inventory.Store(&inv)

	if registered != "" {
		return false, t.requireNoTopicConflict(name, inv.hasTable)
	}

	// Other configured tables may be captured first, and take the same topic.
	rivals := tablesWithAssignedTopics(t.memory.CapturedTables(), inv.hasTable)
	for _, e := range inv.entries {
		if e.Name != name && t.selector.Captures(e.Name) {
			rivals = append(rivals, e.Name)
		}
	}

	inv.publication.AllowPublishedGeneratedColumns(found)
	why := t.publisher.uncapturableTables(inv.publication, rivals, found)[name]
	return why != nil && t.markSkipped(ctx, oid, name, why), nil
}

// requireNoTopicConflict returns an error if a table was renamed since the last catalog poll and
// its new topic belongs to another captured table. The pipeline then restarts, polls the catalog,
// and skips the renamed table's rows.
func (t *SkippedTables) requireNoTopicConflict(name string, exists func(table string) bool) error {
	others := slices.DeleteFunc(tablesWithAssignedTopics(t.memory.CapturedTables(), exists), func(other string) bool { return !exists(other) })
	if why := t.selector.TablesWithUnusableTopic(append(others, name))[name]; why != nil {
		// Use %s and not %w: a wrapped Fault would keep the pipeline from restarting.
		return fmt.Errorf("a table was renamed to %s and cannot be published under that name; "+
			"the pipeline restarts and skips the table: %s", name, why.Error())
	}
	return nil
}

// canBeCaptured reports whether the last catalog poll found that the table can be captured.
func (t *SkippedTables) canBeCaptured(oid uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.capturable[oid]
}

func (t *SkippedTables) setCapturableTables(fit map[uint32]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.capturable = fit
}

// markSkipped flags a table as having skipped rows. It returns false if the table's capture has
// started meanwhile; the rows must then not be skipped.
//
// The Tracker may be adding the table to the list of captured tables concurrently, so
// markSkipped sets the flag before it reads that list. Then either markSkipped finds the table in
// the list, or the Tracker sees the flag and records the rows as missed.
func (t *SkippedTables) markSkipped(ctx context.Context, oid uint32, name string, why error) bool {
	t.mu.Lock()
	first := !t.skipped[oid]
	t.skipped[oid] = true
	t.mu.Unlock()

	covered := t.capturedNamesByOID()[oid] != ""
	if covered && first {
		t.testAndClearSkippedFlag(oid)
	}
	if covered {
		return false
	}

	if first {
		t.log.WarnContext(ctx, "changes of a table are not published, because the table cannot be captured yet", "table", name, "err", why)
	}
	return true
}

// DecisionVersion returns a counter that changes whenever the decoder must decide again which
// tables to skip. It implements pgoutput.SkipPolicy.
func (t *SkippedTables) DecisionVersion() uint64 { return t.decisionVersion.Load() }

// invalidateSkipDecisions makes the decoder decide again about the tables that it skips.
func (t *SkippedTables) invalidateSkipDecisions() { t.decisionVersion.Add(1) }

// testAndClearSkippedFlag reports whether rows of a table were skipped, and clears the record.
func (t *SkippedTables) testAndClearSkippedFlag(oid uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	missed := t.skipped[oid]
	delete(t.skipped, oid)
	return missed
}

// minGapInterval is the minimum time between two writes of gaps (records of missed changes) for
// undecodable rows. Each write is a Raft command that lists all captured tables.
const minGapInterval = time.Second

// undecodableRows tracks rows of captured tables that were skipped because they cannot be decoded.
// The stream's position does not pass such a row until the loss is saved in Raft, so that a
// backfill is certain to resend the table.
type undecodableRows struct {
	tables   map[string]string // table name to decoding error, for losses not yet saved
	readable map[uint32]bool   // tables that a backfill can read
	savedAt  time.Time
}

// skipUndecodableRow skips a row of a captured table. The argument why is the decoding error. If no
// backfill could resend the row, the function returns an error instead, normally why, and the
// pipeline stops.
func (t *SkippedTables) skipUndecodableRow(ctx context.Context, oid uint32, name string, why error) error {
	published := !t.selector.IsCapturedOnlyForStores(name)
	if published && !t.skipUndecodableRows {
		return why
	}

	if published && !t.lost.readable[oid] {
		err := t.probeTableRead(ctx, name)
		switch {
		case err == nil:
			t.lost.readable[oid] = true
		case kafkasync.ClassOf(err) == kafkasync.Retry, errors.Is(err, source.ErrLocked), errors.Is(err, source.ErrExhausted):
			return err
		default:
			return cannotSkipRowFault(why, err)
		}
	}

	if _, known := t.lost.tables[name]; !known {
		_, fault := kafkasync.FaultOf(why)
		t.lost.tables[name] = fault.What
		t.log.WarnContext(ctx, "skipping a row that cannot be read from the WAL; the whole table is resent instead",
			"table", name, "err", why)
	}
	return nil
}

// cannotSkipRowFault returns the Fault that stops the pipeline at an undecodable row. Such a row is
// normally skipped and resent by a backfill, but here the table cannot be queried. The argument why
// is the decoding error, and refused is the query's error.
func cannotSkipRowFault(why, refused error) error {
	doing, fault := kafkasync.FaultOf(why)
	if _, read := kafkasync.FaultOf(refused); read.Fix != "" && read.Fix != fault.Fix {
		fault.WithFix(fault.FixSteps() + "; or make the table readable, so that a backfill can resend it: " + read.FixSteps())
	}
	return fmt.Errorf("%s%w", doing, &fault)
}

// probeTableRead reads one row of a table, as a backfill does.
func (t *SkippedTables) probeTableRead(ctx context.Context, table string) error {
	reader, err := backfill.Open(ctx, t.dialer.PinnedToStream(), t.selector)
	if err != nil {
		return err
	}
	defer func() { server.Close(ctx, reader.Conn()) }()
	_, err = reader.Next(ctx, source.Page{Table: table, Limit: 1}, new(source.Batch))
	return err
}

// NextGapSaveTime returns the earliest time at which the gaps for undecodable rows may be saved,
// or zero if there are none. Saves are rate-limited, because each is a Raft write.
func (t *SkippedTables) NextGapSaveTime() time.Time {
	if len(t.lost.tables) == 0 {
		return time.Time{}
	}
	return t.lost.savedAt.Add(minGapInterval)
}

// RecordGapsForSkippedRows records a gap for each table with rows skipped since the last call. upTo
// is the end of the last transaction read.
func (t *SkippedTables) RecordGapsForSkippedRows(ctx context.Context, upTo source.Position) error {
	if len(t.lost.tables) == 0 {
		return nil
	}

	var gaps []source.Gap
	for _, table := range slices.Sorted(maps.Keys(t.lost.tables)) {
		gaps = append(gaps, source.Gap{Table: table, To: upTo, Cause: t.lost.tables[table]})
	}
	if err := t.memory.recordGaps(ctx, gaps); err != nil {
		return err
	}

	clear(t.lost.tables)
	t.lost.savedAt = time.Now()
	return nil
}
