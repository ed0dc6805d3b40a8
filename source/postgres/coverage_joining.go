package postgres

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// candidate is a published table that is not covered yet. A transaction that was
// open when the table was added to the publication may have written rows that
// the server does not send, and may commit them any time later. So the table is covered
// only from the LSN at which all these transactions have ended. Changes that commit before
// that are published as far as the server sends them.
type candidate struct {
	barrier      int64 // a transaction id that was drawn after the table was published: all transactions with a lower one must end first
	since        time.Time
	loggedHolder string // the open transaction that was last logged as the reason for waiting
	empty        bool   // the table had no rows when it was already published, so none are missing
}

// explainWaitAfter is how long a candidate waits before the log names the transaction that it waits for.
const explainWaitAfter = 5 * time.Second

// join makes candidates of the pending tables, and registers those as covered whose earlier transactions have ended.
func (k *reconciler) join(ctx context.Context, conn *pgx.Conn) error {
	covered := k.memory.Covered()
	pending := k.pending(covered)
	if len(pending) == 0 {
		clear(k.joining)
		return nil
	}
	// The transaction id must be drawn after the inventory has shown the tables as published.
	oldest, own, err := k.barrier(ctx, conn, pending)
	if err != nil {
		return err
	}
	var ready []entry
	empty := map[uint32]bool{} // by table: no rows of it are missing
	waiting := map[string]*candidate{}
	for _, e := range pending {
		c := k.joining[e.Membership]
		if c == nil {
			c = &candidate{barrier: own, since: time.Now()}
			if c.empty, err = isEmpty(ctx, conn, e.OID); err != nil {
				return err
			}
			k.source.log.InfoContext(ctx, "preparing to capture changes of a table", "table", e.Name)
		}
		if oldest >= c.barrier {
			ready = append(ready, e)
			empty[e.OID] = c.empty
			continue
		}
		waiting[e.Membership] = c
		k.logWait(ctx, conn, e, c)
	}
	k.joining = waiting
	if len(ready) == 0 {
		return nil
	}
	ready, later, err := k.forgetStaleCaches(ctx, conn, ready)
	for _, e := range later {
		k.joining[e.Membership] = &candidate{since: time.Now(), empty: empty[e.OID]} // without a barrier, it is ready at the next look
	}
	if err != nil || len(ready) == 0 {
		return err
	}
	for _, e := range ready {
		empty[e.OID] = !k.skipped.takeSkipped(e.OID) && empty[e.OID]
	}
	k.skipped.invalidate()
	// The end of the log is read after all these transactions have ended, so no change that commits after it is missing.
	end, err := endOfLog(ctx, conn)
	if err != nil {
		return err
	}
	if err := k.register(ctx, covered, ready, empty, k.position(end)); err != nil {
		return err
	}
	return k.recordSkipped(ctx, conn, ready)
}

// recordSkipped registers a gap for each table of which the decoder skipped rows while the tables were being
// registered. That happens to a table that lost its key at that moment.
func (k *reconciler) recordSkipped(ctx context.Context, conn *pgx.Conn, ready []entry) error {
	k.skipped.invalidate()
	ready = slices.DeleteFunc(ready, func(e entry) bool { return !k.skipped.takeSkipped(e.OID) })
	if len(ready) == 0 {
		return nil
	}
	end, err := endOfLog(ctx, conn)
	if err != nil {
		return err
	}
	gaps := make([]source.Gap, len(ready))
	for i, e := range ready {
		gaps[i] = source.Gap{Table: e.Name, To: k.position(end), Cause: causeInterrupted}
	}
	return k.memory.Cover(ctx, k.memory.Covered(), gaps)
}

// forgetStaleCaches removes the tables from the publication and adds them again, so that the
// server drops what it has cached about them. It returns the tables with their new memberships, and those that have to wait.
// Releases before May 2025 need this ("Fix data loss when DDL operations that don't take a
// strong lock affect tables that are being logically replicated"): decoding a transaction that
// was older than the membership cached that the table is not published, also for later
// transactions. Transactions that are open now saw the previous membership, so their changes
// are published either way.
//
// If our role may not change the publication, or it does not list its tables, another connection has to read
// the log, from where these transactions have ended: a connection has a cache of its own. So the stream ends once
// that place is confirmed.
func (k *reconciler) forgetStaleCaches(ctx context.Context, conn *pgx.Conn, ready []entry) (fresh, later []entry, _ error) {
	if !keepsStaleCaches(k.last.publication.Server) {
		return ready, nil, nil
	}
	var names []string
	for _, e := range ready {
		if from, waits := k.source.unrenewed[e.Membership]; waits {
			switch {
			case k.origin.lsn >= from:
				fresh = append(fresh, e)
			case k.confirmed() >= from:
				return nil, ready, errStaleCache
			default:
				later = append(later, e)
			}
			continue
		}
		err := execute(ctx, conn, renewMembership(k.source.cfg.Publication, quoteTable(e.Name)))
		switch {
		case isCode(err, "42501"), isCode(err, "55000"), isCode(err, "42704"): // it is for all tables, or for a schema
			end, err := endOfLog(ctx, conn)
			if err != nil {
				return nil, ready, err
			}
			k.source.unrenewed[e.Membership] = end
			later = append(later, e)
		case err != nil:
			k.logProblem(ctx, e.Name, err)
		default:
			names = append(names, e.Name)
		}
	}
	if len(names) == 0 {
		return fresh, later, nil
	}
	inv, err := takeInventory(ctx, conn, k.source.cfg.Publication)
	if err != nil {
		return nil, later, err
	}
	inv.lsn = k.last.lsn
	k.last = inv
	for _, e := range inv.entries {
		if e.Published && slices.Contains(names, e.Name) {
			fresh = append(fresh, e)
		}
	}
	return fresh, later, nil
}

// errStaleCache ends a stream, so that the next one reads the log over a new connection.
var errStaleCache = errors.New("the pipeline must reconnect before the server sends the changes of a new table")

// keepsStaleCaches reports whether a release, given as server_version_num, lacks that fix.
func keepsStaleCaches(version int) bool {
	switch version / 10000 {
	case 14:
		return version < 140018
	case 15:
		return version < 150013
	case 16:
		return version < 160009
	case 17:
		return version < 170005
	}
	return false
}

// coveredMemberships returns the memberships of the tables whose coverage is not interrupted.
func coveredMemberships(covered []source.Coverage) map[string]bool {
	list := make(map[string]bool, len(covered))
	for _, c := range covered {
		if c.Until == "" {
			membership, _ := splitID(c.ID)
			list[membership] = true
		}
	}
	return list
}

// pending returns the published tables that are not covered yet, and can be.
func (k *reconciler) pending(covered []source.Coverage) []entry {
	known := coveredMemberships(covered)
	var pending []entry
	for _, e := range k.last.entries {
		if e.Published && !known[e.Membership] && !k.unfit[e.Name] && k.source.selector.Captures(e.Name) {
			pending = append(pending, e)
		}
	}
	return pending
}

// register stores that the tables in ready are covered from since on, and a gap of each that may lack something from before.
func (k *reconciler) register(ctx context.Context, covered []source.Coverage, ready []entry, empty map[uint32]bool, since source.Position) error {
	gaps, joining := make(map[string]source.Gap, len(ready)), make(map[string]uint32, len(ready)) // by name; joining has the oids
	for _, e := range ready {
		joining[e.Name] = e.OID
		if empty[e.OID] {
			k.source.log.InfoContext(ctx, "started capturing changes of a new table", "table", e.Name)
			continue
		}
		gaps[e.Name] = source.Gap{Table: e.Name, To: since, Cause: causeLate}
	}
	covered = slices.DeleteFunc(covered, func(c source.Coverage) bool {
		oid, joins := joining[c.Table]
		if joins { // a gap even if the table is empty: consumers may still hold rows that were deleted since
			cause := causeInterrupted
			if oid != coveredTable(c.ID) {
				cause = source.Recreated
			}
			gaps[c.Table] = source.Gap{Table: c.Table, To: since, Cause: cause}
		}
		return joins
	})
	for _, e := range ready {
		id, err := joinID(e.Membership, k.source.keys.of(e.OID, nil))
		if err != nil {
			return err
		}
		covered = append(covered, source.Coverage{Table: e.Name, ID: id})
	}
	var missing []source.Gap
	for _, table := range slices.Sorted(maps.Keys(gaps)) {
		missing = append(missing, gaps[table])
	}
	if err := k.memory.Cover(ctx, covered, missing); err != nil {
		return err
	}
	for _, g := range missing {
		if source.OnlyObserved(k.source.selector, g.Table) { // it has no rows to send
			k.source.log.InfoContext(ctx, "started capturing changes of a table at the current WAL position", "table", g.Table)
			continue
		}
		if g.Cause == causeLate { // as after every migration that creates a table and fills it
			k.source.log.InfoContext(ctx, "started capturing changes of a new table; its existing rows will be backfilled", "table", g.Table)
			continue
		}
		k.source.log.WarnContext(ctx, "started capturing changes of a table after a gap (missed changes); all its rows will be resent",
			"table", g.Table, "why", g.Cause)
	}
	return nil
}

// barrier returns the id of the oldest open transaction. If a table in pending is a new candidate, it also draws a new
// transaction id, else own is 0.
func (k *reconciler) barrier(ctx context.Context, conn *pgx.Conn, pending []entry) (oldest, own int64, err error) {
	if slices.ContainsFunc(pending, func(e entry) bool { return k.joining[e.Membership] == nil }) {
		return transactionIDs(ctx, conn)
	}
	oldest, err = oldestTransaction(ctx, conn)
	return oldest, 0, err
}

// oldestTransaction returns the id of the oldest open transaction of the server, or the next id if none is open.
func oldestTransaction(ctx context.Context, conn *pgx.Conn) (oldest int64, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint").Scan(&oldest)
	return oldest, classify(err, "checking for open transactions")
}

// transactionIDs returns the id of the oldest open transaction, and a newly drawn one, which is higher than all ids drawn before.
// The end of a snapshot (pg_snapshot_xmax) would not do: it only follows the newest transaction that has ended, and may itself be
// the id of an open one. The server writes a small record to its log for each new id, so call this only when an id is needed.
func transactionIDs(ctx context.Context, conn *pgx.Conn) (oldest, own int64, err error) {
	err = conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint, pg_current_xact_id()::text::bigint`).Scan(&oldest, &own)
	return oldest, own, classify(err, "allocating a transaction id")
}

// emptySQL adds up the sizes of all partitions of a partitioned table. It leaves out tables that only inherit from it, which are tables of their own.
const emptySQL = `WITH RECURSIVE part (oid) AS (
		SELECT $1::oid
		UNION ALL
		SELECT i.inhrelid FROM part p JOIN pg_class c ON c.oid = p.oid AND c.relkind = 'p' JOIN pg_inherits i ON i.inhparent = p.oid)
	SELECT coalesce(sum(pg_relation_size(oid)), 0) = 0 FROM part`

// isEmpty reports whether a table takes no space, so that it has never had a row or was truncated. This query needs no SELECT
// privilege and is cheap. isEmpty returns false while the table is locked.
func isEmpty(ctx context.Context, conn *pgx.Conn, table uint32) (empty bool, err error) {
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SET LOCAL lock_timeout = 100"); err != nil {
			return err
		}
		return tx.QueryRow(ctx, emptySQL, table).Scan(&empty)
	})
	if isCode(err, "55P03") {
		return false, nil
	}
	return empty, classify(err, "checking whether a table is empty")
}

// logWait logs which transaction a table waits for, once for each transaction.
func (k *reconciler) logWait(ctx context.Context, conn *pgx.Conn, e entry, c *candidate) {
	if time.Since(c.since) < explainWaitAfter {
		return
	}
	holder, err := pinnedBy(ctx, conn)
	if err != nil || holder == "" || holder == c.loggedHolder {
		return // the next refresh tries again
	}
	c.loggedHolder = holder
	k.source.log.WarnContext(ctx, "a table is in the publication, but its capture cannot start until an open transaction ends",
		"table", e.Name, "transaction", holder)
}

// loggedProblems holds the problems of uncovered tables that were logged. It outlives a run, because each
// attempt of a waiting pipeline finds the same problems again.
type loggedProblems struct {
	mu     sync.Mutex
	logged map[string]string // by table
}

// record stores the last text that was logged for a table, and reports whether it is new.
func (n *loggedProblems) record(table, text string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.logged[table] == text {
		return false
	}
	if n.logged == nil {
		n.logged = map[string]string{}
	}
	n.logged[table] = text
	return true
}

// prune forgets the tables that have no problem any more.
func (n *loggedProblems) prune(problems map[string]error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.logged, func(table, _ string) bool { return problems[table] == nil })
}

// Uncovered returns, by table, why a captured table is not covered, or only in part,
// as of the reconciler's last refresh. It is empty if all captured tables are covered.
func (s *Source) Uncovered() map[string]error {
	if why := s.uncovered.Load(); why != nil {
		return maps.Clone(*why)
	}
	return nil
}

// storeUncovered stores the result of the last refresh for Uncovered.
func (k *reconciler) storeUncovered() {
	why := maps.Clone(k.problems)
	for _, e := range k.last.entries {
		if c := k.joining[e.Membership]; c != nil {
			why[e.Name] = errors.New("the table is in the publication, and will be captured once " + c.waitsFor())
		}
	}
	k.source.uncovered.Store(&why)
}

// waitsFor describes the transactions that have to end before the table is covered.
func (c *candidate) waitsFor() string {
	if c.loggedHolder == "" {
		return "the transactions that were open when the table was added have ended"
	}
	return "this transaction has ended: " + c.loggedHolder
}
