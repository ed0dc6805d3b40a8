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
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// schedule knows the backfills of a run, and which one has the next turn.
type schedule struct {
	Config

	count     func(ctx context.Context, table string) (int64, error) // returns the approximate number of rows
	backfills map[string]*active                                     // by key
	settler   *settler
	asked     time.Time           // when the settler got the request that it has not answered yet; zero: there is none
	unsettled *kafkasync.Fault    // what keeps the settler from answering, if an operator can help
	closable  map[source.Gap]bool // gaps whose open transactions have ended, so that a backfill can close them
	early     map[string]bool     // tables with an ended gap that is not closable yet
	covered   map[string]bool     // tables that are known; false if their coverage is interrupted
	rests     map[string]rest     // by table, the pause after a page that took long, or for which the server had no room: another backfill would need as much
	complete  map[string]Backfill // by table, the last backfill of all its rows for all consumers
	next      time.Time           // no page of any table before this time; see pace
	lastPoll  time.Time
}

// active is a stored backfill that has not ended, and what only this run knows of it.
type active struct {
	Backfill // counts rows as they are published; stored after each turn

	adopted    time.Time     // when this run learned of it
	lastServed time.Time     // end of its last turn
	notBefore  time.Time     // no turn before this time
	next       time.Time     // no page before this time; see pace
	limit      int           // rows of the next page, according to the database's speed
	fits       int           // how many rows fit into a page, according to the last one; 0: not known
	fixed      time.Duration // how long a page takes however few rows it has; see resize
	searched   time.Duration // how long the database has searched touched rows
	slow       rest          // the pause after a page that took too long, or that fails again and again
	failures   int           // how often the next page could not be read
	held       string        // why its sweep waits, as it was last stored
	created    uint64        // how many rows of its table had been created at quietSince; see grows
	quietSince time.Time
	end        tableEnd // see passedEnd
}

// key identifies a stored backfill by its ID. One that closes gaps is not stored at first, and identified by its table.
func key(one *Backfill) string {
	if one.ID == 0 {
		return "gap " + one.Table
	}
	return "id " + strconv.FormatUint(one.ID, 10)
}

// poll updates the backfills from those, and from the gaps, that the cluster has stored.
func (s *schedule) poll(ctx context.Context) {
	s.lastPoll = time.Now()
	view := s.Store.View()
	s.covered = map[string]bool{}
	for _, c := range view.Covered {
		if _, dropped := c.Dropped(); !dropped {
			s.covered[c.Table] = c.Until == ""
		}
	}
	s.complete = map[string]Backfill{}
	stored, refreshed := map[string]bool{}, map[string]bool{}
	taken := map[source.Gap]bool{} // gaps of a stored backfill: it will close them, or was canceled
	busy := map[string]bool{}      // tables with a backfill that closes gaps: the next one closes those that it does not know, all at once
	for i := range view.Backfills {
		one := &view.Backfills[i]
		if one.State == Done {
			if one.closesGaps() && !one.Ended.Before(s.complete[one.Table].Ended) {
				s.complete[one.Table] = *one
			}
			continue
		}
		stored[key(one)] = true
		s.adopt(one)
		busy[one.Table] = busy[one.Table] || one.Why == Closing && one.State == Running
		if one.State != Failed {
			for _, g := range one.Gaps {
				taken[g] = true
			}
		}
		if one.Why == Refresh {
			refreshed[one.Table] = true
			s.reschedule(ctx, s.backfills[key(one)])
		}
	}
	maps.DeleteFunc(s.backfills, func(k string, b *active) bool { return b.ID != 0 && !stored[k] })
	s.forget(ctx, &view)
	s.forgetRecords(ctx, &view)
	now, later := s.unclosed(view.Gaps, taken)
	maps.DeleteFunc(now, func(table string, _ []source.Gap) bool { return busy[table] })
	maps.DeleteFunc(later, func(table string, _ []source.Gap) bool { return busy[table] || now[table] != nil })
	s.beginClosing(now)
	s.reportUnsettled(ctx, later)
	s.beginRefreshes(ctx, refreshed)
}

// awaitWork waits until it is time for the next poll, or until a backfill can begin.
func (s *schedule) awaitWork(ctx context.Context) {
	timer := time.NewTimer(wait.Aligned(pollEvery))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.Wake:
	case <-ctx.Done():
	}
	s.lastPoll = time.Time{}
}

// adopt takes over a backfill as another node, an earlier run or an operator has stored it.
func (s *schedule) adopt(one *Backfill) {
	b := s.backfills[key(one)]
	if one.Why != Touched && (b == nil || b.Revision < one.Revision) {
		delete(s.rests, one.Table) // an operator has changed the backfill, and may have raised the server's limits too
	}
	switch {
	case b == nil:
		s.backfills[key(one)] = &active{Backfill: *one, adopted: time.Now()}
	case b.Revision < one.Revision:
		b.Backfill, b.notBefore, b.held = *one, time.Time{}, ""
	}
}

// pick returns the backfill that has waited longest for a turn; nil if none can run now.
func (s *schedule) pick(now time.Time) *active {
	var best *active
	for _, b := range s.backfills {
		if b.State != Running || now.Before(b.notBefore) || now.Before(s.due(&b.Backfill)) || !s.covered[b.Table] || s.lookedUp(&b.Backfill) || s.tooEarly(b, now) {
			continue
		}
		if s.allowed(b).Sub(now) > pollEvery { // its turn would begin with a wait, and others may not have to
			continue
		}
		if best == nil || b.lastServed.Before(best.lastServed) || b.lastServed.Equal(best.lastServed) && b.Table < best.Table {
			best = b
		}
	}
	return best
}

// lookedUp reports whether touched rows of the same table are being looked up already. Then one does not begin yet, so that LookUp can add
// the rows that are touched meanwhile, instead of storing a backfill for each touch.
func (s *schedule) lookedUp(one *Backfill) bool {
	if one.Why != Touched || one.Since != 0 {
		return false
	}
	for _, b := range s.backfills {
		// Kafka may refuse one of the selected rows: that must not keep the others waiting. A backfill of all rows would meet the same refused
		// row, so waiting for it costs nothing.
		if b.Since != 0 && b.State == Running && (b.Error == "" || !b.selects()) && b.joins(one) {
			return true
		}
	}
	return false
}

// save stores the progress of a backfill.
func (s *schedule) save(ctx context.Context, b *active, closed []source.Gap) error {
	before := key(&b.Backfill)
	stored, err := s.Store.Save(ctx, b.Backfill, closed)
	if err != nil {
		return err
	}
	delete(s.backfills, before)
	if b.Backfill = stored; stored.State != "" {
		s.backfills[key(&b.Backfill)] = b
	}
	return nil
}

// refreshRows is a page of a refresh. Its pages are spread over the time of the rule.
const refreshRows = 1000

// beginRefreshes begins the first round for tables whose rule has a refresh time.
func (s *schedule) beginRefreshes(ctx context.Context, begun map[string]bool) {
	now := time.Now()
	for _, table := range slices.Sorted(maps.Keys(s.covered)) {
		every := s.Refresh(table)
		if every == 0 || begun[table] || !s.covered[table] {
			continue
		}
		if err := s.Store.Ready(ctx, false); err != nil {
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
		one, err := s.Store.Save(ctx, Backfill{Table: table, Why: Refresh, State: Running, Began: now, Total: total}, nil)
		if err != nil {
			s.Logger.DebugContext(ctx, "a recurring backfill (refresh) could not be saved", "table", table, "err", err)
			return
		}
		s.backfills[key(&one)] = &active{Backfill: one}
	}
}

// due returns when the next page of a refresh is due; other backfills are always due.
func (s *schedule) due(one *Backfill) time.Time {
	every := s.Refresh(one.Table)
	if one.Why != Refresh || every == 0 {
		return time.Time{}
	}
	if one.Total < 0 && one.Rows == 0 { // the table could not be counted, and the first page says why
		return one.Began
	}
	pages := max(1, (one.Total+refreshRows-1)/refreshRows)
	at := min(float64(pages), float64(one.Rows/refreshRows)+phase(one.Table))
	return one.Began.Add(time.Duration(float64(every) * at / float64(pages)))
}

// phase returns a fixed number from 0 up to 1 for each table, which spreads the refreshes of tables over the time between two pages.
func phase(table string) float64 {
	h := fnv.New32a()
	h.Write([]byte(table)) // never fails
	return float64(h.Sum32()) / (1 << 32)
}

// nextRound returns when a refresh begins again. If more than one round is overdue, the missed ones are skipped.
func (s *schedule) nextRound(one *Backfill, now time.Time) time.Time {
	next := one.Began.Add(s.Refresh(one.Table))
	if next.Before(now.Add(-s.Refresh(one.Table))) {
		return now
	}
	return next
}

// reschedule plans the next round of a refresh after an operator has canceled the present one, and lets it begin now if the time of its
// rule was shortened since it was planned.
func (s *schedule) reschedule(ctx context.Context, b *active) {
	every, now, one := s.Refresh(b.Table), time.Now(), &b.Backfill
	switch {
	case every == 0:
		return // forget removes it
	case one.State == Canceled:
		one.restart()
		one.State, one.Ended = Running, time.Time{}
		if !one.Began.After(now) { // else no round was under way
			one.Began = one.Began.Add(every)
		}
		if one.Began.Before(now) {
			one.Began = now.Add(every)
		}
	case one.Since == 0 && one.Began.After(now.Add(every)):
		one.Began = now
	default:
		return
	}
	if err := s.save(ctx, b, nil); err != nil {
		s.Logger.DebugContext(ctx, "the start time of a recurring backfill (refresh) could not be saved", "table", one.Table, "err", err)
	}
}
