package dependency

import (
	"cmp"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

const (
	// repeatBurst is the debt, in database time, that all busy tables together may have. Repeats
	// are looked up at once up to half of it, and deferred rows up to all, so that those go first.
	repeatBurst = time.Second
	// defaultDocumentCost applies until a store has measured its StoreLoad.DocumentCost.
	defaultDocumentCost = 20 * time.Microsecond
	// maxChargedLookup caps the time that an indexed lookup is charged. A longer one has probably
	// waited for a lock, which must not defer rows for many times as long.
	maxChargedLookup = time.Second
)

// lane is a kind of deferred row. Each lane of each table of each store has its own debt and its
// own rows, so that it holds up no other.
type lane uint64

const (
	smallLane lane = iota
	touchLane      // the update has probably changed nothing that the store reads
	largeLane      // the row has many documents
	firstLane      // no repeat: its debt is only that of scans, and not part of the budget
	lanes
)

// turnsOf returns the key in deferredRows.turns, which all tables of a generation share.
func (l lane) turnsOf(e *tableDependency) setID {
	return setID{lookupID: lookupID{Group: e.id.Group}, lane: l}
}

// isOverdrawn reports whether the repeats of a lane have used up their part of burst.
func (d *deferredRows) isOverdrawn(e *tableDependency, n lane, burst time.Duration) bool {
	return d.pause(e, n, burst) > 0
}

// pause returns how long the lane will stay overdrawn.
func (d *deferredRows) pause(e *tableDependency, n lane, burst time.Duration) time.Duration {
	if n == firstLane {
		return e.usage.debts[n].Pause(0)
	}
	return e.usage.debts[n].Pause(burst / time.Duration(max(1, d.budget.Debtors())))
}

// mustDefer reports whether a repeat has to wait. A large one is left to the worker for deferred
// rows even if its turn has come, so that it holds up no first change.
func (d *deferredRows) mustDefer(e *tableDependency, load StoreLoad, n lane) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	// New repeats must not take every turn of a slow store from the deferred rows.
	queued := d.sets[setID{lookupID: e.id, lane: n}] != nil && !load.Throttled
	return n == largeLane || queued || load.Backlog > 0 || d.isOverdrawn(e, n, repeatBurst/2)
}

// charge takes from the budget the time of a repeat's lookup, and of loading its documents.
func (d *deferredRows) charge(l *lookup, load StoreLoad) {
	if l.lane == firstLane && l.edge.lookup.Scans {
		l.edge.usage.debts[firstLane].ChargeSince(time.Now().Add(-l.took), l.took)
	}
	if l.lane == firstLane {
		return
	}

	loads := time.Duration(l.found+l.delayed) * cmp.Or(load.DocumentCost, defaultDocumentCost)
	took := l.took
	if !l.edge.lookup.Scans {
		took = min(took, maxChargedLookup)
	}

	if l.isLarge() {
		l.lane = largeLane
	}
	l.edge.usage.debts[l.lane].Charge(took + loads)

	d.mu.Lock()
	defer d.mu.Unlock()

	id := l.lane.turnsOf(l.edge)
	d.turns[id] = turns{lastSeq: max(d.turns[id].lastSeq, l.lastSeq), messages: d.turns[id].messages + l.found}
}

// turns describes the repeats of a lane that the store may not have applied yet.
type turns struct {
	lastSeq  int64
	messages int
}

// mustWait reports whether a set's next turn waits for its lane's debt, or for the store to catch
// up with the previous repeats.
func (d *deferredRows) mustWait(s *deferredSet, e *tableDependency, load StoreLoad) bool {
	pause := d.pause(e, s.id.lane, repeatBurst)
	s.longestPause = max(s.longestPause, pause)

	// Only a backlog that includes the previous repeat counts. Otherwise a store that always lags a
	// little would never get these rows.
	id := s.id.turnsOf(e)
	if load.Backlog == 0 || load.Backlog > d.turns[id].lastSeq {
		d.turns[id] = turns{lastSeq: d.turns[id].lastSeq}
		return pause > 0
	}

	// A run keeps up a backlog on purpose, and a few messages overtake it.
	return pause > 0 || d.activeRuns(s.id.Group) == 0 || d.turns[id].messages >= pace.Combined
}
