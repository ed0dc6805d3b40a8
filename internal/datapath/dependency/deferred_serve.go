package dependency

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// documentsPerTurn is how many documents a lookup of deferred rows should find. Fewer would cost
// more statements, and more would give the store a backlog.
const documentsPerTurn = 2000

// busyRepeats is the deferredRow.repeats from which a row probably changes before its next turn.
const busyRepeats = 3

// serveDeferredRows looks up the deferred rows, oldest first, until ctx ends or a request for a
// reconciliation fails.
func (w *worker) serveDeferredRows(ctx context.Context, tracked func() *trackedGenerations) error {
	for ctx.Err() == nil {
		changed, sets, served := w.deferred.changed.Next(), w.deferred.oldestFirst(), false
		for i := 0; i < len(sets) && !served; i++ {
			var err error
			if served, err = w.serveSet(ctx, sets[i], tracked()); err != nil {
				return err
			}
		}
		if served {
			continue
		}
		var poll <-chan time.Time
		if len(sets) > 0 {
			poll = time.After(pollInterval)
		}
		select {
		case <-changed:
		case <-poll:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

func (d *deferredRows) oldestFirst() []*deferredSet {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.SortedFunc(maps.Values(d.sets), func(a, b *deferredSet) int { return a.rows[0].deferred.Compare(b.rows[0].deferred) })
}

const tooManyRows = " has more changed rows than can be deferred"

func (d *deferredRows) isEvicted(s *deferredSet) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return s.evicted
}

// serveSet looks up the oldest rows of a set, and reports whether it was their turn.
func (w *worker) serveSet(ctx context.Context, s *deferredSet, tracked *trackedGenerations) (bool, error) {
	e := tracked.dependencyOf(s.id.lookupID)
	if e == nil {
		return true, w.abandonSet(ctx, s, tracked, "the query that finds the documents of deferred rows of "+s.id.Table+" has changed")
	}
	if w.deferred.isEvicted(s) {
		return true, w.abandonSet(ctx, s, tracked, s.id.Table+tooManyRows)
	}
	load := w.records.StoreLoad(&e.gen.Generation)
	lookups, released := w.deferred.nextLookups(s, e, load)
	if len(lookups) == 0 {
		return false, nil
	}
	var again []string
	rows, found := 0, 0
	for _, l := range lookups {
		switch err := w.runLookupQuery(ctx, w.finder, l); {
		case err == nil:
		case ctx.Err() != nil:
			return true, context.Cause(ctx)
		case w.isTransient(ctx, e, err) && time.Now().Before(l.deadline):
			w.deferred.putBack(s)
			return true, nil
		default:
			return true, w.abandonSet(ctx, s, tracked, w.suspend(e))
		}
		if !released { // a test suite's waits must not use up the budget of the next hours
			w.deferred.charge(l, load)
		}
		if rows, found = rows+len(l.rows), found+l.found; l.owesDelay {
			again = l.rows
		}
	}
	s.batch = max(1, min(maxRows, 8*s.batch, rows*documentsPerTurn/max(1, found)))
	w.deferred.finish(s, rows, again)
	return true, nil
}

// nextLookups takes the oldest rows of a set, or returns nil if they must wait.
//
// While the budget is used up, a row that keeps changing gets no delay messages, which would double
// its cost. It stays deferred instead, and its last turn has the delay messages.
func (d *deferredRows) nextLookups(s *deferredSet, e *tableDependency, load StoreLoad) (_ []*lookup, released bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, now := 0, time.Now()
	for n < min(len(s.rows), maxRows) && !s.rows[n].deferred.After(s.released) {
		n++
	}
	// Only a backlog that includes the previous repeat counts. Otherwise a store that always lags a
	// little would never get these rows.
	lags := load.Backlog > 0 && load.Backlog <= d.lastSeq[s.id.turnsOf(e)]
	switch released = n > 0; {
	case load.Paused, load.Throttled, now.Before(s.readyAt):
		return nil, false
	case released:
	case lags, d.isOverdrawn(e, s.id.lane, repeatBurst):
		s.longestPause = max(s.longestPause, d.pause(e, s.id.lane, repeatBurst))
		return nil, false
	case e.lookup.Scans: // one row costs as much as many
		n = maxRows
	default:
		n = s.batch
	}
	// With the time of the change, the messages and their delay copies would look like a backlog.
	last := lookup{edge: e, lane: s.id.lane, changed: now, deadline: now.Add(maxWait), publishAll: true}
	busy := last
	busy.skipDelay = !released && !e.lookup.Scans && d.isOverdrawn(e, s.id.lane, repeatBurst/2)
	for i, values := range s.take(n) {
		l := &last
		if busy.skipDelay && s.rows[i].repeats >= busyRepeats {
			l = &busy
		}
		l.rows = append(l.rows, values)
	}
	return slices.DeleteFunc([]*lookup{&last, &busy}, func(l *lookup) bool { return len(l.rows) == 0 }), released
}

// abandonSet replaces a set's rows with a reconciliation, unless their generation is gone.
func (w *worker) abandonSet(ctx context.Context, s *deferredSet, tracked *trackedGenerations, why string) error {
	w.deferred.mu.Lock()
	rows := s.take(len(s.rows))
	s.evicted = false
	w.deferred.mu.Unlock()
	if gen := tracked.byGroup[s.id.Group]; gen != nil {
		if err := w.records.RequestReconciliation(ctx, &gen.Generation, why, source.Commit{}, gen.scopeOf(s.id.Table)); err != nil {
			return fmt.Errorf("requesting a reconciliation pass for store %s: %w", gen.Store, err)
		}
	}
	w.deferred.finish(s, len(rows), nil)
	return nil
}
