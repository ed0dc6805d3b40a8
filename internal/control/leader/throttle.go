package leader

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// holds reports whether a store is paused, and whether its pipeline is throttled.
func (l *Leader) holds(store string) (paused, throttled bool) {
	known := l.stores.SharedRecord(store)
	if known == nil || known.NewestGeneration() == nil {
		return false, false
	}
	return known.IsPaused(), l.stores.Throttle(known.NewestGeneration().Definition.Pipeline) != nil
}

const (
	// A store applies every published message, so a throttle can stop a backfill quickly only if
	// the backfill is not far ahead. It may lead by the rows of maxLead, or by minLeadRows.
	maxLead     = 3 * time.Second
	minLeadRows = 2000
)

// backfillLead estimates how many backfilled rows a store has yet to apply. storeState.mu guards
// it.
type backfillLead struct {
	rows    int64
	applied float64 // about the rows of the last maxLead before movedAt
	movedAt time.Time
}

// move records rows that were published, and rows that were applied.
func (l *backfillLead) move(published, applied int64, now time.Time) {
	if published > 0 || applied > 0 {
		l.applied = l.applied*math.Exp(-now.Sub(l.movedAt).Seconds()/maxLead.Seconds()) + float64(applied)
		l.rows = max(0, l.rows+published-applied)
		l.movedAt = now
	}
}

// hasRoom reports whether another page may be published. The count misses rows that the consumer
// has merged, or that a process applied just before it died, so an idle store resets it.
func (l *backfillLead) hasRoom(idle bool, now time.Time) bool {
	if idle && now.Sub(l.movedAt) > maxLead {
		l.rows = 0
	}
	return l.rows < max(minLeadRows, int64(l.applied))
}

// recordApplied adds the backfilled rows that a process has applied between two of its reports.
func (s *storeState) recordApplied(before, latest *record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for name, p := range latest.Generations {
		s.lead.move(0, max(0, p.Backfilled-before.Generations[name].Backfilled), time.Now())
	}
}

// storesLoadedBy returns the records of the stores that a backfill loads, by name.
func (l *Leader) storesLoadedBy(pipeline string, b *backfill.Backfill) map[string]*record.Record {
	found := map[string]*record.Record{}
	for name, known := range l.stores.SharedRecords() {
		for _, gen := range known.ActiveGenerations() {
			d := &gen.Definition
			if b.IsRoutine() && !d.Queue {
				continue
			}
			if d.Pipeline == pipeline && d.IsRootTable(b.Table) && (b.For == "" || b.For == l.stores.Group(name, gen.Name)) {
				found[name] = known
			}
		}
	}
	return found
}

// HoldsBackfill reports whether a backfill must wait before it reads its next page.
func (l *Leader) HoldsBackfill(pipeline string, b *backfill.Backfill) bool {
	if b.Kind.CarriesChanges() {
		return false
	}
	if l.stores.Throttle(pipeline) != nil {
		return true
	}

	// A backfill for all consumers does not wait for a store that has stopped.
	exclusive := b.For != ""
	bounded := l.stores.PipelineConfig(pipeline).Throttle.IsSet()
	if !exclusive && !bounded {
		return false
	}

	for name, known := range l.storesLoadedBy(pipeline, b) {
		if known.IsPaused() && exclusive || !known.IsPaused() && bounded && l.isTooFarAhead(name, exclusive) {
			return true
		}
	}
	return false
}

func (l *Leader) isTooFarAhead(store string, exclusive bool) bool {
	h := l.states.Of(store)
	live := l.stores.Live(store)
	failing := len(live) == 0 || slices.ContainsFunc(live, func(r record.Report) bool { return r.Conditions.Stopper() != nil })
	if failing && !exclusive {
		return false
	}

	idle := len(live) > 0
	for i := range live {
		for _, p := range live[i].Generations {
			idle = idle && p.Lag < maxLead
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.lead.hasRoom(idle, time.Now())
}

// RecordBackfillPage records that a backfill has read a page of ids.
func (l *Leader) RecordBackfillPage(pipeline string, b *backfill.Backfill, rows int, took time.Duration) {
	if b.Kind.CarriesChanges() {
		return
	}
	stores := l.storesLoadedBy(pipeline, b)
	for name := range stores {
		h := l.states.Of(name)
		h.mu.Lock()
		h.lead.move(int64(rows), 0, time.Now())
		h.mu.Unlock()

		l.Reporter.RecordCost(name, record.Cost{Loads: took.Seconds() / float64(len(stores))})
	}
}

// backlogLag is the lag from which a store has a backlog.
const backlogLag = time.Second

// StoreLoad returns how much work a generation can take, from the reports of its processes.
func (l *Leader) StoreLoad(gen *dependency.Generation) (load dependency.StoreLoad) {
	live := l.stores.Live(gen.Store)
	for i := range live {
		p := live[i].Generations[gen.Name]
		load.DocumentCost = max(load.DocumentCost, p.DocumentCost)
		if p.Lag >= backlogLag && p.Unfinished > 0 {
			load.Backlog = min(cmp.Or(load.Backlog, p.Unfinished), p.Unfinished)
		}
	}

	load.Paused, load.Throttled = l.holds(gen.Store)
	return load
}
