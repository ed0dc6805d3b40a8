package dependency

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// maxDeferredBytes limits the deferred rows of a pipeline, which Raft holds as one value. That
	// is about 24,000 rows with an integer key.
	maxDeferredBytes = 256 << 10
	// repeatBurst is the database time that an idle budget saves up. Repeats are looked up at once
	// while half of it is left, and deferred rows while any is, so that those go first.
	repeatBurst = time.Second
	// defaultDocumentCost applies until a store has measured its StoreLoad.DocumentCost.
	defaultDocumentCost = 20 * time.Microsecond
	// maxChargedLookup caps the time that one lookup is charged. A longer one has probably waited
	// for a lock, which must not defer rows for many times as long.
	maxChargedLookup = time.Second
)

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

// deferredRows holds the changed rows whose lookups wait for the pipeline's budget, or for their
// store. Further changes of such a row cost nothing.
type deferredRows struct {
	share   float64     // see Config.RepeatShare
	enabled atomic.Bool // all nodes know deferred rows
	changed wait.Signal

	mu      sync.Mutex
	sets    map[lookupID]*deferredSet
	bytes   int
	dirty   bool             // the rows differ from those in Raft
	unsaved []*job           // they hold the checkpoint until Raft has their rows
	paidAt  time.Time        // when the budget is no longer overdrawn
	lastSeq map[string]int64 // by group, of the messages of its last repeat
	// blocked is the group of the oldest set, while that set waits for its store. A repeat that
	// overtakes it reserves as much of the budget for the oldest set as it has used. Otherwise one
	// large row could take the whole budget after each small turn of a slow store.
	blocked       string
	reservedUntil time.Time
}

// deferredSet holds the deferred rows of one lookup.
type deferredSet struct {
	id   lookupID
	rows []*deferredRow // oldest first; a row stays until its messages are published
	// waiting lacks the rows that are being looked up. If such a row changes, the lookup may miss
	// that change, so the row is added a second time.
	waiting  map[string]*deferredRow
	column   string
	batch    int // rows for the next lookup
	readyAt  time.Time
	released time.Time // rows that were deferred until then wait for nothing
}

type deferredRow struct {
	values            string // encoded by encodeRow
	changed, deferred time.Time
}

// add defers a job's rows, and returns false if they do not fit.
func (d *deferredRows) add(j *job) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.changed.Broadcast()
	for _, values := range slices.Sorted(maps.Keys(j.rows)) {
		if !d.addRow(j.group.edge.id, values, j.column, j.created) {
			return false
		}
	}
	d.unsaved = append(d.unsaved, j)
	return true
}

func (d *deferredRows) addRow(id lookupID, values, column string, changed time.Time) bool {
	s := d.sets[id]
	if s == nil {
		s = &deferredSet{id: id, waiting: map[string]*deferredRow{}, batch: 1}
	}
	s.column = cmp.Or(column, s.column)
	if row := s.waiting[values]; row != nil {
		if changed.Before(row.changed) {
			row.changed = changed
		}
		return true
	}
	if d.bytes+len(values) > maxDeferredBytes {
		return false
	}
	row := &deferredRow{values, changed, time.Now()}
	s.rows, s.waiting[values] = append(s.rows, row), row
	d.sets[id], d.bytes, d.dirty = s, d.bytes+len(values), true
	return true
}

// take starts the lookup of a set's n oldest rows, and returns them with their oldest change. The
// caller holds d.mu, and then calls finish or putBack.
func (s *deferredSet) take(n int) (rows []string, changed time.Time) {
	taken := s.rows[:min(n, len(s.rows))]
	for _, row := range taken {
		delete(s.waiting, row.values)
		rows = append(rows, row.values)
	}
	return rows, oldestChange(taken)
}

func oldestChange(rows []*deferredRow) time.Time {
	return slices.MinFunc(rows, func(a, b *deferredRow) int { return a.changed.Compare(b.changed) }).changed
}

// finish removes the n rows that were taken from a set. The set's next lookup follows after pause.
func (d *deferredRows) finish(s *deferredSet, n int, pause time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, row := range s.rows[:n] {
		d.bytes -= len(row.values)
	}
	if s.rows, s.readyAt, d.dirty = slices.Delete(s.rows, 0, n), time.Now().Add(pause), true; len(s.rows) == 0 {
		delete(d.sets, s.id)
	}
	d.changed.Broadcast()
}

// putBack lets the rows that were taken from a set wait for a retry.
func (d *deferredRows) putBack(s *deferredSet) {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(s.waiting)
	s.readyAt, s.rows = time.Now().Add(retryAfter), slices.DeleteFunc(s.rows, func(row *deferredRow) bool {
		if s.waiting[row.values] != nil {
			d.bytes -= len(row.values)
			return true
		}
		s.waiting[row.values] = row
		return false
	})
}

// mustDefer reports whether a repeat has to wait.
func (d *deferredRows) mustDefer(load StoreLoad) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.enabled.Load() && (load.Backlog > 0 || time.Now().Before(d.reservedUntil) || time.Since(d.paidAt) < d.timeToEarn(repeatBurst/2))
}

// charge takes from the budget the time of a repeat's lookup, and of loading its documents.
func (d *deferredRows) charge(l *lookup, load StoreLoad) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if full := time.Now().Add(-d.timeToEarn(repeatBurst)); d.paidAt.Before(full) || !d.enabled.Load() {
		d.paidAt = full
	}
	cost := min(l.took, maxChargedLookup) + time.Duration(l.found)*cmp.Or(load.DocumentCost, defaultDocumentCost)
	d.paidAt = d.paidAt.Add(d.timeToEarn(cost))
	group := l.edge.id.Group
	d.lastSeq[group] = max(d.lastSeq[group], l.lastSeq)
	if d.blocked != "" && d.blocked != group {
		d.reservedUntil = d.paidAt.Add(d.timeToEarn(cost))
	}
}

func (d *deferredRows) timeToEarn(cost time.Duration) time.Duration {
	return time.Duration(float64(cost) / d.share)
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
		if has = true; release && until.After(s.released) {
			s.released = until
			d.changed.Broadcast()
		}
	}
	return has
}
