package dependency

import (
	"cmp"
	"time"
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

// lane is a kind of repeat. Each lane of each table of each store has its own debt and its own
// deferred rows, so that it holds up no other.
type lane uint64

const (
	smallLane lane = iota
	touchLane      // the update has probably changed nothing that the store reads
	largeLane      // the row has many documents
	lanes
)

// turnsOf returns the key in deferredRows.lastSeq, which all tables of a generation share.
func (n lane) turnsOf(e *tableDependency) setID { return setID{lookupID{Group: e.id.Group}, n} }

// isOverdrawn reports whether the repeats of a lane have used up their part of burst.
func (d *deferredRows) isOverdrawn(e *tableDependency, n lane, burst time.Duration) bool {
	return d.pause(e, n, burst) > 0
}

// pause returns how long the lane will stay overdrawn.
func (d *deferredRows) pause(e *tableDependency, n lane, burst time.Duration) time.Duration {
	return e.usage.repeats[n].Pause(burst / time.Duration(max(1, d.budget.Debtors())))
}

// mustDefer reports whether a repeat has to wait. A large one is left to the worker for deferred
// rows even if its turn has come, so that it holds up no first change.
func (d *deferredRows) mustDefer(e *tableDependency, load StoreLoad, n lane) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	// New repeats must not take every turn of a slow store from the deferred rows.
	queued := d.sets[setID{e.id, n}] != nil && !load.Throttled
	return d.enabled.Load() && (n == largeLane || queued || load.Backlog > 0 || d.isOverdrawn(e, n, repeatBurst/2))
}

// charge takes from the budget the time of a repeat's lookup, and of loading its documents.
func (d *deferredRows) charge(l *lookup, load StoreLoad) {
	if !d.enabled.Load() {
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
	l.edge.usage.repeats[l.lane].Charge(took + loads)
	d.mu.Lock()
	defer d.mu.Unlock()
	sent := l.lane.turnsOf(l.edge)
	d.lastSeq[sent] = max(d.lastSeq[sent], l.lastSeq)
}
