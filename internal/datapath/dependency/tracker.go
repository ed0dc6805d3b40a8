// Package dependency propagates changes in the tables that a store's query reads to the store's
// documents. It runs inside a pipeline:
//
//	tracker.go   decides which tables a run captures for the active generations, and when it restarts
//	follower.go  turns a changed row or DDL into messages, lookups and pass requests
//	queue.go     holds the pending lookups and pass requests
//	worker.go    runs the queued jobs
//	sender.go    publishes the results of several lookups together
//	tables.go    reports whether each table is traced or reconciled, for check and status
//
// Messages are private to a generation and never cause further lookups, so dependencies may form
// cycles. The queue is in memory: the pipeline's checkpoint waits until the queue is drained. A
// lookup that cannot finish in time becomes a stored request for a reconciliation pass, so no
// dependency stops a pipeline.
package dependency

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Generation is an active index generation of a store: one initial load or reindex, and the updates
// that follow it.
type Generation struct {
	Store, Name string
	Group       string        // the consumer group that its private messages address
	Table       string        // the root table
	Started     bool          // it may have loaded documents
	Trace       *source.Trace // nil until a process of the store has derived it
}

// Records gives access to the stores' Raft state.
type Records interface {
	// Generations returns the active index generations of the pipeline's stores, in a fixed order.
	Generations() []Generation
	// Changed returns a channel that is closed at the next change of a store's record.
	Changed() <-chan struct{}
	// RequestPass requests a reconciliation pass for an index generation after the commit, and
	// returns once the request is stored in Raft. A generation that has ended is not an error.
	RequestPass(ctx context.Context, f *Generation, why string, after source.Commit) error
}

// Database describes the root tables, and runs the lookups.
type Database interface {
	source.Describer
	NewFinder(checkpoint func() source.Position) source.Finder
}

// Config holds the dependencies of a Tracker.
type Config struct {
	Cluster  string // the name in the config file
	Router   *route.Router
	Records  Records
	Database Database
	Logger   *slog.Logger
	// Targets returns the tables of the pipeline's database that stores write. It is optional.
	Targets func() []string
}

// Tracker implements pipeline.Dependents for all runs of one pipeline.
type Tracker struct {
	cfg      Config
	queue    *queue
	followed atomic.Pointer[storeFollowers] // nil before the first run

	// Prepare sets these for a run.
	checkpoint func() source.Position
	captured   route.Needs
}

const (
	// pollInterval is the minimum time between two reads of the stores' active index generations.
	pollInterval = 200 * time.Millisecond
	// describeInterval is the pause between two attempts to describe a root table.
	describeInterval = 10 * time.Second
	// Before the pipeline restarts for new index generations, it waits for their queries to be
	// analyzed: until no result has arrived for traceGap, but for at most maxTraceWait.
	traceGap, maxTraceWait = 2 * time.Second, 10 * time.Second
)

// New returns a tracker; it starts nothing.
func New(cfg Config) *Tracker { return &Tracker{cfg: cfg, queue: newQueue()} }

// Prepare implements pipeline.Dependents.
func (t *Tracker) Prepare(ctx context.Context, run pipeline.StoreCaptureState) error {
	generations := t.cfg.Records.Generations()
	// Without rules there is nothing to capture yet, and an unread replication slot would retain
	// WAL.
	for run.Position() == "" && !t.cfg.Router.HasRules() && !slices.ContainsFunc(generations, func(f Generation) bool { return f.Trace != nil }) {
		if !wait.For(ctx, pollInterval) {
			return context.Cause(ctx)
		}
		generations = t.awaitDependencyAnalysis(ctx, t.cfg.Records.Generations())
	}
	needs := t.tablesNeededByStores(generations)
	implied := slices.Concat(needs.Roots, slices.Collect(maps.Keys(needs.Reads)))
	implied = slices.DeleteFunc(implied, t.hasRule)
	for _, table := range run.CapturedForStores() {
		if isCaptured(run.CapturedTables(), table) && !t.hasRule(table) && !slices.Contains(implied, table) {
			needs.Released = append(needs.Released, table)
		}
	}
	if err := run.SaveCapturedForStores(ctx, slices.Compact(slices.Sorted(slices.Values(slices.Concat(implied, needs.Released))))); err != nil {
		return err
	}
	t.cfg.Router.SetTablesNeededByStores(needs)
	t.captured, t.checkpoint = needs, run.Position
	t.queue.reset()
	if !run.HasSkippedChanges() {
		return nil
	}
	// Changes were skipped, so request reconciliation here. The Raft state machine records such
	// losses directly, and Tracker.Gaps, which would otherwise request it, never sees them.
	for i := range generations {
		if f := &generations[i]; len(dependencyEdges(t.cfg.Router, f)) > 0 {
			if err := t.cfg.Records.RequestPass(ctx, f, "changes in the WAL or binlog were lost", source.Commit{}); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasRule reports whether a rule in the config file matches a table.
func (t *Tracker) hasRule(table string) bool {
	_, ok := t.cfg.Router.Rule(table)
	return ok
}

func isCaptured(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return c.Table == table })
}

// TablesNeededByStores returns the tables and columns that the stores' index generations need
// besides those of the configured rules. cluster is the name in the config file.
func TablesNeededByStores(cluster string, rules *route.Router, generations []Generation) route.Needs {
	needs := route.Needs{Rule: route.StoreRule(cluster), Reads: map[string]source.Reads{}}
	for i := range generations {
		f := &generations[i]
		if _, hasRule := rules.Rule(f.Table); !hasRule && !slices.Contains(needs.Roots, f.Table) {
			needs.Roots = append(needs.Roots, f.Table)
		}
		for _, e := range dependencyEdges(rules, f) {
			reads := needs.Reads[e.table]
			reads.All = reads.All || e.reads.All
			reads.Columns = slices.Compact(slices.Sorted(slices.Values(slices.Concat(reads.Columns, e.reads.Columns, e.lookupInputColumns()))))
			needs.Reads[e.table] = reads
		}
	}
	return needs
}

func (t *Tracker) tablesNeededByStores(generations []Generation) route.Needs {
	needs := TablesNeededByStores(t.cfg.Cluster, t.cfg.Router, generations)
	if t.cfg.Targets != nil {
		needs.Targets = TablesOnlyWrittenByStores(t.cfg.Router, t.cfg.Targets(), generations)
	}
	return needs
}

// tablesWrittenByStoresChanged reports whether the run must restart because a store of any pipeline
// has started or stopped writing to this database.
func (t *Tracker) tablesWrittenByStoresChanged(generations []Generation) bool {
	return t.cfg.Targets != nil && !slices.Equal(TablesOnlyWrittenByStores(t.cfg.Router, t.cfg.Targets(), generations), t.captured.Targets) && t.needsRestart(generations)
}

// TablesOnlyWrittenByStores returns the tables that stores write to (targets) and that a rule
// matches, but that no store's query reads. See route.Needs.Targets.
func TablesOnlyWrittenByStores(rules *route.Router, targets []string, generations []Generation) []string {
	return slices.DeleteFunc(slices.Clone(targets), func(table string) bool {
		_, hasRule := rules.Rule(table)
		return !hasRule || slices.ContainsFunc(generations, func(f Generation) bool {
			return f.Table == table || f.Trace != nil && slices.ContainsFunc(f.Trace.Tables, func(d source.Dependency) bool { return d.Table == table })
		})
	})
}

// needsRestart reports whether the run must restart to capture the tables that these index
// generations read. It stops capturing a table only once the dependencies of all generations are
// known, because a new generation usually needs the tables of the one that it replaces.
func (t *Tracker) needsRestart(generations []Generation) bool {
	has, wants := &t.captured, t.tablesNeededByStores(generations)
	if !isSubset(wants.Roots, has.Roots) || !isSubset(has.Targets, wants.Targets) {
		return true
	}
	for table, want := range wants.Reads {
		if reads, ok := has.Reads[table]; !ok || !reads.All && (want.All || !isSubset(want.Columns, reads.Columns)) {
			return true
		}
	}
	if slices.ContainsFunc(generations, func(f Generation) bool { return f.Trace == nil }) {
		return false
	}
	for table := range has.Reads {
		if _, needed := wants.Reads[table]; !needed && !t.hasRule(table) {
			return true
		}
	}
	return !isSubset(has.Roots, wants.Roots) || !isSubset(wants.Targets, has.Targets)
}

func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool { return !slices.Contains(all, name) })
}

// Gaps implements pipeline.Dependents. It drops the gaps (missed changes) that a reconciliation
// pass repairs without a backfill.
func (t *Tracker) Gaps(ctx context.Context, before []source.Coverage, gaps []source.Gap) (kept []source.Gap, err error) {
	generations := t.cfg.Records.Generations()
	requested := map[string]bool{} // by group
	for _, g := range gaps {
		// Rows from before the table was first captured matter only to an index generation whose
		// load has started; one that starts later reads them anyway.
		first, keep := g.Cause == source.Existing || !isCaptured(before, g.Table), t.hasRule(g.Table)
		for i := range generations {
			f := &generations[i]
			if first && !f.Started {
				continue
			}
			keep = keep || f.Table == g.Table
			if requested[f.Group] || !slices.ContainsFunc(dependencyEdges(t.cfg.Router, f), func(e *dependencyEdge) bool { return e.table == g.Table }) {
				continue
			}
			requested[f.Group] = true
			if err := t.cfg.Records.RequestPass(ctx, f, "changes to "+g.Table+" may have been missed", source.Commit{}); err != nil {
				return nil, err
			}
		}
		if keep {
			kept = append(kept, g)
		}
	}
	return kept, nil
}

// BeginTracking implements pipeline.Dependents. If the run no longer captures everything that the
// stores need, it restarts at once, but until then it must track the tables that it has.
func (t *Tracker) BeginTracking(ctx context.Context) {
	generations := t.cfg.Records.Generations()
	next := t.newStoreFollowers(ctx, generations, nil)
	next.partial = t.needsRestart(generations)
	t.followed.Store(next)
}

// Run implements pipeline.Dependents.
func (t *Tracker) Run(ctx context.Context, out pipeline.Sender) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	w := &worker{queue: t.queue, records: t.cfg.Records, sender: newSender(t.queue, out), log: t.cfg.Logger}
	w.newFinder = func() source.Finder { return t.cfg.Database.NewFinder(t.checkpoint) }
	var working sync.WaitGroup
	working.Go(func() { end(w.run(ctx)) })
	working.Go(func() { w.sender.run(ctx) })
	end(t.watchIndexGenerations(ctx))
	working.Wait()
	// The publisher may still be routing a batch, so keep the tracked dependencies. Mark them as
	// partial, so that the leader does not mistake them for those of a running pipeline.
	last := *t.followed.Load()
	last.partial = true
	t.followed.Store(&last)
	return context.Cause(ctx)
}

// watchIndexGenerations rebuilds the tracked dependencies whenever the stores' active index
// generations change, until the run must restart or ctx ends.
func (t *Tracker) watchIndexGenerations(ctx context.Context) error {
	for wait.For(ctx, pollInterval) {
		changed := t.cfg.Records.Changed() // before the generations are read, so that no change is missed
		generations, current := t.cfg.Records.Generations(), t.followed.Load()
		switch {
		case !current.partial && slices.EqualFunc(generations, current.generations, sameIndexGeneration) && !t.tablesWrittenByStoresChanged(generations) &&
			(!current.describeFailed || time.Since(current.made) < describeInterval):
			select {
			case <-changed:
			case <-time.After(describeInterval):
			case <-ctx.Done():
			}
		case t.needsRestart(generations):
			if !t.needsRestart(t.awaitDependencyAnalysis(ctx, generations)) || ctx.Err() != nil {
				continue
			}
			t.cfg.Logger.InfoContext(ctx, "restarting the pipeline, because the tables or columns that its stores read have changed")
			return pipeline.ErrRestart
		default:
			t.followed.Store(t.newStoreFollowers(ctx, generations, current))
		}
	}
	return context.Cause(ctx)
}

func sameIndexGeneration(a, b Generation) bool {
	return a.Group == b.Group && reflect.DeepEqual(a.Trace, b.Trace)
}

// awaitDependencyAnalysis waits while the dependencies of new index generations keep arriving, so
// that one start of the pipeline covers them all. It returns the active generations.
func (t *Tracker) awaitDependencyAnalysis(ctx context.Context, generations []Generation) []Generation {
	untraced := func(f Generation) bool { return f.Trace == nil && !f.Started }
	began := time.Now()
	for changed := began; slices.ContainsFunc(generations, untraced) && time.Since(changed) < traceGap && time.Since(began) < maxTraceWait; {
		if !wait.For(ctx, pollInterval/4) {
			break
		}
		if now := t.cfg.Records.Generations(); !slices.EqualFunc(now, generations, sameIndexGeneration) {
			generations, changed = now, time.Now()
		}
	}
	return generations
}

// TrackedDependencies returns the dependencies that the running pipeline tracks for the index
// generation with this consumer group, and since when; nil if it tracks none.
func (t *Tracker) TrackedDependencies(group string) (*source.Trace, time.Time) {
	current := t.followed.Load()
	if current == nil || current.partial {
		return nil, time.Time{}
	}
	for i := range current.generations {
		if f := &current.generations[i]; f.Group == group {
			return f.Trace, current.made
		}
	}
	return nil, time.Time{}
}

// LastQueuedID implements pipeline.Dependents.
func (t *Tracker) LastQueuedID() uint64 { return t.queue.lastJobID() }

// Done implements pipeline.Dependents. It reports whether all queued jobs up to the ID mark have
// finished.
func (t *Tracker) Done(mark uint64) bool { return t.queue.jobsAreDoneUpTo(mark) }

// Behind returns how long the oldest lookup or request has been waiting; 0 if none is.
func (t *Tracker) Behind() time.Duration { return t.queue.oldestJobAge() }

// FlushReconciliationRequests stores the queued requests for reconciliation passes at once, because
// they hold back the checkpoint.
func (t *Tracker) FlushReconciliationRequests() { t.queue.flushReconciliationRequests() }
