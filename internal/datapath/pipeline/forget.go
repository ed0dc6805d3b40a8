package pipeline

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	forgetEvery = time.Minute
	// maxLagToForget is the lag up to which the changes of long-dropped tables are surely published,
	// and a restart repeats little.
	maxLagToForget = 10 * time.Second
	// minTablesPerRenewal is how many tables must have come and gone before a run is renewed.
	minTablesPerRenewal = 1000
)

// forgetGoneTables removes the expired entries of dropped tables, until ctx ends. A source does
// that too, but only when its tables change.
//
// The run's source, router and producers keep a little for each table that they have seen, and
// only their end frees it. So the run ends once most of that is about tables that are gone.
func (p *Pipeline) forgetGoneTables(ctx context.Context, lease *runLease) error {
	atStart := p.status.forgottenTableCount()

	for wait.For(ctx, forgetEvery) {
		if time.Since(p.status.OldestUnpublished(time.Now())) > maxLagToForget {
			continue
		}
		if err := lease.pruneDroppedTables(ctx); err != nil {
			return fmt.Errorf("forgetting dropped tables: %w", err)
		}

		existing := slicesx.WithoutFunc(lease.CapturedTables(), source.Coverage.IsDropped)
		if gone := p.status.forgottenTableCount() - atStart; gone >= max(minTablesPerRenewal, len(existing)) {
			p.log.InfoContext(ctx, "reconnecting, to free the memory of tables that are gone", "tables", gone)
			return source.ErrRestart
		}
	}
	return context.Cause(ctx)
}

func (l *runLease) pruneDroppedTables(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	covered := l.CapturedTables()
	before := len(covered)
	if covered = source.PruneDroppedTables(covered, time.Now()); len(covered) == before {
		return nil
	}
	return l.saveTablesAndGaps(ctx, covered, nil)
}

// ForgetCountersExcept removes the counters of all other tables and topics. A counter that has
// grown since the last call stays, so that a scrape can see its final value.
func (s *Status) ForgetCountersExcept(tables, topics map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	forgotten := map[string]bool{}
	for _, key := range s.changesLeaving.remove(s.changes, func(key TableOp) bool { return tables[key.Table] }) {
		forgotten[key.Table] = true
	}
	s.forgottenTables += len(forgotten)

	s.publishedLeaving.remove(s.published, func(topic string) bool { return topics[topic] })
}

func (s *Status) forgottenTableCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.forgottenTables
}

// leavingCounters holds the values that the unwanted counters had at the last call of remove.
type leavingCounters[K comparable] struct{ last map[K]uint64 }

// remove deletes the unwanted counters that have not grown, and returns their keys.
func (l *leavingCounters[K]) remove(counters map[K]uint64, isWanted func(K) bool) (removed []K) {
	leaving := map[K]uint64{}

	maps.DeleteFunc(counters, func(key K, count uint64) bool {
		switch {
		case isWanted(key):
		case count == l.last[key]:
			removed = append(removed, key)
			return true
		default:
			leaving[key] = count
		}
		return false
	})

	l.last = leaving
	return removed
}
