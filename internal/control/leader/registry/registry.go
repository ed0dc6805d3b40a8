// Package registry holds what the leader knows about the stores: their entries in the config file,
// their records in Raft, and the latest reports of their processes. It decides nothing. The other
// packages of the leader read it, and change the records through it.
package registry

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Raft keeps the records of the stores. It is implemented by *raftstate.Node.
type Raft interface {
	cluster.Peers
	// Ready returns nil once this node has applied the Raft log.
	Ready() error
	Stores() map[string]string
	EncodedStoreState(name string) string
	UpdateStoreState(ctx context.Context, name string, change func(record string) (string, error)) error
}

// Registry is safe for concurrent use.
type Registry struct {
	Config    *config.Config // as at the start; Configured has the current stores
	Raft      Raft
	Pipelines supervisor.Pipelines
	Logger    *slog.Logger

	reloaded atomic.Pointer[config.Config] // the stores of the latest reload; nil before the first
	decoded  recordCache

	changed         wait.Signal // see Changed
	revisionChanged wait.Signal // of any store

	mu          sync.Mutex
	leaderSince time.Time               // zero on a follower
	reloadedAt  time.Time               // of the last SetStores
	stores      map[string]*entry       // by name
	throttles   map[string]api.Throttle // by pipeline
}

// entry is the in-memory state of a store. Registry.mu guards all but recordMu.
type entry struct {
	reports  map[string]receivedReport // by process
	revision int64                     // see record.Answer.News
	isGone   bool                      // at the last call of ForgetGoneStores

	recordMu wait.Mutex // see Lock
}

// New returns the registry of the stores in cfg.
func New(cfg *config.Config, raft Raft, pipelines supervisor.Pipelines) *Registry {
	return &Registry{
		Config:    cfg,
		Raft:      raft,
		Pipelines: pipelines,
		Logger:    slog.New(slog.DiscardHandler),
		stores:    map[string]*entry{},
		throttles: map[string]api.Throttle{},
	}
}

// entryLocked returns a store's entry, which the first call creates.
func (r *Registry) entryLocked(name string) *entry {
	if r.stores[name] == nil {
		r.stores[name] = &entry{
			reports:  map[string]receivedReport{},
			revision: time.Now().UnixNano(), // differs from that of any previous leader
		}
	}
	return r.stores[name]
}

// SetLeaderSince records since when this node leads, unless that is known. The zero time stands for
// a follower, which forgets all reports.
func (r *Registry) SetLeaderSince(since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if since.IsZero() {
		r.leaderSince = since
		clear(r.stores)
	}
	r.leaderSince = cmp.Or(r.leaderSince, since)
}

// ForgetGoneStores discards the stores that have no record, no process and no entry in the config
// file, and had none at the last call either, so that no request about them is still running. It
// returns a function that reports whether the registry has nothing about a store.
func (r *Registry) ForgetGoneStores() (isUnknown func(name string) bool) {
	records := r.Raft.Stores()
	exists := func(name string) bool { return records[name] != "" || r.InConfig(name) }

	r.mu.Lock()
	defer r.mu.Unlock()

	remembered := map[string]bool{}
	for name, e := range r.stores {
		r.forgetDeadLocked(e)

		wasGone := e.isGone
		e.isGone = !exists(name) && len(e.reports) == 0
		if wasGone && e.isGone {
			delete(r.stores, name)
		} else {
			remembered[name] = true
		}
	}
	return func(name string) bool { return !remembered[name] && !exists(name) }
}

// SetStores replaces the list of stores after a reload of the config file.
func (r *Registry) SetStores(stores []config.Store) {
	r.reloaded.Store(&config.Config{Stores: stores})

	r.mu.Lock()
	defer r.mu.Unlock()
	r.reloadedAt = time.Now()
}

// ReloadedAt returns the time of the last SetStores.
func (r *Registry) ReloadedAt() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reloadedAt
}

// Configured returns the config of the latest reload, or else of the start. Only its fields Stores
// and StoresProblem are valid.
func (r *Registry) Configured() *config.Config { return cmp.Or(r.reloaded.Load(), r.Config) }

// InConfig reports whether this node's config file has a store.
func (r *Registry) InConfig(name string) bool {
	return slices.ContainsFunc(r.Configured().Stores, func(one config.Store) bool { return one.Name == name })
}

// PipelineConfig returns the settings of a pipeline, or zero settings if it is not configured.
func (r *Registry) PipelineConfig(name string) *config.Pipeline {
	for i := range r.Config.Pipelines {
		if r.Config.Pipelines[i].Name == name {
			return &r.Config.Pipelines[i]
		}
	}
	return &config.Pipeline{}
}

// PipelineOf returns a store's pipeline, or nil if it is not known yet.
func (r *Registry) PipelineOf(name string, known *record.Record) *supervisor.Pipeline {
	if gen := known.NewestGeneration(); gen != nil {
		return r.Pipelines.Find(gen.Definition.Pipeline)
	}

	for _, one := range r.Configured().Stores {
		if one.Name == name {
			return r.Pipelines.Find(one.Pipeline)
		}
	}
	return nil
}

// Group returns the name of a generation's consumer group.
func (r *Registry) Group(store, generation string) string {
	return record.ConsumerGroupName(r.Config.Name, store, generation)
}

// SetThrottled records why a pipeline's bulk work must wait; the zero value releases it.
func (r *Registry) SetThrottled(pipeline string, t api.Throttle) {
	r.mu.Lock()
	defer r.mu.Unlock()

	before := r.throttles[pipeline]
	t.Since = before.Since
	if (t.Why == "") != (before.Why == "") {
		t.Since = time.Now().UTC().Truncate(time.Millisecond)
		for _, e := range r.stores {
			r.wakeLocked(e)
		}
		r.changed.Broadcast()
	}

	r.throttles[pipeline] = t
}

// Throttle returns nil unless the pipeline is throttled.
func (r *Registry) Throttle(pipeline string) *api.Throttle {
	r.mu.Lock()
	defer r.mu.Unlock()

	if t := r.throttles[pipeline]; t.Why != "" {
		return &t
	}
	return nil
}
