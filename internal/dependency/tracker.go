// Package dependency propagates changes in the tables that a store's query reads to the store's documents. It runs inside a pipeline:
//
//	tracker.go   which tables a run captures for the live fills, and when it has to restart
//	follower.go  from a changed row or DDL to messages, lookups and requests for a pass
//	queue.go     the lookups and requests that wait
//	worker.go    runs them
//	tables.go    whether each table is traced or reconciled, for check and status
//
// Messages are private to a fill and never cause further lookups, so dependencies may form cycles. The queue is in memory: the
// pipeline's checkpoint waits until the queue is drained. A lookup that cannot finish in time becomes a stored request for a
// reconciliation pass, so no dependency stops a pipeline.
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

	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Fill is a live fill of a store.
type Fill struct {
	Store, Name string
	Group       string        // its consumer group, which its private messages name
	Table       string        // the root table
	Started     bool          // it may have loaded documents
	Trace       *source.Trace // nil until a process of the store has derived it
}

// Records is the cluster's state of the stores.
type Records interface {
	// Fills returns the live fills of the pipeline, in a fixed order.
	Fills() []Fill
	// Changed returns a channel that is closed at the next change of a store's record.
	Changed() <-chan struct{}
	// RequestPass returns once the cluster has stored that a fill needs a pass after the commit. A fill that has ended is no error.
	RequestPass(ctx context.Context, f *Fill, why string, after source.Commit) error
}

// Database describes the root tables, and runs the lookups.
type Database interface {
	source.Describer
	NewFinder(checkpoint func() source.Position) source.Finder
}

// Config holds the parts of a Tracker. All must be set.
type Config struct {
	Cluster  string // the name in the config file
	Router   *route.Router
	Records  Records
	Database Database
	Logger   *slog.Logger
}

// Tracker implements pipeline.Dependents for all runs of one pipeline.
type Tracker struct {
	cfg      Config
	queue    *queue
	followed atomic.Pointer[followers] // nil before the first run

	// Prepare sets these for a run.
	checkpoint func() source.Position
	captured   route.Needs
}

const (
	// pollEvery is the least time between two reads of the live fills.
	pollEvery = 200 * time.Millisecond
	// describeEvery is the pause between two attempts to describe a root table.
	describeEvery = 10 * time.Second
)

// New returns a tracker; it starts nothing.
func New(cfg Config) *Tracker { return &Tracker{cfg: cfg, queue: newQueue()} }

// Prepare implements pipeline.Dependents.
func (t *Tracker) Prepare(ctx context.Context, run pipeline.Capture) error {
	fills := t.cfg.Records.Fills()
	// Without rules there is nothing to capture yet, and a slot that nobody reads would retain WAL.
	for run.Position() == "" && !t.cfg.Router.HasRules() && !slices.ContainsFunc(fills, func(f Fill) bool { return f.Trace != nil }) {
		if !wait.For(ctx, pollEvery) {
			return context.Cause(ctx)
		}
		fills = t.cfg.Records.Fills()
	}
	needs := Needs(t.cfg.Cluster, t.cfg.Router, fills)
	implied := slices.Concat(needs.Roots, slices.Collect(maps.Keys(needs.Reads)))
	implied = slices.DeleteFunc(implied, t.written)
	for _, table := range run.Captured() {
		if covers(run.Covered(), table) && !t.written(table) && !slices.Contains(implied, table) {
			needs.Released = append(needs.Released, table)
		}
	}
	if err := run.KeepCaptured(ctx, slices.Compact(slices.Sorted(slices.Values(slices.Concat(implied, needs.Released))))); err != nil {
		return err
	}
	t.cfg.Router.SetNeeds(needs)
	t.captured, t.checkpoint = needs, run.Position
	t.queue.reset()
	if !run.GaveUp() {
		return nil
	}
	// The state machine turns a loss into gaps by itself, so Gaps never sees them.
	for i := range fills {
		if f := &fills[i]; len(edgesOf(t.cfg.Router, f)) > 0 {
			if err := t.cfg.Records.RequestPass(ctx, f, "changes in the WAL or binlog were lost", source.Commit{}); err != nil {
				return err
			}
		}
	}
	return nil
}

// written reports whether a written rule mentions a table.
func (t *Tracker) written(table string) bool {
	_, ok := t.cfg.Router.Rule(table)
	return ok
}

func covers(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return c.Table == table })
}

// Needs returns the tables and columns that fills need besides the written rules. cluster is the name in the config file.
func Needs(cluster string, rules *route.Router, fills []Fill) route.Needs {
	needs := route.Needs{Rule: route.StoreRule(cluster), Reads: map[string]source.Reads{}}
	for i := range fills {
		f := &fills[i]
		if _, written := rules.Rule(f.Table); !written && !slices.Contains(needs.Roots, f.Table) {
			needs.Roots = append(needs.Roots, f.Table)
		}
		for _, e := range edgesOf(rules, f) {
			reads := needs.Reads[e.table]
			reads.All = reads.All || e.reads.All
			reads.Columns = slices.Compact(slices.Sorted(slices.Values(slices.Concat(reads.Columns, e.reads.Columns, e.inputs()))))
			needs.Reads[e.table] = reads
		}
	}
	return needs
}

// outgrown reports whether the run has to restart for these fills. It releases a table only once all fills have their dependencies:
// a new fill mostly needs the tables of the one that it replaces.
func (t *Tracker) outgrown(fills []Fill) bool {
	has, wants := &t.captured, Needs(t.cfg.Cluster, t.cfg.Router, fills)
	if !subset(wants.Roots, has.Roots) {
		return true
	}
	for table, want := range wants.Reads {
		if reads, ok := has.Reads[table]; !ok || !reads.All && (want.All || !subset(want.Columns, reads.Columns)) {
			return true
		}
	}
	if slices.ContainsFunc(fills, func(f Fill) bool { return f.Trace == nil }) {
		return false
	}
	for table := range has.Reads {
		if _, needed := wants.Reads[table]; !needed && !t.written(table) {
			return true
		}
	}
	return !subset(has.Roots, wants.Roots)
}

func subset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool { return !slices.Contains(all, name) })
}

// Gaps implements pipeline.Dependents. A gap that nobody but a pass has to close is not stored.
func (t *Tracker) Gaps(ctx context.Context, before []source.Coverage, gaps []source.Gap) (kept []source.Gap, err error) {
	fills := t.cfg.Records.Fills()
	requested := map[string]bool{} // by group
	for _, g := range gaps {
		// What a table had before it was first covered, a fill that starts later loads anyway.
		first, keep := g.Cause == source.Existing || !covers(before, g.Table), t.written(g.Table)
		for i := range fills {
			f := &fills[i]
			if first && !f.Started {
				continue
			}
			keep = keep || f.Table == g.Table
			if requested[f.Group] || !slices.ContainsFunc(edgesOf(t.cfg.Router, f), func(e *edge) bool { return e.table == g.Table }) {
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

// Begin implements pipeline.Dependents. If the run does not capture all that the fills need by now, it restarts at once, but until then
// it has to follow the tables that it has.
func (t *Tracker) Begin(ctx context.Context) {
	fills := t.cfg.Records.Fills()
	next := t.newFollowers(ctx, fills)
	next.partial = t.outgrown(fills)
	t.followed.Store(next)
}

// Run implements pipeline.Dependents.
func (t *Tracker) Run(ctx context.Context, out pipeline.Sender) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	w := &worker{queue: t.queue, records: t.cfg.Records, out: out, log: t.cfg.Logger}
	w.newFinder = func() source.Finder { return t.cfg.Database.NewFinder(t.checkpoint) }
	var working sync.WaitGroup
	working.Go(func() { end(w.run(ctx)) })
	end(t.watch(ctx))
	working.Wait()
	// The publisher may still route a batch, so the followers stay. Only the leader must not take them for a running pipeline.
	last := *t.followed.Load()
	last.partial = true
	t.followed.Store(&last)
	return context.Cause(ctx)
}

// watch replaces the followers whenever the live fills change, until the run has to restart or ctx ends.
func (t *Tracker) watch(ctx context.Context) error {
	for wait.For(ctx, pollEvery) {
		changed := t.cfg.Records.Changed() // before the fills are read, so that no change is missed
		fills, present := t.cfg.Records.Fills(), t.followed.Load()
		switch {
		case !present.partial && sameFills(fills, present.fills) && (!present.undescribed || time.Since(present.made) < describeEvery):
			select {
			case <-changed:
			case <-time.After(describeEvery):
			case <-ctx.Done():
			}
		case t.outgrown(fills):
			t.cfg.Logger.InfoContext(ctx, "restarting the pipeline, because the tables or columns that its stores read have changed")
			return pipeline.ErrRestart
		default:
			t.followed.Store(t.newFollowers(ctx, fills))
		}
	}
	return context.Cause(ctx)
}

func sameFills(a, b []Fill) bool {
	return slices.EqualFunc(a, b, func(a, b Fill) bool { return a.Group == b.Group && reflect.DeepEqual(a.Trace, b.Trace) })
}

// Follows returns the dependencies that the running pipeline follows for a fill, and since when; nil if it follows none.
func (t *Tracker) Follows(group string) (*source.Trace, time.Time) {
	present := t.followed.Load()
	if present == nil || present.partial {
		return nil, time.Time{}
	}
	for i := range present.fills {
		if f := &present.fills[i]; f.Group == group {
			return f.Trace, present.made
		}
	}
	return nil, time.Time{}
}

// Queued implements pipeline.Dependents.
func (t *Tracker) Queued() uint64 { return t.queue.mark() }

// Done implements pipeline.Dependents.
func (t *Tracker) Done(mark uint64) bool { return t.queue.done(mark) }

// Behind returns how long the oldest lookup or request has been waiting; 0 if none is.
func (t *Tracker) Behind() time.Duration { return t.queue.age() }

// Hurry stores the queued requests for a pass at once, because they hold back the checkpoint.
func (t *Tracker) Hurry() { t.queue.hurry() }
