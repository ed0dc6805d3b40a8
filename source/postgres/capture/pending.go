package capture

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// tableAwaitingCapture is a table that is in the publication, but does not count as captured yet. A
// transaction that was open when the table was added may have written rows that the server does not
// send, and may commit at any later time. So capture is complete only from the LSN where all such
// transactions have ended. Earlier changes are published if the server sends them.
type tableAwaitingCapture struct {
	// barrier is a transaction ID allocated after the table was added to the publication. The table
	// counts as captured once all transactions with a lower ID have ended.
	barrier          int64
	since            time.Time
	loggedBlockingTx string // the open transaction that was last logged as the reason for waiting
	empty            bool   // the table was empty after it joined the publication, so no row was missed
}

// explainWaitAfter is how long an open transaction may delay a new table's capture before the delay
// is logged.
const explainWaitAfter = 5 * time.Second

// maxPendingTables is how many new tables a poll prepares. Each takes a few queries, and a poll
// that times out has to start over.
const maxPendingTables = 2000

// startCapturingNewTables records each table that is new in the publication as captured, once the
// transactions that were open when it was added have ended.
func (tr *Tracker) startCapturingNewTables(ctx context.Context, conn *pgx.Conn) error {
	if tr.allCaptured {
		return nil
	}

	covered := tr.memory.CapturedTables()
	pending := tr.tablesAwaitingCapture(covered)
	if len(pending) == 0 {
		tr.allCaptured = true
		clear(tr.awaitingCapture)
		return nil
	}

	// Allocate a transaction ID only now that the catalog shows the tables in the publication.
	// Every transaction that wrote to them before they were added then has a lower ID.
	oldest, own, err := tr.queryXIDsForPendingTables(ctx, conn, pending)
	if err != nil {
		return err
	}

	var ready []inventoryEntry
	empty := map[uint32]bool{} // by OID: the table had no rows to miss
	waiting := map[string]*tableAwaitingCapture{}

	for _, e := range pending {
		c := tr.awaitingCapture[e.Membership]
		if c == nil {
			c = &tableAwaitingCapture{barrier: own, since: time.Now()}
			if c.empty, err = catalog.IsEmpty(ctx, conn, e.OID); err != nil {
				return err
			}
			tr.log.InfoContext(ctx, "preparing to capture changes of a table", "table", e.Name)
		}

		if oldest >= c.barrier {
			ready = append(ready, e)
			empty[e.OID] = c.empty
			continue
		}

		waiting[e.Membership] = c
		tr.logBlockingTransaction(ctx, conn, e, c)
	}

	tr.awaitingCapture = waiting
	if len(ready) == 0 {
		return nil
	}

	ready, later, err := tr.invalidateWalsenderCache(ctx, conn, ready)
	for _, e := range later {
		// The table must wait for a reconnect. Leave the barrier field 0 (no transactions to wait
		// for), so that every poll tries the table again.
		tr.awaitingCapture[e.Membership] = &tableAwaitingCapture{since: time.Now(), empty: empty[e.OID]}
	}
	if err != nil || len(ready) == 0 {
		return err
	}

	for _, e := range ready {
		if tr.Skipped.testAndClearSkippedFlag(e.OID) {
			empty[e.OID] = false
		}
	}
	tr.Skipped.invalidateSkipDecisions()

	// The transactions that were open when the tables were added have now ended. So the server
	// sends every change of these tables that commits after the current end of the WAL.
	end, err := server.EndOfWAL(ctx, conn)
	if err != nil {
		return err
	}
	if err := tr.addToCapturedTableList(ctx, conn, covered, ready, empty, tr.startPosition.WithLSN(end).Encode()); err != nil {
		return err
	}

	return tr.recordGapsIfRowsWereSkipped(ctx, conn, ready)
}

// recordGapsIfRowsWereSkipped records a gap for each new table whose rows the decoder skipped while
// the table's capture was starting. That happens if the table loses its primary key at that moment.
func (tr *Tracker) recordGapsIfRowsWereSkipped(ctx context.Context, conn *pgx.Conn, newTables []inventoryEntry) error {
	tr.Skipped.invalidateSkipDecisions()
	newTables = slices.DeleteFunc(newTables, func(e inventoryEntry) bool { return !tr.Skipped.testAndClearSkippedFlag(e.OID) })
	if len(newTables) == 0 {
		return nil
	}

	end, err := server.EndOfWAL(ctx, conn)
	if err != nil {
		return err
	}

	gaps := make([]source.Gap, len(newTables))
	for i, e := range newTables {
		gaps[i] = source.Gap{Table: e.Name, To: tr.startPosition.WithLSN(end).Encode(), Cause: causeInterrupted}
	}
	return tr.memory.SaveCapturedTables(ctx, tr.memory.CapturedTables(), gaps)
}

// invalidateWalsenderCache works around a Postgres bug that loses changes of a newly published
// table. It drops each table from the publication and adds it again, which clears the table from
// the walsender's cache. It returns the tables that can be captured now, with their new publication
// entries, and the tables that must wait for a new replication connection.
//
// The bug is in minor releases before May 2025 ("Fix data loss when DDL operations that don't take
// a strong lock affect tables that are being logically replicated"). When the walsender decodes a
// transaction that began before the table was added, it caches the table as unpublished, and uses
// that for later transactions too. The workaround cannot trigger the bug again, because
// transactions that are open now have already seen the table as published.
//
// If our role cannot alter the publication, or the publication does not list tables by name, the
// stream must reconnect instead, because the cache is per connection. The reconnect waits until the
// pipeline has confirmed a position past the end of the older transactions.
func (tr *Tracker) invalidateWalsenderCache(ctx context.Context, conn *pgx.Conn, ready []inventoryEntry) (fresh, later []inventoryEntry, _ error) {
	if !server.HasWalsenderCacheBug(tr.lastInventory.publication.Server) {
		return ready, nil, nil
	}

	var names []string
	for _, e := range ready {
		if from, waits := tr.reconnectAt[e.Membership]; waits {
			switch {
			case tr.startPosition.LSN >= from:
				fresh = append(fresh, e)
			case tr.ConfirmedLSN() >= from:
				return nil, ready, ErrStaleCache
			default:
				later = append(later, e)
			}
			continue
		}

		err := execPublicationDDL(ctx, conn, dropAndAddToPublicationSQL(tr.publisher.Name, server.QuoteTable(e.Name)))
		switch {
		case server.HasSQLState(err, "42501"), server.HasSQLState(err, "55000"), server.HasSQLState(err, "42704"):
			// Our role is not allowed to alter the publication, or the publication does not list
			// this table by name. So only a new connection can clear the cache.
			end, err := server.EndOfWAL(ctx, conn)
			if err != nil {
				return nil, ready, err
			}
			tr.reconnectAt[e.Membership] = end
			later = append(later, e)
		case err != nil:
			tr.logProblem(ctx, e.Name, err)
		default:
			names = append(names, e.Name)
		}
	}

	if len(names) == 0 {
		return fresh, later, nil
	}

	inv, err := readTableInventory(ctx, conn, tr.publisher.Name)
	if err != nil {
		return nil, later, err
	}
	tr.setInventory(inv)

	added := slicesx.Set(names)
	for _, e := range inv.entries {
		if e.Published && added[e.Name] {
			fresh = append(fresh, e)
		}
	}
	return fresh, later, nil
}

// ErrStaleCache ends the stream to force a new replication connection.
var ErrStaleCache = errors.New("the pipeline must reconnect before the server sends the changes of a new table")

// capturedTableMembershipIDs returns the IDs of the captured tables' entries in the publication.
// It omits tables whose capture is interrupted.
func capturedTableMembershipIDs(covered []source.Coverage) map[string]bool {
	list := make(map[string]bool, len(covered))
	for _, c := range covered {
		if c.Until == "" {
			list[membershipOf(c.ID)] = true
		}
	}
	return list
}

// tablesAwaitingCapture returns the first tables that are in the Postgres publication and can be
// captured, but are not yet in the pipeline's list of captured tables.
func (tr *Tracker) tablesAwaitingCapture(covered []source.Coverage) []inventoryEntry {
	known := capturedTableMembershipIDs(covered)

	var pending []inventoryEntry
	for _, e := range tr.lastInventory.entries {
		if e.Published && !known[e.Membership] && !tr.uncapturable[e.Name] && tr.selector.Captures(e.Name) {
			pending = append(pending, e)
		}
	}
	return pending[:min(len(pending), maxPendingTables)]
}

// addToCapturedTableList adds tables to the list of captured tables, and saves the list. If a table
// may have changed before captureStart, its changes up to that position are recorded as missed.
func (tr *Tracker) addToCapturedTableList(
	ctx context.Context, conn *pgx.Conn, covered []source.Coverage, ready []inventoryEntry, empty map[uint32]bool, captureStart source.Position,
) error {
	gaps := make(map[string]source.Gap, len(ready))
	oidByName := make(map[string]uint32, len(ready))
	wasCaptured := map[string]bool{}

	for _, e := range ready {
		oidByName[e.Name] = e.OID
		if empty[e.OID] {
			tr.log.InfoContext(ctx, "started capturing changes of a new table", "table", e.Name)
			continue
		}
		gaps[e.Name] = source.Gap{Table: e.Name, To: captureStart, Cause: causeLate}
	}

	covered = slices.DeleteFunc(covered, func(c source.Coverage) bool {
		oid, isAdded := oidByName[c.Table]
		if isAdded {
			// Record missed changes even for an empty table: consumers may still hold deleted rows.
			gap := source.Gap{Table: c.Table, To: captureStart, Cause: causeInterrupted}
			if oid != parseOIDFromCapturedTableID(c.ID) {
				gap.Kind = source.GapRecreated
				gap.Cause = source.CauseRecreated
			}
			gaps[c.Table] = gap
			wasCaptured[c.Table] = true
		}
		return isAdded
	})

	for _, e := range ready {
		id, err := encodeCapturedTableID(e.Membership, tr.keys.newestMatchingKey(e.OID, nil))
		if err != nil {
			return err
		}
		covered = append(covered, source.Coverage{Table: e.Name, ID: id})
	}

	if err := tr.Migrations.Track(ctx, conn, tablesToDefine(tr.selector, covered)); err != nil {
		return err
	}

	var missing []source.Gap
	for _, table := range slices.Sorted(maps.Keys(gaps)) {
		missing = append(missing, gaps[table])
	}
	if err := tr.memory.SaveCapturedTables(ctx, covered, missing); err != nil {
		return err
	}

	for _, g := range missing {
		if tr.selector.IsCapturedOnlyForStores(g.Table) { // needs no backfill
			tr.log.InfoContext(ctx, "started capturing changes of a table at the current WAL position", "table", g.Table)
			continue
		}
		if !wasCaptured[g.Table] { // as after every migration that creates a table and fills it
			tr.log.InfoContext(ctx, "started capturing changes of a new table; its existing rows will be backfilled", "table", g.Table)
			continue
		}

		tr.log.WarnContext(ctx, "started capturing changes of a table after a gap (missed changes); all its rows will be resent",
			"table", g.Table, "why", g.Cause)
	}
	return nil
}

// queryXIDsForPendingTables returns the ID of the oldest open transaction. If a table has just
// appeared in the publication, it also allocates a transaction ID, newXID. Capture of that table
// must wait for all transactions below newXID. If no table is new, newXID is 0.
func (tr *Tracker) queryXIDsForPendingTables(ctx context.Context, conn *pgx.Conn, pending []inventoryEntry) (oldest, newXID int64, err error) {
	if slices.ContainsFunc(pending, func(e inventoryEntry) bool { return tr.awaitingCapture[e.Membership] == nil }) {
		return server.QueryOldestAndNewXID(ctx, conn)
	}
	oldest, err = server.OldestOpenXID(ctx, conn)
	return oldest, 0, err
}

// logBlockingTransaction logs each open transaction that delays a new table's capture, once.
func (tr *Tracker) logBlockingTransaction(ctx context.Context, conn *pgx.Conn, e inventoryEntry, c *tableAwaitingCapture) {
	if time.Since(c.since) < explainWaitAfter {
		return
	}

	holder, err := server.DescribeOldestTransaction(ctx, conn)
	if err != nil || holder == "" || holder == c.loggedBlockingTx {
		return // the next poll tries again
	}

	c.loggedBlockingTx = holder
	tr.log.WarnContext(ctx, "a table is in the publication, but its capture cannot start until an open transaction ends",
		"table", e.Name, "transaction", holder)
}

// saveCaptureProblems saves the reasons why tables were not captured at the last catalog poll.
// State.Problems returns them.
func (tr *Tracker) saveCaptureProblems() {
	why := map[string]error{}
	maps.Copy(why, tr.children.problems)
	maps.Copy(why, tr.problems)

	for _, e := range tr.lastInventory.entries {
		if c := tr.awaitingCapture[e.Membership]; c != nil {
			why[e.Name] = errors.New("the table is in the publication, and will be captured once " + c.describeWait())
		}
	}
	tr.report.problems.Store(&why)
}

// describeWait describes the transactions that have to end before the table's capture starts.
func (c *tableAwaitingCapture) describeWait() string {
	if c.loggedBlockingTx == "" {
		return "the transactions that were open when the table was added have ended"
	}
	return "this transaction has ended: " + c.loggedBlockingTx
}
