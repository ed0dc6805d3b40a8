package backfill

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Many backfills share one connection and one rate limit, and a large table must not starve a small
// one. They are scheduled round-robin, in time slices. Operators and other components change them
// only in Raft, so the schedule polls that state.

// schedule tracks the unfinished backfills of a running pipeline, and picks the one to run next.
// The backfills take turns, in time slices of about a second.
type schedule struct {
	Config

	// estimateRowCount returns the approximate number of rows in a table.
	estimateRowCount func(ctx context.Context, table string) (int64, error)

	backfills     map[backfillKey]*activeBackfill
	queue         []*activeBackfill // the next turns; see pickNextBackfill
	touches       []*activeBackfill // the touch backfills
	waiting       int               // how many backfills have an error, or have postponed their sweep
	sendingRecent bool              // see isSendingRecentRows; as of the filling of queue

	secondSweeps  []*Backfill // the complete backfills that owe one; the next first
	sweepsPauseTo time.Time   // after one of those has failed

	readiness *readiness

	covered      map[string]bool          // captured tables; false if interrupted
	dropped      map[string]bool          // the dropped tables that still have an entry
	refreshEvery map[string]time.Duration // the captured tables with a periodic backfill

	// backoffs holds, by table, the pause after a read that was slow or exhausted the database
	// server's resources. The pause applies to all backfills of the table, because each of them
	// would put the same load on the server.
	backoffs         map[string]backoff
	lastFullBackfill map[string]*Backfill // by table, the last full backfill for all consumers
	next             time.Time            // earliest time for any page; see throttleNextPage
	rate             pace.Account         // enforces Config.Rate
	recentScans      *pace.Account        // enforces recentShare
	scanCooldowns    map[string]time.Time // by table; see noteScan
	lastHorizon      source.Horizon       // the newest one that this run has saved

	lastPoll   time.Time
	view       View // as of lastReload
	lastReload time.Time
}

// activeBackfill is an unfinished backfill: the part that is stored in Raft, plus scheduling and
// throttling state that is kept only in memory.
type activeBackfill struct {
	Backfill // updated as rows are published, and stored about once a second

	firstSeen  time.Time    // when the backfill was first loaded from Raft
	lastServed time.Time    // end of its last turn
	notBefore  time.Time    // no turn before this time
	rate       pace.Account // enforces Backfill.Rate

	limit          int           // size of the next page, adapted to the database's speed
	rowsThatFit    int           // rows that fit into a page, judging by the last one; 0: unknown
	overhead       time.Duration // overhead of a page, whatever its size; see adaptPageSize
	indexQueryTime time.Duration // total time of a touch backfill's index queries

	retryBackoff backoff // the backoff after a page that timed out or keeps failing
	failures     int     // consecutive failures to read the next page

	sweepPostponedReason string // why the sweep is postponed, as last stored
	insertCount          uint64 // the table's insert count as of quietSince; see mayHaveRecentInserts
	quietSince           time.Time
	lossFound            lossFound // see explainLoss

	end        tableEnd    // see hasCopiedAllPreexistingRows
	recentTurn *recentTurn // not stored yet
	inBatch    bool        // its last turn is not published or stored yet
	alone      bool        // its rows were in a batch that failed, so they join no other
	triedWhole bool        // see repairIfSmall
}

// backfillKey is the key of a backfill in schedule.backfills, which is normally the backfill's ID.
// An automatic backfill has no ID until it is first stored. Until then, the key is the table name.
type backfillKey struct {
	id    uint64
	table string
}

func scheduleKey(bf *Backfill) backfillKey {
	if bf.ID == 0 {
		return backfillKey{table: bf.Table}
	}
	return backfillKey{id: bf.ID}
}

// poll brings the schedule up to date. It visits no table while nothing changes.
func (s *schedule) poll(ctx context.Context) {
	view := s.Repository.View()
	sameTables := slicesx.Identical(view.Covered, s.view.Covered)
	same := sameTables && slicesx.Identical(view.Backfills, s.view.Backfills) && slicesx.Identical(view.Gaps, s.view.Gaps)

	if !sameTables {
		s.indexCapturedTables(view.Covered)
	}
	if !same || s.readiness.hasAnswer() || time.Since(s.lastReload) >= reloadPause(&view) {
		s.reloadBackfillsFromRaft(ctx, &view)
		s.view = view
		s.lastReload = time.Now()
	}
	s.saveHorizons(ctx, &view)

	s.queue = nil
	s.lastPoll = time.Now()
}

// reloadBackfillsFromRaft updates the schedule from the backfills and gaps that the cluster has
// stored.
func (s *schedule) reloadBackfillsFromRaft(ctx context.Context, view *View) {
	s.lastFullBackfill = lastFullBackfills(view.Backfills)
	stored := map[backfillKey]bool{}
	refreshed := map[string]bool{}
	// taken holds the gaps (missed changes) that already have a backfill, and so get no new one. A
	// canceled backfill counts too, because starting another would undo the cancellation.
	taken := map[source.Gap]bool{}
	// busy holds the tables whose missed changes are being backfilled right now. Newer gaps of such
	// a table wait for that backfill to end, so that a single further backfill repairs them all.
	busy := map[string]bool{}

	for i := range view.Backfills {
		bf := &view.Backfills[i]
		if bf.State == Done || bf.Kind == Truncate {
			continue
		}

		stored[scheduleKey(bf)] = true
		s.loadStoredBackfill(bf)
		if bf.Kind == Repair && bf.State == Running {
			busy[bf.Table] = true
		}
		if bf.State != Failed {
			for _, g := range bf.Gaps {
				taken[g] = true
			}
		}

		if bf.Kind == Refresh {
			refreshed[bf.Table] = true
			s.reschedulePeriodicBackfill(ctx, s.backfills[scheduleKey(bf)])
		}
	}
	maps.DeleteFunc(s.backfills, func(k backfillKey, b *activeBackfill) bool { return b.ID != 0 && !stored[k] })

	s.pruneBackfills(ctx, view)
	s.indexBackfills()
	s.indexSecondSweeps(view)

	now, later := s.gapsNeedingBackfill(s.dueGaps(view, taken), taken)
	maps.DeleteFunc(now, func(table string, _ []source.Gap) bool { return busy[table] })
	maps.DeleteFunc(later, func(table string, _ []source.Gap) bool { return busy[table] || now[table] != nil })
	s.scheduleGapBackfills(now)
	s.saveBlockedBackfills(ctx, later)
	s.restartOutrankedRepairs()
	s.planRecentStages()
	s.startPeriodicBackfills(ctx, refreshed)
}

// indexCapturedTables notes which tables are captured, and which have a periodic backfill.
func (s *schedule) indexCapturedTables(covered []source.Coverage) {
	s.covered = make(map[string]bool, len(covered))
	s.dropped = map[string]bool{}
	s.refreshEvery = map[string]time.Duration{}

	for _, c := range covered {
		if c.IsDropped() {
			s.dropped[c.Table] = true
			continue
		}

		s.covered[c.Table] = c.Until == ""
		if every := s.Refresh(c.Table); every != 0 {
			s.refreshEvery[c.Table] = every
		}
	}
}

// indexBackfills sets the fields that spare a turn from visiting all backfills.
func (s *schedule) indexBackfills() {
	s.touches = nil
	s.waiting = 0

	for _, b := range s.backfills {
		if b.Kind.CarriesChanges() {
			s.touches = append(s.touches, b)
		}
		isHeldUp := b.Error != "" || !b.Sent.IsZero()
		if b.State == Running && isHeldUp {
			s.waiting++
		}
	}
}

// pollPause returns the time between two polls.
func (s *schedule) pollPause() time.Duration {
	return max(pollInterval, time.Duration(len(s.backfills))*pollPausePerBackfill)
}

// reloadPause returns the time between two reloads of a state that has not changed. A reload visits
// every gap, and with "backfill: gaps", each table keeps its initial one.
func reloadPause(view *View) time.Duration {
	const pausePerGap = 2 * time.Millisecond
	return max(reloadInterval, time.Duration(len(view.Gaps))*pausePerGap)
}

// retryTime returns when a waiting backfill may try again. If thousands wait, the pause is longer
// than requested, or their attempts would keep the database busy.
func (s *schedule) retryTime(pause time.Duration) time.Time {
	const pausePerBackfill = 10 * time.Millisecond
	return time.Now().Add(max(pause, time.Duration(s.waiting)*pausePerBackfill))
}

// awaitWork waits until it is time for the next poll, or until a backfill can begin.
func (s *schedule) awaitWork(ctx context.Context) {
	select {
	case <-time.After(wait.ClockAlignedPause(s.pollPause())):
	case <-s.Wake:
	case <-ctx.Done():
	}
	s.lastPoll = time.Time{}
}

// awaitReload holds back a backfill that an operator has changed or deleted, and polls at once.
func (s *schedule) awaitReload(b *activeBackfill) {
	b.notBefore = time.Now().Add(pollInterval)
	s.lastPoll = time.Time{}
}

// loadStoredBackfill copies a backfill from Raft into the schedule, unless the schedule already has
// that revision. The backfill may have been written by another node, by an operator's command, or
// before the pipeline restarted.
func (s *schedule) loadStoredBackfill(bf *Backfill) {
	b := s.backfills[scheduleKey(bf)]
	isNewOrChanged := b == nil || b.Revision < bf.Revision
	if isNewOrChanged && !bf.Kind.CarriesChanges() {
		// An operator has started or changed this backfill, so end the table's backoff. The
		// operator may have fixed the cause of the backoff, for example by raising a resource limit
		// of the database server.
		delete(s.backoffs, bf.Table)
	}

	switch {
	case b == nil:
		s.backfills[scheduleKey(bf)] = &activeBackfill{Backfill: *bf, firstSeen: time.Now()}
	case b.Revision < bf.Revision:
		b.Backfill = *bf
		b.notBefore = time.Time{}
		b.sweepPostponedReason = ""
		b.recentTurn = nil
	}
}

// pickNextBackfill returns the backfill that has waited longest for a turn, or nil if none can run
// now. It orders the backfills only after a poll, and once each has had its turn.
func (s *schedule) pickNextBackfill(now time.Time) *activeBackfill {
	if b := s.popRunnable(now); b != nil {
		return b
	}

	s.sendingRecent = s.isSendingRecentRows()
	for _, b := range s.backfills {
		if s.canRun(b, now) {
			s.queue = append(s.queue, b)
		}
	}

	slices.SortFunc(s.queue, compareTurns)
	return s.popRunnable(now)
}

// compareTurns orders backfills by their last turn. Among new ones, touch backfills come first,
// because they carry changes that a user may be waiting for.
func compareTurns(a, b *activeBackfill) int {
	order := a.lastServed.Compare(b.lastServed)

	switch {
	case order != 0:
		return order
	case a.Kind.CarriesChanges() && !b.Kind.CarriesChanges():
		return -1
	case !a.Kind.CarriesChanges() && b.Kind.CarriesChanges():
		return 1
	}
	return cmp.Or(strings.Compare(a.Table, b.Table), cmp.Compare(a.ID, b.ID))
}

// popRunnable removes backfills from the queue until it finds one that can run now.
func (s *schedule) popRunnable(now time.Time) *activeBackfill {
	for len(s.queue) > 0 {
		b := s.queue[0]
		s.queue = s.queue[1:]

		// A throttled backfill would block others that could run now.
		if s.canRun(b, now) && s.nextPageAllowedAt(b).Sub(now) <= pollInterval && !s.isHeld(&b.Backfill) {
			return b
		}
	}
	return nil
}

// canRun reports whether a backfill is due for a turn, unless it is throttled.
func (s *schedule) canRun(b *activeBackfill, now time.Time) bool {
	isCaptured := s.covered[b.Table] || b.Tenants != nil
	if b.State != Running || b.inBatch || now.Before(b.notBefore) || !isCaptured || now.Before(s.nextPageDueTime(&b.Backfill)) {
		return false
	}
	if s.isInScanCooldown(&b.Backfill, now) {
		return false
	}
	return !s.mustWaitForRunningTouch(&b.Backfill) && !s.mustWaitForTransactions(b, now) && !s.mustPostponeWholeTable(b, now)
}

// upcomingTables returns the tables of the next n turns, as far as they are known.
func (s *schedule) upcomingTables(n int) []string {
	return slicesx.Map(s.queue[:min(n, len(s.queue))], func(b *activeBackfill) string { return b.Table })
}

// mustWaitForRunningTouch reports whether bf must wait for a running touch backfill of the same
// table. (A touch backfill republishes the rows that a change to another table affects.) While bf
// waits, QueueTouchBackfill merges further changes into bf instead of storing a backfill for each.
func (s *schedule) mustWaitForRunningTouch(bf *Backfill) bool {
	if bf.Kind.policy().start != inLine || bf.Since != 0 {
		return false
	}
	for _, b := range s.touches {
		// Wait for a similar backfill b that has already started.
		//
		// Do not wait if b is failing and has a WHERE condition. Kafka may be rejecting one of b's
		// rows, and bf may not select that row. If b has no WHERE condition, bf would fail on the
		// same row, so it waits.
		mayFailAlone := b.Error != "" && b.Kind == Touch
		if b.Since != 0 && b.State == Running && !mayFailAlone && b.canMergeWith(bf) {
			return true
		}
	}
	return false
}

// saveProgress stores the progress of a backfill.
func (s *schedule) saveProgress(ctx context.Context, b *activeBackfill) error {
	stored, err := s.Repository.Save(ctx, b.Backfill, nil)
	if err == nil {
		s.recordSaved(b, stored)
	}
	return err
}

// recordSaved updates the schedule after b was stored, which may have given it an ID or deleted it.
func (s *schedule) recordSaved(b *activeBackfill, stored Backfill) {
	delete(s.backfills, scheduleKey(&b.Backfill))

	b.Backfill = stored
	if stored.State != "" {
		s.backfills[scheduleKey(&b.Backfill)] = b
	}
}
