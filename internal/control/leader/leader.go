// Package leader is the part of the Raft leader that coordinates the stores. A store keeps a
// target, such as a search index, equal to a SQL query. The processes that run a store send status
// reports to the leader. The leader keeps each store's state (record.Record) in Raft, and starts
// the consumer group and the backfill for each initial load or reindex.
//
// Package registry holds what the leader knows. Three packages build on it: staleness measures the
// stores, reporting builds their status, and catchup waits for them.
package leader

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/catchup"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/reporting"
	"github.com/kafkasync/kafkasync/internal/control/leader/staleness"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Records is the Raft state of the stores. It is implemented by *raftstate.Node.
type Records interface {
	registry.Raft
	staleness.Saved
	Ownership
}

// Leader coordinates the stores. It handles the status reports of the processes that run them, and
// keeps each store's state in Raft. It also performs the two steps of an initial load or reindex
// that must not run twice: setting the consumer group's initial offsets, and starting the backfill.
// It never contacts a target.
type Leader struct {
	Meter    *staleness.Meter
	Reporter *reporting.Reporter

	cfg       *config.Config
	name      Name
	records   Records
	groups    Groups
	pipelines supervisor.Pipelines
	log       *slog.Logger

	stores *registry.Registry
	waiter *catchup.Waiter
	states registry.PerStore[storeState]

	started  time.Time
	starting chan struct{} // a semaphore for resetOffsetsAndStartBackfill
}

// New returns the Leader for the stores in cfg.
func New(cfg *config.Config, name Name, records Records, groups Groups, pipelines supervisor.Pipelines, log *slog.Logger) *Leader {
	s := &Leader{
		cfg:       cfg,
		name:      name,
		records:   records,
		groups:    groups,
		pipelines: pipelines,
		log:       log,
		stores:    registry.New(cfg, records, pipelines),
		started:   time.Now().UTC().Truncate(time.Millisecond),
		starting:  make(chan struct{}, maxStarting),
	}

	s.stores.Logger = log
	s.Meter = staleness.New(s.stores, records, log)
	s.Reporter = reporting.New(s.stores, s.Meter, s.mayOverwriteForeignTarget)
	s.waiter = catchup.New(s.stores, s.Reporter)
	return s
}

// storeState is what the leader remembers of its own work for a store.
type storeState struct {
	mu                  sync.Mutex
	lead                backfillLead
	explain             explainCall
	groupDeleteAttempts map[string]int // by retired generation
}

// Run records when this node became the leader, and discards the in-memory state while the node is
// a follower. It also keeps the staleness of the stores measured and saved.
func (l *Leader) Run(ctx context.Context) {
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { l.Meter.KeepSaved(ctx) })
	saving.Go(func() { l.forgetGoneStores(ctx) })

	wasTaken := false
	for wait.For(ctx, wait.ClockAlignedPause(record.ReportEvery)) {
		if isTaken := l.name.IsTaken(); isTaken != wasTaken { // an idle store would learn it late
			wasTaken = isTaken
			for name := range l.records.Stores() {
				l.stores.Wake(name)
			}
		}

		leading := cluster.IsLeader(l.records.Status())
		if leading {
			l.stores.SetLeaderSince(time.Now())
		} else {
			l.stores.SetLeaderSince(time.Time{})
			l.states.Forget()
			l.Reporter.Forget()
			l.waiter.Forget()
		}

		l.Meter.Watch(leading)
	}
}

// forgetEvery is longer than any request about a store.
const forgetEvery = time.Minute

// forgetGoneStores discards the in-memory state of dropped stores, until ctx ends.
func (l *Leader) forgetGoneStores(ctx context.Context) {
	for wait.For(ctx, forgetEvery) {
		isGone := l.stores.ForgetGoneStores()
		l.states.ForgetFunc(isGone)
		l.Reporter.ForgetFunc(isGone)
		l.waiter.ForgetFunc(isGone)
	}
}

// Registry returns what the leader knows about the stores.
func (l *Leader) Registry() *registry.Registry { return l.stores }

// Wait implements 'store wait'.
func (l *Leader) Wait(ctx context.Context, o api.WaitForStore) (api.Result, error) {
	return l.waiter.Wait(ctx, o)
}

// LongPollAllStores serves a process's long poll for all of its stores.
func (l *Leader) LongPollAllStores(ctx context.Context, o api.AllStoresLongPoll) (api.Result, error) {
	return l.stores.LongPollAllStores(ctx, o)
}
