package leader

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// SetThrottled records why a pipeline's bulk work must wait; "" releases it.
func (s *Leader) SetThrottled(pipeline, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.throttles[pipeline]
	if (t.Why == "") != (why == "") {
		t.Since = time.Now().UTC().Truncate(time.Millisecond)
		for _, h := range s.stores {
			s.wakeLongPollsLocked(h)
		}
		s.changed.Broadcast()
	}
	t.Why = why
	s.throttles[pipeline] = t
}

// holds reports whether a store is paused, and whether its pipeline is throttled. It runs for every
// lookup, so it decodes the record only after a change.
func (s *Leader) holds(store string) (paused, throttled bool) {
	text := s.records.EncodedStoreState(store)
	s.decoded.mu.Lock()
	known := s.decoded.byText[text]
	s.decoded.mu.Unlock()
	if known == nil {
		known = s.decoded.decodeAll(s.records.Stores())[store]
	}
	if known == nil || known.NewestGeneration() == nil {
		return false, false
	}
	return known.IsPaused(), s.throttleOf(known.NewestGeneration().Definition.Pipeline) != nil
}

// throttleOf returns nil unless the pipeline is throttled.
func (s *Leader) throttleOf(pipeline string) *api.Throttle {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.throttles[pipeline]; t.Why != "" {
		return &t
	}
	return nil
}

const (
	// A store applies every published message, so a throttle can stop a backfill quickly only if
	// the backfill is not far ahead. It may lead by the rows of maxLead, or by minLeadRows.
	maxLead, minLeadRows = 3 * time.Second, 2000
)

// backfillLead estimates how many backfilled rows a store has yet to apply. Leader.mu guards it.
type backfillLead struct {
	rows    int64
	applied float64 // about the rows of the last maxLead before movedAt
	movedAt time.Time
}

// move records rows that were published, and rows that were applied.
func (l *backfillLead) move(published, applied int64, now time.Time) {
	if published > 0 || applied > 0 {
		l.applied = l.applied*math.Exp(-now.Sub(l.movedAt).Seconds()/maxLead.Seconds()) + float64(applied)
		l.rows, l.movedAt = max(0, l.rows+published-applied), now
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

// recordWork adds what a process has done between two of its reports.
func (h *storeState) recordWork(before, latest *record.Report) {
	now := time.Now()
	h.cost.add(latest.Cost.Since(before.Cost), now)
	for name, p := range latest.Generations {
		h.lead.move(0, max(0, p.Backfilled-before.Generations[name].Backfilled), now)
	}
}

// storesLoadedBy returns the records of the stores that a backfill loads, by name.
func (s *Leader) storesLoadedBy(pipeline string, b *backfill.Backfill) map[string]*record.Record {
	found := map[string]*record.Record{}
	for name, known := range s.decoded.decodeAll(s.records.Stores()) {
		for _, gen := range known.ActiveGenerations() {
			d := &gen.Definition
			if d.Pipeline == pipeline && d.IsRootTable(b.Table) && (b.For == "" || b.For == record.ConsumerGroupName(s.cfg.Name, name, gen.Name)) {
				found[name] = known
			}
		}
	}
	return found
}

// HoldsBackfill reports whether a backfill must wait before it reads its next page.
func (s *Leader) HoldsBackfill(pipeline string, b *backfill.Backfill) bool {
	if b.Why == backfill.Touch { // it carries edits
		return false
	}
	if s.throttleOf(pipeline) != nil {
		return true
	}
	// A backfill for all consumers does not wait for a store that has stopped.
	exclusive, bounded := b.For != "", s.pipelineConfig(pipeline).Throttle.IsSet()
	if !exclusive && !bounded {
		return false
	}
	for name, known := range s.storesLoadedBy(pipeline, b) {
		if known.IsPaused() && exclusive || !known.IsPaused() && bounded && s.isTooFarAhead(name, exclusive) {
			return true
		}
	}
	return false
}

func (s *Leader) isTooFarAhead(store string, exclusive bool) bool {
	h, live := s.storeStateAndLiveReports(store, nil)
	failing := len(live) == 0 || slices.ContainsFunc(live, func(r record.Report) bool { return r.LastError != nil })
	if failing && !exclusive || outdatedProcessFault(live, "") != nil { // an older process counts no rows
		return false
	}
	idle := len(live) > 0
	for i := range live {
		for _, p := range live[i].Generations {
			idle = idle && p.Behind < maxLead
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return !h.lead.hasRoom(idle, time.Now())
}

// RecordBackfillPage records that a backfill has read a page of ids.
func (s *Leader) RecordBackfillPage(pipeline string, b *backfill.Backfill, rows int, took time.Duration) {
	if b.Why == backfill.Touch {
		return
	}
	stores := s.storesLoadedBy(pipeline, b)
	for name := range stores {
		h, _ := s.storeStateAndLiveReports(name, nil)
		s.mu.Lock()
		h.lead.move(int64(rows), 0, time.Now())
		h.cost.add(record.Cost{Loads: took.Seconds() / float64(len(stores))}, time.Now())
		s.mu.Unlock()
	}
}

// backlogLag is the lag from which a store has a backlog.
const backlogLag = time.Second

// StoreLoad returns how much work a generation can take, from the reports of its processes.
func (s *Leader) StoreLoad(gen *dependency.Generation) (load dependency.StoreLoad) {
	_, live := s.storeStateAndLiveReports(gen.Store, nil)
	for i := range live {
		p := live[i].Generations[gen.Name]
		load.DocumentCost = max(load.DocumentCost, p.DocumentCost)
		if p.Behind >= backlogLag && p.Unfinished > 0 {
			load.Backlog = min(cmp.Or(load.Backlog, p.Unfinished), p.Unfinished)
		}
	}
	load.Paused, load.Throttled = s.holds(gen.Store)
	return load
}

// deferredRows returns a generation's deferred rows by table, and the age of their oldest change.
// gen may be nil.
func (s *Leader) deferredRows(name string, gen *record.Generation) (byTable map[string]dependency.Deferred, age time.Duration) {
	if gen == nil || gen.Trace == nil {
		return nil, 0
	}
	m := s.pipelines.Find(gen.Definition.Pipeline)
	if m == nil {
		return nil, 0
	}
	return m.Dependencies.Deferred(record.ConsumerGroupName(s.cfg.Name, name, gen.Name))
}

// awaitDeferredRows waits until Kafka has the messages for the store's rows that were deferred when
// its changes counted as published. It releases those rows, unless a drift check is waiting.
func (w *catchUpWaiter) awaitDeferredRows(ctx context.Context, m *supervisor.Pipeline) error {
	w.mu.Lock()
	until := w.state.published
	w.mu.Unlock()
	group := record.ConsumerGroupName(w.cfg.Name, w.name, w.served.Name)
	return w.pollUntil(ctx, "the lookups of deferred rows", func(*record.Record) (bool, error) {
		return !m.Dependencies.HasDeferredRows(group, until, !w.request.SkipPass), nil
	})
}
