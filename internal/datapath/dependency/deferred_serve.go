package dependency

import (
	"context"
	"errors"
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
// reconciliation fails. It leaves each run whose turn has come to start.
func (w *worker) serveDeferredRows(ctx context.Context, tracked func() *trackedGenerations, start func(*deferredSet)) error {
	for ctx.Err() == nil {
		changed := w.deferred.changed.Next()
		sets := w.deferred.oldestFirst()

		served := false
		for i := 0; i < len(sets) && !served; i++ {
			var err error
			if served, err = w.serveSet(ctx, sets[i], tracked(), start); err != nil {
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

// oldestFirst returns the sets, except for the runs that are active.
func (d *deferredRows) oldestFirst() []*deferredSet {
	d.mu.Lock()
	defer d.mu.Unlock()

	byOldestRow := func(a, b *deferredSet) int { return a.rows[0].deferred.Compare(b.rows[0].deferred) }
	sets := slices.SortedFunc(maps.Values(d.sets), byOldestRow)
	return slices.DeleteFunc(sets, func(s *deferredSet) bool { return s.run.active })
}

const tooManyRows = " has more changed rows than can be deferred"

// dependencyOfSet returns the dependency of a set's rows, or why they must be abandoned.
func (d *deferredRows) dependencyOfSet(s *deferredSet, tracked *trackedGenerations) (e *tableDependency, whyNot string) {
	if e = tracked.dependencyOf(s.id.lookupID); e == nil {
		return nil, "the query that finds the documents of deferred rows of " + s.id.Table + " has changed"
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if s.evicted {
		return nil, s.id.Table + tooManyRows
	}
	return e, ""
}

// serveSet looks up the oldest rows of a set, and reports whether it was their turn.
func (w *worker) serveSet(ctx context.Context, s *deferredSet, tracked *trackedGenerations, start func(*deferredSet)) (bool, error) {
	e, whyNot := w.deferred.dependencyOfSet(s, tracked)
	if e == nil {
		return true, w.abandonSet(ctx, s, tracked, whyNot)
	}

	load := w.records.StoreLoad(&e.gen.Generation)
	if s.id.isRun() {
		if w.deferred.activate(s, e, load) {
			start(s)
		}
		return false, nil
	}

	lookups, released := w.deferred.nextLookups(s, e, load)
	if len(lookups) == 0 {
		return false, nil
	}

	var again []string
	rows, found := 0, 0
	for _, l := range lookups {
		rows += len(l.rows)
	}

	for _, l := range lookups {
		err := w.runLookupQuery(ctx, w.finder, l)
		ran := err == nil || errors.Is(err, source.ErrLookupLarge)
		if ran && !released { // a test suite's waits must not use up the budget of the next hours
			w.deferred.charge(l, load)
		}

		switch {
		case err == nil:
		case ctx.Err() != nil:
			return true, context.Cause(ctx)
		case errors.Is(err, source.ErrLookupLarge):
			w.deferred.narrowDown(s, e, rows)
			return true, nil
		case w.isTransient(ctx, e, err) && time.Now().Before(l.deadline):
			w.deferred.putBack(s, retryAfter)
			return true, nil
		default:
			return true, w.abandonSet(ctx, s, tracked, w.suspend(e))
		}

		if s.id.lane == firstLane {
			w.deferred.recordFlow(s, l, l.found, released)
		}
		found += l.found
		if l.owesDelay {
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

	n := 0
	for n < min(len(s.rows), maxRows) && !s.rows[n].deferred.After(s.released) {
		n++
	}
	released = n > 0

	now := time.Now()
	switch {
	case load.Paused, load.Throttled, now.Before(s.readyAt):
		return nil, false
	case s.id.lane == firstLane && !s.flow.mayPublish(load, released), !released && d.mustWait(s, e, load):
		return nil, false
	case s.singles > 0:
		n = 1
	case released && s.id.lane == firstLane && !e.lookup.Scans: // all together would be large again
		n = min(n, s.batch)
	case released:
	case e.lookup.Scans: // one row costs as much as many
		n = maxRows
	default:
		n = s.batch
	}

	// With the time of the change, the messages and their delay copies would look like a backlog.
	last := lookup{edge: e, lane: s.id.lane, changed: now, deadline: now.Add(maxWait), publishAll: true}
	busy := last
	busy.skipDelay = !released && !e.lookup.Scans && s.id.lane != firstLane && d.isOverdrawn(e, s.id.lane, repeatBurst/2)

	for i, values := range s.take(n) {
		l := &last
		if busy.skipDelay && s.rows[i].repeats >= busyRepeats {
			l = &busy
		}
		l.rows = append(l.rows, values)
	}
	return slices.DeleteFunc([]*lookup{&last, &busy}, func(l *lookup) bool { return len(l.rows) == 0 }), released
}

// abandonSet replaces a set's rows with a pass, unless their generation is gone.
func (w *worker) abandonSet(ctx context.Context, s *deferredSet, tracked *trackedGenerations, why string) error {
	w.deferred.mu.Lock()
	rows := s.take(len(s.rows))
	s.evicted = false
	w.deferred.mu.Unlock()

	if gen := tracked.byGroup[s.id.Group]; gen != nil {
		err := w.records.RequestPass(ctx, &gen.Generation, why, source.CauseLoggedRows, source.Commit{}, gen.scopeOf(s.id.Table))
		if err != nil {
			return fmt.Errorf("requesting a reconciliation pass for store %s: %w", gen.Store, err)
		}
	}

	w.deferred.finish(s, len(rows), nil)
	return nil
}
