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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// schedule tracks the backfills of a run, and picks the one that gets the next turn.
type schedule struct {
	Config

	// count returns the approximate number of rows in a table.
	count     func(ctx context.Context, table string) (int64, error)
	backfills map[string]*active // by key(backfill)
	txWaiter  *txWaiter
	asked     time.Time           // when the pending txWaiter request was sent; zero if none
	unsettled *kafkasync.Fault    // why txWaiter is blocked, if an operator can fix it
	closable  map[source.Gap]bool // gaps whose open transactions have ended
	early     map[string]bool     // tables with an ended gap that is not closable yet
	covered   map[string]bool     // known tables; false if their coverage is interrupted
	// backoffs holds the pause after a page that was slow or exhausted the server's resources. It
	// is kept by table, because another backfill of the table would cost as much.
	backoffs map[string]backoff
	complete map[string]Backfill // by table, the last backfill of all rows for all consumers
	next     time.Time           // earliest time for any page; see throttleNextPage
	lastPoll time.Time
}

// active is an unfinished backfill, with the state that is kept only in memory.
type active struct {
	Backfill // updated as rows are published, and stored after each turn

	adopted    time.Time     // when this run learned of it
	lastServed time.Time     // end of its last turn
	notBefore  time.Time     // no turn before this time
	next       time.Time     // no page before this time; see throttleNextPage
	limit      int           // size of the next page, adapted to the database's speed
	fits       int           // rows that fit into a page, judging by the last one; 0: unknown
	overhead   time.Duration // overhead of a page, whatever its size; see adaptPageSize
	searched   time.Duration // total time of the index searches for touched rows
	slow       backoff       // the backoff after a page that timed out or keeps failing
	failures   int           // consecutive failures to read the next page
	held       string        // why the sweep is postponed, as last stored
	created    uint64        // the table's insert count as of quietSince; see hasRecentInserts
	quietSince time.Time
	end        tableEnd // see onlyNewRowsRemain
}

// scheduleKey identifies a stored backfill by its ID. A backfill that closes gaps is not stored at
// first, and until then is identified by its table.
func scheduleKey(bf *Backfill) string {
	if bf.ID == 0 {
		return "gap " + bf.Table
	}
	return "id " + strconv.FormatUint(bf.ID, 10)
}

// poll updates the schedule from the backfills and gaps that the cluster has stored.
func (s *schedule) poll(ctx context.Context) {
	s.lastPoll = time.Now()
	view := s.Repository.View()
	s.covered = map[string]bool{}
	for _, c := range view.Covered {
		if _, dropped := c.DroppedAt(); !dropped {
			s.covered[c.Table] = c.Until == ""
		}
	}
	s.complete = map[string]Backfill{}
	stored, refreshed := map[string]bool{}, map[string]bool{}
	// taken holds the gaps (missed changes) that need no new backfill, because a stored backfill
	// will repair them or was canceled by an operator.
	taken := map[source.Gap]bool{}
	// busy holds the tables with a running backfill that closes gaps. Newer gaps wait, so that the
	// next backfill closes all of them at once.
	busy := map[string]bool{}
	for i := range view.Backfills {
		bf := &view.Backfills[i]
		if bf.State == Done {
			if bf.canRepairMissedChanges() && !bf.Ended.Before(s.complete[bf.Table].Ended) {
				s.complete[bf.Table] = *bf
			}
			continue
		}
		stored[scheduleKey(bf)] = true
		s.loadStoredBackfill(bf)
		busy[bf.Table] = busy[bf.Table] || bf.Why == Closing && bf.State == Running
		if bf.State != Failed {
			for _, g := range bf.Gaps {
				taken[g] = true
			}
		}
		if bf.Why == Refresh {
			refreshed[bf.Table] = true
			s.rescheduleRefresh(ctx, s.backfills[scheduleKey(bf)])
		}
	}
	maps.DeleteFunc(s.backfills, func(k string, b *active) bool { return b.ID != 0 && !stored[k] })
	s.pruneBackfills(ctx, &view)
	s.pruneCompletionRecords(ctx, &view)
	now, later := s.gapsNeedingBackfill(view.Gaps, taken)
	maps.DeleteFunc(now, func(table string, _ []source.Gap) bool { return busy[table] })
	maps.DeleteFunc(later, func(table string, _ []source.Gap) bool { return busy[table] || now[table] != nil })
	s.scheduleGapBackfills(now)
	s.reportBlockedGaps(ctx, later)
	s.startPeriodicRefreshes(ctx, refreshed)
}

// awaitWork waits until it is time for the next poll, or until a backfill can begin.
func (s *schedule) awaitWork(ctx context.Context) {
	timer := time.NewTimer(wait.ClockAlignedPause(pollInterval))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.Wake:
	case <-ctx.Done():
	}
	s.lastPoll = time.Time{}
}

// loadStoredBackfill takes over a backfill in the state that another node, an earlier run or an
// operator stored.
func (s *schedule) loadStoredBackfill(bf *Backfill) {
	b := s.backfills[scheduleKey(bf)]
	if bf.Why != Touched && (b == nil || b.Revision < bf.Revision) {
		// An operator changed the backfill, and may have raised the server's limits too.
		delete(s.backoffs, bf.Table)
	}
	switch {
	case b == nil:
		s.backfills[scheduleKey(bf)] = &active{Backfill: *bf, adopted: time.Now()}
	case b.Revision < bf.Revision:
		b.Backfill, b.notBefore, b.held = *bf, time.Time{}, ""
	}
}

// pickNextBackfill returns the backfill that has waited longest for a turn, or nil if none can run
// now.
func (s *schedule) pickNextBackfill(now time.Time) *active {
	var best *active
	for _, b := range s.backfills {
		if b.State != Running || now.Before(b.notBefore) || now.Before(s.nextRefreshPageAt(&b.Backfill)) || !s.covered[b.Table] || s.waitsBehindSimilarBackfill(&b.Backfill) || s.awaitsOpenTransactions(b, now) {
			continue
		}
		if s.nextPageAllowedAt(b).Sub(now) > pollInterval {
			// This backfill is throttled. Picking it would mean waiting while another one could
			// run.
			continue
		}
		if best == nil || b.lastServed.Before(best.lastServed) || b.lastServed.Equal(best.lastServed) && b.Table < best.Table {
			best = b
		}
	}
	return best
}

// waitsBehindSimilarBackfill reports whether a backfill of related rows (the touches setting) must
// wait for a running one of the same table. While it waits, QueueRelatedRowsBackfill can merge
// further queries into it, instead of storing a backfill for each query.
func (s *schedule) waitsBehindSimilarBackfill(bf *Backfill) bool {
	if bf.Why != Touched || bf.Since != 0 {
		return false
	}
	for _, b := range s.backfills {
		// Wait behind a started backfill, unless it selects related rows and has an error: Kafka
		// may be rejecting one of its rows, which must not block other backfills. A backfill of all
		// rows would hit the same row, so it loses nothing by waiting.
		if b.Since != 0 && b.State == Running && (b.Error == "" || !b.selectsRelatedRows()) && b.canMergeWith(bf) {
			return true
		}
	}
	return false
}

// save stores the progress of a backfill.
func (s *schedule) save(ctx context.Context, b *active, closed []source.Gap) error {
	before := scheduleKey(&b.Backfill)
	stored, err := s.Repository.Save(ctx, b.Backfill, closed)
	if err != nil {
		return err
	}
	delete(s.backfills, before)
	if b.Backfill = stored; stored.State != "" {
		s.backfills[scheduleKey(&b.Backfill)] = b
	}
	return nil
}

// refreshRows is the page size of a periodic backfill (refresh). The pages are spread over the
// refresh interval.
const refreshRows = 1000

// startPeriodicRefreshes starts the first round for the tables whose rule has a refresh interval.
func (s *schedule) startPeriodicRefreshes(ctx context.Context, begun map[string]bool) {
	now := time.Now()
	for _, table := range slices.Sorted(maps.Keys(s.covered)) {
		every := s.Refresh(table)
		if every == 0 || begun[table] || !s.covered[table] {
			continue
		}
		if err := s.Repository.Ready(ctx, false); err != nil {
			s.Logger.DebugContext(ctx, "a recurring backfill (refresh) could not be started", "err", err)
			return
		}
		total, err := s.count(ctx, table)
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
		s.backfills[scheduleKey(&bf)] = &active{Backfill: bf}
	}
}

// nextRefreshPageAt returns when the next page of a refresh is due; other backfills are always due.
func (s *schedule) nextRefreshPageAt(bf *Backfill) time.Time {
	every := s.Refresh(bf.Table)
	if bf.Why != Refresh || every == 0 {
		return time.Time{}
	}
	if bf.Total < 0 && bf.Rows == 0 {
		// Counting the rows failed. Read the first page now, which reports why.
		return bf.Began
	}
	pages := max(1, (bf.Total+refreshRows-1)/refreshRows)
	at := min(float64(pages), float64(bf.Rows/refreshRows)+staggerFraction(bf.Table))
	return bf.Began.Add(time.Duration(float64(every) * at / float64(pages)))
}

// staggerFraction returns a fixed number in [0, 1) for each table, which staggers the refreshes of
// different tables within the interval between two pages.
func staggerFraction(table string) float64 {
	h := fnv.New32a()
	h.Write([]byte(table)) // never fails
	return float64(h.Sum32()) / (1 << 32)
}

// nextRefreshRoundAt returns when a refresh begins again. If more than one round is overdue, the
// missed ones are skipped.
func (s *schedule) nextRefreshRoundAt(bf *Backfill, now time.Time) time.Time {
	next := bf.Began.Add(s.Refresh(bf.Table))
	if next.Before(now.Add(-s.Refresh(bf.Table))) {
		return now
	}
	return next
}

// rescheduleRefresh schedules the next round of a refresh (a periodic backfill) after an operator
// has canceled the current round. It also starts a round immediately if the refresh interval was
// shortened after the round was scheduled.
func (s *schedule) rescheduleRefresh(ctx context.Context, b *active) {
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
	if err := s.save(ctx, b, nil); err != nil {
		s.Logger.DebugContext(ctx, "the start time of a recurring backfill (refresh) could not be saved", "table", bf.Table, "err", err)
	}
}
