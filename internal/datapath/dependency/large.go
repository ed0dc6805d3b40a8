package dependency

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// maxActiveRuns limits the runs of a generation that hold keys at the same time. With one, a row
// with millions of documents would hold up all rows with thousands.
const maxActiveRuns = 4

// runState is the state of a run. A run is a deferredSet for one large lookup. It has a single row,
// so that small rows do not wait for it, unless the lookup scans a table: see runFor.
type runState struct {
	// started is set once the run may have read rows. It could then miss a further change of its
	// row, so that change goes to a second run, which waits for this one.
	started bool
	active  bool // a runner has the set
	cursor  cursor
	unsent  int // see Deferred.Unsent
}

func (s *deferredSet) isLarge() bool { return s.run.started || s.id.lane == firstLane }

func (d *deferredRows) newRunID(id lookupID, n lane) setID {
	d.lastSerial++
	return setID{lookupID: id, lane: n, serial: d.lastSerial}
}

// runsOf returns the runs that have a row of a lookup: one that has started, and one that has not.
// Either may be nil.
func (d *deferredRows) runsOf(id lookupID, row string) (started, next *deferredSet) {
	for _, s := range d.runs {
		switch {
		case s.id.lookupID != id || s.waiting[row] == nil:
		case s.run.started:
			started = s
		default:
			next = s
		}
	}
	return started, next
}

// hasRunFor reports whether one of a job's rows is known to be large, because it has a run.
func (d *deferredRows) hasRunFor(j *job) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	for row := range j.rows {
		if started, next := d.runsOf(j.group.edge.id, row); started != nil || next != nil {
			return true
		}
	}
	return false
}

// hasRoomFor reports whether a job's rows would leave half of the room to others.
func (d *deferredRows) hasRoomFor(j *job) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	bytes := d.bytes
	for row := range j.rows {
		bytes += len(row)
	}
	return bytes <= maxDeferredBytes/2
}

// setFor returns the set for a row of a job. It prefers one that has the row already.
func (d *deferredRows) setFor(j *job, row string, n lane) setID {
	e := j.group.edge
	started, next := d.runsOf(e.id, row)
	if started != nil || next != nil || j.tooLarge && needsRun(e, len(j.rows)) {
		return d.runFor(e, row, n)
	}

	first := setID{lookupID: e.id, lane: firstLane}
	if s := d.sets[first]; s != nil && s.waiting[row] != nil {
		return first
	}
	return setID{lookupID: e.id, lane: n}
}

// needsRun reports whether rows that are large together get a run. Otherwise they are looked up
// apart, which for a lookup that scans would take a scan for each.
func needsRun(e *tableDependency, rows int) bool { return rows == 1 || e.lookup.Scans }

// runFor returns the run that will look up a large row from lane n. It has not started.
func (d *deferredRows) runFor(e *tableDependency, row string, n lane) setID {
	started, next := d.runsOf(e.id, row)
	if next != nil {
		return next.id
	}
	if started != nil || n != firstLane {
		n = largeLane
	}

	takesMore := func(s *deferredSet) bool {
		return e.lookup.Scans && s.id.lookupID == e.id && s.id.lane == n && !s.run.started && len(s.rows) < maxRows
	}
	if at := slices.IndexFunc(d.runs, takesMore); at >= 0 {
		return d.runs[at].id
	}
	return d.newRunID(e.id, n)
}

// narrowDown handles the n rows that were taken from a set, and have turned out to be large.
func (d *deferredRows) narrowDown(s *deferredSet, e *tableDependency, n int) {
	if !needsRun(e, n) {
		d.putBack(s, 0)
		s.singles = n
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	rows := slices.Clone(s.rows[:n])
	d.removeRows(s, n)
	for _, row := range rows {
		id := d.runFor(e, row.values, s.id.lane)
		d.addRow(id, *row, s.column) // it has just made room
		slices.SortStableFunc(d.sets[id].rows, func(a, b *deferredRow) int { return a.deferred.Compare(b.deferred) })
	}
	d.dropIfEmpty(s)
}

// activate reports whether a run's turn has come. If so, the caller must start a runner.
func (d *deferredRows) activate(s *deferredSet, e *tableDependency, load StoreLoad) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if load.Paused || load.Throttled || d.activeRuns(s.id.Group) >= maxActiveRuns {
		return false
	}

	if !s.run.started {
		isRunning := func(row *deferredRow) bool {
			started, _ := d.runsOf(e.id, row.values)
			return started != nil
		}
		if slices.ContainsFunc(s.rows, isRunning) {
			return false
		}

		// The budget delays only the start. Spreading the run itself would leave all of its
		// documents stale for longer, and save nothing.
		if !s.isReleased() && d.mustWait(s, e, load) {
			d.expectStep(s, d.pause(e, s.id.lane, repeatBurst))
			return false
		}
	}

	s.run.started = true
	s.run.active = true
	return true
}

func (d *deferredRows) activeRuns(group string) int {
	return len(slicesx.Filter(d.runs, func(s *deferredSet) bool { return s.run.active && s.id.Group == group }))
}

func (s *deferredSet) isReleased() bool { return !s.rows[0].deferred.After(s.released) }

// isSuperseded reports whether all rows of a started run have changed again.
func (d *deferredRows) isSuperseded(s *deferredSet) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return slicesx.All(s.rows, func(row *deferredRow) bool {
		_, next := d.runsOf(s.id.lookupID, row.values)
		return next != nil
	})
}

// update changes the fields of a set that d.mu guards.
func (d *deferredRows) update(edit func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	edit()
}
