package leader

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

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
