package backfill

import (
	"context"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// schedule tracks the unfinished backfills of a running pipeline, and picks the one to run next.
// The backfills take turns, in time slices of about a second.
type schedule struct {
	Config

	// estimateRowCount returns the approximate number of rows in a table.
	estimateRowCount           func(ctx context.Context, table string) (int64, error)
	backfills                  map[string]*activeBackfill // by scheduleKey
	txWaiter                   *txWaiter
	txWaitStarted              time.Time           // when the pending txWaiter request was sent; zero if none
	txWaitFault                *kafkasync.Fault    // why txWaiter is blocked, if an operator can fix it
	readyToBackfill            map[source.Gap]bool // gaps whose open transactions have ended
	tablesAwaitingTransactions map[string]bool     // tables whose gaps wait for open transactions
	covered                    map[string]bool     // captured tables; false if interrupted
	// backoffs holds, by table, the pause after a read that was slow or exhausted the database
	// server's resources. The pause applies to all backfills of the table, because each of them
	// would put the same load on the server.
	backoffs         map[string]backoff
	lastFullBackfill map[string]Backfill // by table, the last full backfill; see canRepairGaps
	next             time.Time           // earliest time for any page; see throttleNextPage
	rate             pace.Account        // enforces Config.Rate
	recentScans      *pace.Account       // enforces recentShare
	lastHorizon      source.Horizon      // the newest one that this run has saved
	lastPoll         time.Time
}

// activeBackfill is an unfinished backfill: the part that is stored in Raft, plus scheduling and
// throttling state that is kept only in memory.
type activeBackfill struct {
	Backfill // updated as rows are published, and stored about once a second

	firstSeen            time.Time     // when the backfill was first loaded from Raft
	lastServed           time.Time     // end of its last turn
	notBefore            time.Time     // no turn before this time
	rate                 pace.Account  // enforces Backfill.Rate
	limit                int           // size of the next page, adapted to the database's speed
	rowsThatFit          int           // rows that fit into a page, judging by the last one; 0: unknown
	overhead             time.Duration // overhead of a page, whatever its size; see adaptPageSize
	indexQueryTime       time.Duration // total time of a touch backfill's index queries
	retryBackoff         backoff       // the backoff after a page that timed out or keeps failing
	failures             int           // consecutive failures to read the next page
	sweepPostponedReason string        // why the sweep is postponed, as last stored
	insertCount          uint64        // the table's insert count as of quietSince; see mayHaveRecentInserts
	quietSince           time.Time
	end                  tableEnd    // see hasCopiedAllPreexistingRows
	recentTurn           *recentTurn // not stored yet
}

// scheduleKey returns the key of a backfill in schedule.backfills, which is normally the backfill's
// ID. An automatic backfill has no ID until it is first stored. Until then, the key is the table
// name.
func scheduleKey(bf *Backfill) string {
	if bf.ID == 0 {
		return "gap " + bf.Table
	}
	return "id " + strconv.FormatUint(bf.ID, 10)
}

// reloadBackfillsFromRaft updates the schedule from the backfills and gaps that the cluster has
// stored.
func (s *schedule) reloadBackfillsFromRaft(ctx context.Context) {
	s.lastPoll = time.Now()
	view := s.Repository.View()
	s.covered = map[string]bool{}
	for _, c := range view.Covered {
		if _, dropped := c.DroppedAt(); !dropped {
			s.covered[c.Table] = c.Until == ""
		}
	}
	s.lastFullBackfill = map[string]Backfill{}
	stored, refreshed := map[string]bool{}, map[string]bool{}
	// taken holds the gaps (missed changes) that already have a backfill, and so get no new one. A
	// canceled backfill counts too, because starting another would undo the cancellation.
	taken := map[source.Gap]bool{}
	// busy holds the tables whose missed changes are being backfilled right now. Newer gaps of such
	// a table wait for that backfill to end, so that a single further backfill repairs them all.
	busy := map[string]bool{}
	for i := range view.Backfills {
		bf := &view.Backfills[i]
		if bf.State == Done {
			if bf.canRepairGaps() && !bf.Ended.Before(s.lastFullBackfill[bf.Table].Ended) {
				s.lastFullBackfill[bf.Table] = *bf
			}
			continue
		}
		stored[scheduleKey(bf)] = true
		s.loadStoredBackfill(bf)
		busy[bf.Table] = busy[bf.Table] || bf.Why == GapRepair && bf.State == Running
		if bf.State != Failed {
			for _, g := range bf.Gaps {
				taken[g] = true
			}
		}
		if bf.Why == Refresh {
			refreshed[bf.Table] = true
			s.reschedulePeriodicBackfill(ctx, s.backfills[scheduleKey(bf)])
		}
	}
	maps.DeleteFunc(s.backfills, func(k string, b *activeBackfill) bool { return b.ID != 0 && !stored[k] })
	s.pruneBackfills(ctx, &view)
	s.pruneOldBackfillSummaries(ctx, &view)
	now, later := s.gapsNeedingBackfill(view.Gaps, taken)
	maps.DeleteFunc(now, func(table string, _ []source.Gap) bool { return busy[table] })
	maps.DeleteFunc(later, func(table string, _ []source.Gap) bool { return busy[table] || now[table] != nil })
	s.scheduleGapBackfills(now)
	s.saveBlockedBackfills(ctx, later)
	s.planRecentStages(view.Gaps)
	s.saveHorizons(ctx, &view)
	s.startPeriodicBackfills(ctx, refreshed)
}

// awaitWork waits until it is time for the next poll, or until a backfill can begin.
func (s *schedule) awaitWork(ctx context.Context) {
	select {
	case <-time.After(wait.ClockAlignedPause(pollInterval)):
	case <-s.Wake:
	case <-ctx.Done():
	}
	s.lastPoll = time.Time{}
}

// loadStoredBackfill copies a backfill from Raft into the schedule, unless the schedule already has
// that revision. The backfill may have been written by another node, by an operator's command, or
// before the pipeline restarted.
func (s *schedule) loadStoredBackfill(bf *Backfill) {
	b := s.backfills[scheduleKey(bf)]
	if bf.Why != Touch && (b == nil || b.Revision < bf.Revision) {
		// An operator has started or changed this backfill, so end the table's backoff. The
		// operator may have fixed the cause of the backoff, for example by raising a resource limit
		// of the database server.
		delete(s.backoffs, bf.Table)
	}
	switch {
	case b == nil:
		s.backfills[scheduleKey(bf)] = &activeBackfill{Backfill: *bf, firstSeen: time.Now()}
	case b.Revision < bf.Revision:
		b.Backfill, b.notBefore, b.sweepPostponedReason, b.recentTurn = *bf, time.Time{}, "", nil
	}
}

// pickNextBackfill returns the backfill that has waited longest for a turn, or nil if none can run
// now.
func (s *schedule) pickNextBackfill(now time.Time) *activeBackfill {
	var best *activeBackfill
	sendingRecent := s.isSendingRecentRows()
	for _, b := range s.backfills {
		if b.State != Running || now.Before(b.notBefore) || now.Before(s.nextPageDueTime(&b.Backfill)) || !s.covered[b.Table] && b.Tenants == nil || s.mustWaitForRunningTouch(&b.Backfill) || s.mustWaitForTransactions(b, now) {
			continue
		}
		if s.mustPostponeWholeTable(b, sendingRecent, now) {
			continue
		}
		if s.nextPageAllowedAt(b).Sub(now) > pollInterval || s.isHeld(&b.Backfill) {
			// This backfill is throttled. Picking it would block other backfills that could run
			// now.
			continue
		}
		if best == nil || b.lastServed.Before(best.lastServed) || b.lastServed.Equal(best.lastServed) && b.Table < best.Table {
			best = b
		}
	}
	return best
}

// mustWaitForRunningTouch reports whether bf must wait for a running touch backfill of the same
// table. (A touch backfill republishes the rows that a change to another table affects.) While bf
// waits, QueueTouchBackfill merges further changes into bf instead of storing a backfill for each.
func (s *schedule) mustWaitForRunningTouch(bf *Backfill) bool {
	if bf.Why != Touch || bf.Since != 0 {
		return false
	}
	for _, b := range s.backfills {
		// Wait for a similar backfill b that has already started.
		//
		// Do not wait if b is failing and has a WHERE condition. Kafka may be rejecting one of b's
		// rows, and bf may not select that row. If b has no WHERE condition, bf would fail on the
		// same row, so it waits.
		if b.Since != 0 && b.State == Running && (b.Error == "" || !b.isTouchWithWhereClause()) && b.canMergeWith(bf) {
			return true
		}
	}
	return false
}

// saveProgress stores the progress of a backfill, and atomically marks the given missed changes as
// repaired.
func (s *schedule) saveProgress(ctx context.Context, b *activeBackfill, repaired []source.Gap) error {
	before := scheduleKey(&b.Backfill)
	stored, err := s.Repository.Save(ctx, b.Backfill, repaired)
	if err != nil {
		return err
	}
	delete(s.backfills, before)
	if b.Backfill = stored; stored.State != "" {
		s.backfills[scheduleKey(&b.Backfill)] = b
	}
	return nil
}

// refreshRows is the number of rows per page in a periodic backfill. The pages are spread over the
// table's `refresh` interval.
const refreshRows = 1000

// startPeriodicBackfills creates a periodic backfill for each table that has a `refresh` interval
// in the config file, unless the table already has such a backfill.
func (s *schedule) startPeriodicBackfills(ctx context.Context, alreadyStarted map[string]bool) {
	now := time.Now()
	for _, table := range slices.Sorted(maps.Keys(s.covered)) {
		every := s.Refresh(table)
		if every == 0 || alreadyStarted[table] || !s.covered[table] {
			continue
		}
		if err := s.Repository.CheckNodesSupportBackfills(ctx, false); err != nil {
			s.Logger.DebugContext(ctx, "a recurring backfill (refresh) could not be started", "err", err)
			return
		}
		total, err := s.estimateRowCount(ctx, table)
		if refused := (*kafkasync.Fault)(nil); errors.As(err, &refused) && refused.Class != kafkasync.Retry && !refused.Unreachable {
			total, err = -1, nil // the first turn stores why the table cannot be read
		}
		if err != nil {
			s.Logger.DebugContext(ctx, "counting the rows of a table failed", "table", table, "err", err)
			continue
		}
		bf, err := s.Repository.Save(ctx, Backfill{Table: table, Why: Refresh, State: Running, Began: now, Total: total}, nil)
		if err != nil {
			s.Logger.DebugContext(ctx, "a recurring backfill (refresh) could not be saved", "table", table, "err", err)
			return
		}
		s.backfills[scheduleKey(&bf)] = &activeBackfill{Backfill: bf}
	}
}

// nextPageDueTime returns when a periodic backfill may read its next page of rows. The
// pages are spread evenly over the backfill's interval. For any other kind of backfill it returns
// the zero time, which means no wait.
func (s *schedule) nextPageDueTime(bf *Backfill) time.Time {
	every := s.Refresh(bf.Table)
	if bf.Why != Refresh || every == 0 {
		return time.Time{}
	}
	if bf.Total < 0 && bf.Rows == 0 {
		// Counting the rows failed. Read the first page now, so that the read reports the cause.
		return bf.Began
	}
	pages := max(1, (bf.Total+refreshRows-1)/refreshRows)
	at := min(float64(pages), float64(bf.Rows/refreshRows)+hashTableNameToFraction(bf.Table))
	return bf.Began.Add(time.Duration(float64(every) * at / float64(pages)))
}

// hashTableNameToFraction hashes a table name to a number in [0, 1). The number staggers periodic
// backfills, so that different tables are not all read at the same moment. Each page is delayed by
// that fraction of the time between two pages.
func hashTableNameToFraction(table string) float64 {
	h := fnv.New32a()
	h.Write([]byte(table)) // never fails
	return float64(h.Sum32()) / (1 << 32)
}

// nextPeriodicBackfillStart returns when the next round of a periodic backfill starts. That is
// normally one interval after the previous round started. If that time is more than one interval in
// the past, the round starts now, and the missed rounds are skipped.
func (s *schedule) nextPeriodicBackfillStart(bf *Backfill, now time.Time) time.Time {
	next := bf.Began.Add(s.Refresh(bf.Table))
	if next.Before(now.Add(-s.Refresh(bf.Table))) {
		return now
	}
	return next
}

// reschedulePeriodicBackfill moves the next round of a periodic backfill in two cases. If an
// operator has canceled the current round, it schedules the next round. If the `refresh` interval
// was shortened after a round was scheduled, it starts that round now.
func (s *schedule) reschedulePeriodicBackfill(ctx context.Context, b *activeBackfill) {
	every, now, bf := s.Refresh(b.Table), time.Now(), &b.Backfill
	switch {
	case every == 0:
		return // pruneBackfills removes it
	case bf.State == Canceled:
		bf.resetProgress()
		bf.State, bf.Ended = Running, time.Time{}
		if !bf.Began.After(now) { // otherwise no round was in progress
			bf.Began = bf.Began.Add(every)
		}
		if bf.Began.Before(now) {
			bf.Began = now.Add(every)
		}
	case bf.Since == 0 && bf.Began.After(now.Add(every)):
		bf.Began = now
	default:
		return
	}
	if err := s.saveProgress(ctx, b, nil); err != nil {
		s.Logger.DebugContext(ctx, "the start time of a recurring backfill (refresh) could not be saved", "table", bf.Table, "err", err)
	}
}
