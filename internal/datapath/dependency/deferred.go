package dependency

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// maxDeferredBytes limits the deferred rows of a pipeline, which Raft holds as one value. That is
// about 24,000 rows with an integer key.
const maxDeferredBytes = 256 << 10

// StoreLoad says how much work a generation can take.
type StoreLoad struct {
	// Backlog is the seq of the oldest unfinished message; 0 if the store does not lag.
	Backlog      int64
	DocumentCost time.Duration // the database time to load one document; 0 if unknown
	// Paused defers all lookups, and Throttled the large ones. Both hold the deferred rows.
	Paused, Throttled bool
}

// lookupID identifies a lookup across runs of the pipeline. It is stored.
type lookupID struct {
	Group string `json:"group"`
	Table string `json:"table"`
	Hash  uint64 `json:"hash"`
}

func newLookupID(e *tableDependency) lookupID {
	l := e.lookup
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q %q", e.gen.Group, e.table, l.SQL, l.Step, l.Inputs, l.Types))
	return lookupID{Group: e.gen.Group, Table: e.table, Hash: binary.BigEndian.Uint64(hash[:])}
}

type setID struct {
	lookupID
	lane
	serial uint64 // tells the runs of a lookup apart; 0 for any other set
}

func (id setID) isRun() bool { return id.serial != 0 }

// deferredRows holds the changed rows whose lookups wait for the pipeline's budget, or for their
// store, or are large. Further changes of such a row cost nothing.
type deferredRows struct {
	budget  *pace.Budget // see Config.RepeatShare
	rate    sharedRate   // see Config.Rate
	changed wait.Signal

	mu      sync.Mutex
	sets    map[setID]*deferredSet
	bytes   int
	dirty   bool            // the rows differ from those in Raft
	unsaved []*job          // they hold the checkpoint until Raft has their rows
	turns   map[setID]turns // see turnsOf

	runs       []*deferredSet // those of sets that are runs
	lastSerial uint64
	nextStep   map[string]time.Time // by consumer group: see expectStep
}

// deferredSet holds the deferred rows of one lookup and lane, or those of one run: see large.go.
type deferredSet struct {
	id   setID
	rows []*deferredRow // oldest first; a row stays until its messages are published
	// waiting lacks the rows that are being looked up. If such a row changes, the lookup may miss
	// that change, so the row is added a second time.
	waiting  map[string]*deferredRow
	bytes    int
	evicted  bool // a pass must replace the rows, to make room
	column   string
	batch    int // rows for the next lookup
	singles  int // so many rows are looked up one by one, because together they were large
	readyAt  time.Time
	released time.Time // rows that were deferred until then wait for nothing

	longestPause time.Duration // that the budget has demanded before a turn

	flow flow // of a run, or of firstLane
	run  runState
}

type deferredRow struct {
	values            string // encoded by encodeRow
	changed, deferred time.Time
	committed         time.Time // see Waiting.Committed; changed is when the pipeline read the change
	repeats           int       // how often it was deferred again while it waited
}

// add defers a job's rows. If they do not fit, it evicts the largest set, and retry reports whether
// that set is another one.
func (d *deferredRows) add(j *job, laneOf func(row string) lane) (added, retry bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.changed.Broadcast()

	for _, values := range slices.Sorted(maps.Keys(j.rows)) {
		id := d.setFor(j, values, laneOf(values))
		row := deferredRow{values: values, changed: j.created, deferred: time.Now(), committed: j.committed}
		if !d.addRow(id, row, j.column) {
			return false, d.evictLargest(id, len(values)) != id
		}
	}

	d.unsaved = append(d.unsaved, j)
	return true, false
}

// evictLargest evicts the set that would be the largest if the given one grew by some bytes.
func (d *deferredRows) evictLargest(growing setID, bytes int) setID {
	largest := cmp.Or(d.sets[growing], &deferredSet{id: growing})
	bytes += largest.bytes
	for _, s := range d.sets {
		if s.bytes > bytes {
			largest, bytes = s, s.bytes
		}
	}

	largest.evicted = true
	return largest.id
}

// addRow adds a row to a set, or merges it with the same row there. It reports whether it fits.
func (d *deferredRows) addRow(id setID, row deferredRow, column string) bool {
	s := d.sets[id]
	if s == nil {
		s = &deferredSet{id: id, waiting: map[string]*deferredRow{}, batch: 1, flow: d.rate.newFlow()}
	}
	s.column = cmp.Or(column, s.column)

	if known := s.waiting[row.values]; known != nil {
		known.repeats++
		known.changed = timex.Earlier(known.changed, row.changed)
		known.deferred = timex.Earlier(known.deferred, row.deferred)
		known.committed = timex.Earlier(known.committed, row.committed)
		return true
	}
	if d.bytes+len(row.values) > maxDeferredBytes {
		return false
	}

	if len(s.rows) == 0 && id.isRun() {
		d.runs = append(d.runs, s)
	}
	d.sets[id] = s
	s.rows = append(s.rows, &row)
	s.waiting[row.values] = &row

	s.bytes += len(row.values)
	d.bytes += len(row.values)
	d.dirty = true
	return true
}

// take starts the lookup of a set's n oldest rows. The caller holds d.mu, and then calls finish or
// putBack.
func (s *deferredSet) take(n int) (rows []string) {
	for _, row := range s.rows[:min(n, len(s.rows))] {
		delete(s.waiting, row.values)
		rows = append(rows, row.values)
	}
	return rows
}

func oldestChange(rows []*deferredRow) time.Time {
	return slices.MinFunc(rows, func(a, b *deferredRow) int { return a.changed.Compare(b.changed) }).changed
}

// finish removes the n rows that were taken from a set. Those in again get another turn.
func (d *deferredRows) finish(s *deferredSet, n int, again []string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.removeRows(s, n)
	for _, values := range again {
		now := time.Now()
		d.addRow(s.id, deferredRow{values: values, changed: now, deferred: now, committed: now}, "") // it has just made room
	}
	d.dropIfEmpty(s)
}

// removeRows removes the n oldest rows of a set. The caller then calls dropIfEmpty.
func (d *deferredRows) removeRows(s *deferredSet, n int) {
	for _, row := range s.rows[:n] {
		d.bytes -= len(row.values)
		s.bytes -= len(row.values)
	}
	s.rows = slices.Delete(s.rows, 0, n)
	s.singles = max(0, s.singles-n)

	d.dirty = true
	d.changed.Broadcast()
}

func (d *deferredRows) dropIfEmpty(s *deferredSet) {
	if len(s.rows) == 0 {
		delete(d.sets, s.id)
		d.runs = slices.DeleteFunc(d.runs, func(run *deferredSet) bool { return run == s })
	}
}

// putBack lets the rows that were taken from a set wait for a retry.
func (d *deferredRows) putBack(s *deferredSet, pause time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	s.readyAt = time.Now().Add(pause)

	// A row that has changed during the lookup is in the set twice.
	clear(s.waiting)
	s.rows = slices.DeleteFunc(s.rows, func(row *deferredRow) bool {
		if s.waiting[row.values] != nil {
			d.bytes -= len(row.values)
			s.bytes -= len(row.values)
			return true
		}
		s.waiting[row.values] = row
		return false
	})
}

// HasDeferredRows reports whether a generation has rows that were deferred until the given time,
// and whose messages are not published yet. With release, those rows stop waiting for the budget.
func (t *Tracker) HasDeferredRows(group string, until time.Time, release bool) (has bool) {
	d := t.deferred
	d.mu.Lock()
	defer d.mu.Unlock()

	for id, s := range d.sets {
		if id.Group != group || s.rows[0].deferred.After(until) {
			continue
		}

		has = true
		if release && until.After(s.released) {
			s.released = until
			d.changed.Broadcast()
		}
	}
	return has
}
