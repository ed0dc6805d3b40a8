package dependency

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Generation is one build of a store's documents, either live or in progress. Each initial load or
// reindex creates a new generation, which then receives the updates that follow.
type Generation struct {
	Store, Name string
	Group       string        // its consumer group, to which messages can be addressed
	Table       string        // the root table, which has one document per row
	Queue       bool          // its target is a queue, which has no passes
	Started     bool          // it may have loaded documents
	Trace       *source.Trace // the query's dependencies; nil until the query is analyzed

	Tenants *source.Tenants // may be nil
	Sample  string          // a tenant for which the query works, or ""
}

func isTraced(gen Generation) bool { return gen.Trace != nil }

// Records gives access to the stores' Raft state.
type Records interface {
	// Generations returns the generations of the pipeline's stores that are live or being built, in
	// a fixed order.
	Generations() []Generation
	// Changed returns a channel that is closed when the Raft state of any store next changes.
	Changed() <-chan struct{}
	// RequestPass requests a full comparison of a generation with its query. The comparison starts
	// only once the given commit is visible in the database. RequestPass returns when the request
	// is stored in Raft. It is not an error if the generation is no longer in use.
	RequestPass(
		ctx context.Context, gen *Generation, why string, cause source.PassCause, after source.Commit, scope source.TenantScope,
	) error
	// StoreLoad returns how much work a generation can take now. It is called for every lookup.
	StoreLoad(gen *Generation) StoreLoad
}

// Database reads table definitions, and runs the queries that find the documents affected by a
// changed row.
type Database interface {
	source.Describer
	NewAffectedDocumentFinder(checkpoint func() source.Position) source.Finder
}

// Config configures a Tracker.
type Config struct {
	Cluster  string // the name in the config file
	Router   *route.Router
	Records  Records
	Database Database
	Logger   *slog.Logger
	// Targets returns the tables in the pipeline's database that are the destination of a store. It
	// is optional.
	Targets  func() []string
	Deferred DeferredStorage
	// RepeatShare is the fraction of one database connection's time for rows that keep changing:
	// for their lookups, and for loading their documents. It must be above 0.
	RepeatShare float64
	// Rate limits the documents per second that large lookups publish; 0 for no limit.
	Rate float64
	// TempDir takes the keys of large lookups; "" for the system's temporary directory.
	TempDir string
}

// Tracker maps the row changes of one pipeline to the store documents that they affect. It
// implements pipeline.Dependents, and is reused when the pipeline restarts.
type Tracker struct {
	*queue

	cfg      Config
	deferred *deferredRows
	usage    sync.Map                           // *usage, by store and table
	tracked  atomic.Pointer[trackedGenerations] // nil before the first run

	// SelectTablesToCapture sets these each time the pipeline starts.
	checkpoint func() source.Position
	captured   route.StoreRequirements
}

const (
	// pollInterval is the minimum time between two checks for added or removed generations.
	pollInterval = 200 * time.Millisecond
	// describeInterval is the pause before a failed read of a table's definition is retried.
	describeInterval = 10 * time.Second
	// Capturing more tables for a new generation requires a pipeline restart. Those tables are
	// known only once the generation's query has been analyzed. To restart only once for several
	// new generations, the pipeline waits until analysisQuietPeriod passes without another analysis
	// finishing. It waits at most maxAnalysisWait in total.
	analysisQuietPeriod = 2 * time.Second
	maxAnalysisWait     = 10 * time.Second
)

// New returns a tracker; it starts nothing.
func New(cfg Config) *Tracker {
	deferred := &deferredRows{
		budget: pace.NewBudget(cfg.RepeatShare),
		rate:   sharedRate{cfg.Rate, pace.NewBudget(1)},
	}
	return &Tracker{cfg: cfg, queue: newQueue(), deferred: deferred}
}

// BeginTracking implements pipeline.Dependents. It sets up the mapping from row changes to
// documents. It does so even if Run is about to restart the pipeline to capture more tables,
// because changes keep arriving until the restart.
func (t *Tracker) BeginTracking(ctx context.Context) {
	generations := t.cfg.Records.Generations()
	next := t.buildTrackedGenerations(ctx, generations, nil)
	next.partial = t.pipelineNeedsRestart(generations)
	t.tracked.Store(next)
}

// Run implements pipeline.Dependents.
func (t *Tracker) Run(ctx context.Context, out pipeline.Sender) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)

	finder := t.cfg.Database.NewAffectedDocumentFinder(t.checkpoint)
	defer finder.Close(ctx)

	send := newSender(t.queue, out)
	newWorker := func() *worker {
		return &worker{
			queue:    t.queue,
			records:  t.cfg.Records,
			sender:   send,
			log:      t.cfg.Logger,
			deferred: t.deferred,
			finder:   finder,
		}
	}

	var working sync.WaitGroup
	for range workers {
		working.Go(func() { end(newWorker().run(ctx)) })
	}
	working.Go(func() { send.publishQueuedMessages(ctx) })

	reading := make(chan struct{}, 1)
	startRun := func(s *deferredSet) {
		r := &runner{
			worker:  newWorker(),
			set:     s,
			tracked: t.tracked.Load,
			reading: reading,
			tempDir: t.cfg.TempDir,
		}
		working.Go(func() {
			if err := r.run(ctx); err != nil {
				end(err)
			}
		})
	}
	working.Go(func() { end(newWorker().serveDeferredRows(ctx, t.tracked.Load, startRun)) })
	working.Go(func() { end(t.deferred.keepSaved(ctx, t.cfg.Deferred, t.queue)) })

	end(t.watchGenerations(ctx))
	working.Wait()

	// The pipeline is stopping. Keep the mapping from changes to documents, because the publisher
	// may still be routing a batch. Setting the flag below makes TablesTrackedForGeneration return
	// nil, so the leader no longer assumes that this pipeline keeps the generations up to date.
	last := *t.tracked.Load()
	last.partial = true
	t.tracked.Store(&last)
	return context.Cause(ctx)
}

// watchGenerations rebuilds the mapping from row changes to documents whenever a
// generation is added or removed, or its SQL query turns out to depend on other tables or
// columns. It returns when the pipeline must restart, or when ctx ends.
func (t *Tracker) watchGenerations(ctx context.Context) error {
	for wait.For(ctx, pollInterval) {
		changed := t.cfg.Records.Changed() // before the generations are read, so that no change is missed
		generations := t.cfg.Records.Generations()
		current := t.tracked.Load()

		switch {
		case current.isUpToDate(generations) && !t.destinationTablesChanged(generations):
			select {
			case <-changed:
			case <-time.After(describeInterval):
			case <-ctx.Done():
			}
		case t.pipelineNeedsRestart(generations):
			if !t.pipelineNeedsRestart(t.awaitQueryAnalysis(ctx, generations)) || ctx.Err() != nil {
				continue
			}
			t.cfg.Logger.InfoContext(ctx, "restarting the pipeline, because the tables or columns that its stores read have changed")
			return source.ErrRestart
		default:
			t.tracked.Store(t.buildTrackedGenerations(ctx, generations, current))
		}
	}
	return context.Cause(ctx)
}

// isUpToDate reports whether there is no reason to build the mapping for these generations again.
func (g *trackedGenerations) isUpToDate(generations []Generation) bool {
	retryIsDue := g.describeFailed && time.Since(g.builtAt) >= describeInterval
	return !g.partial && !retryIsDue && slices.EqualFunc(generations, g.generations, sameGeneration)
}

func sameGeneration(a, b Generation) bool {
	return a.Group == b.Group && a.Tenants.Equal(b.Tenants) && reflect.DeepEqual(a.Trace, b.Trace)
}

// TablesTrackedForGeneration returns the tables and columns that the running pipeline tracks for
// the generation with the given consumer group, and since when. It returns nil if the pipeline is
// not mapping changes to that generation's documents.
func (t *Tracker) TablesTrackedForGeneration(consumerGroup string) (*source.Trace, time.Time) {
	if current := t.tracked.Load(); current != nil && !current.partial {
		if gen := current.byGroup[consumerGroup]; gen != nil {
			return gen.Trace, current.builtAt
		}
	}
	return nil, time.Time{}
}
