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
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Generation is one build of a store's documents, either live or in progress. Each initial load or
// reindex creates a new generation, which then receives the updates that follow.
type Generation struct {
	Store, Name string
	Group       string        // its consumer group, to which messages can be addressed
	Table       string        // the root table, which has one document per row
	Started     bool          // it may have loaded documents
	Trace       *source.Trace // the query's dependencies; nil until the query is analyzed

	Tenants *source.Tenants // may be nil
	Sample  string          // a tenant for which the query works, or ""
}

// Records gives access to the stores' Raft state.
type Records interface {
	// Generations returns the generations of the pipeline's stores that are live or being built, in
	// a fixed order.
	Generations() []Generation
	// Changed returns a channel that is closed when the Raft state of any store next changes.
	Changed() <-chan struct{}
	// RequestReconciliation requests a full comparison of a generation with its query. The
	// comparison starts only once the given commit is visible in the database.
	// RequestReconciliation returns when the request is stored in Raft. It is not an error if the
	// generation is no longer in use.
	RequestReconciliation(ctx context.Context, gen *Generation, why string, after source.Commit, scope source.TenantScope) error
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
	analysisQuietPeriod, maxAnalysisWait = 2 * time.Second, 10 * time.Second
)

// New returns a tracker; it starts nothing.
func New(cfg Config) *Tracker {
	deferred := &deferredRows{budget: pace.NewBudget(cfg.RepeatShare), rate: sharedRate{cfg.Rate, pace.NewBudget(1)}}
	return &Tracker{cfg: cfg, queue: newQueue(), deferred: deferred}
}

// SelectTablesToCapture implements pipeline.Dependents. Before the pipeline starts, it tells the
// router which tables and columns to capture for stores.
func (t *Tracker) SelectTablesToCapture(ctx context.Context, run pipeline.StoreCaptureState) error {
	generations := t.cfg.Records.Generations()
	// If the pipeline has never run and the config file selects no tables, wait until a store needs
	// one. Starting now would create a replication slot that nobody reads, and that retains WAL.
	for run.Position() == "" && !t.cfg.Router.HasRules() && !slices.ContainsFunc(generations, func(gen Generation) bool { return gen.Trace != nil }) {
		if !wait.For(ctx, pollInterval) {
			return context.Cause(ctx)
		}
		generations = t.awaitQueryAnalysis(ctx, t.cfg.Records.Generations())
	}
	needs := t.tablesNeededByStores(generations)
	implied := slices.Concat(needs.Roots, slices.Collect(maps.Keys(needs.Reads)))
	implied = slices.DeleteFunc(implied, t.matchesConfiguredTableRule)
	for _, table := range run.QueryOnlyTables() {
		if !t.matchesConfiguredTableRule(table) && !slices.Contains(implied, table) {
			needs.Released = append(needs.Released, table)
		}
	}
	leaving := slices.DeleteFunc(slices.Clone(needs.Released), func(table string) bool { return !isCaptured(run.CapturedTables(), table) })
	if err := run.SaveQueryOnlyTables(ctx, slices.Compact(slices.Sorted(slices.Values(slices.Concat(implied, leaving))))); err != nil {
		return err
	}
	t.cfg.Router.SetTablesNeededByStores(needs)
	t.captured, t.checkpoint = needs, run.Position
	t.dropJobs()
	if err := t.deferred.restore(t.cfg.Deferred.DeferredRows()); err != nil || !run.HasSkippedChanges() {
		return err
	}
	// The pipeline has skipped part of the WAL or binlog, so request a reconciliation of each
	// generation that depends on joined tables. HandleMissedChanges normally does this, but is not
	// called after a skip: the Raft state machine records the skipped changes directly.
	for i := range generations {
		if gen := &generations[i]; len(tableDependenciesOf(t.cfg.Router, gen)) > 0 {
			if err := t.cfg.Records.RequestReconciliation(ctx, gen, "changes in the WAL or binlog were lost", source.Commit{}, source.TenantScope{}); err != nil {
				return err
			}
		}
	}
	return nil
}

// matchesConfiguredTableRule reports whether a rule in the config file matches a table.
func (t *Tracker) matchesConfiguredTableRule(table string) bool {
	_, ok := t.cfg.Router.Rule(table)
	return ok
}

func isCaptured(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return source.IsAmongTables(c.Table, []string{table}) })
}

// TablesNeededByStores returns the tables and columns that must be captured to keep the given
// generations up to date, besides those of the configured rules. cluster is the kafkasync cluster's
// name from the config file, and becomes part of the topic names.
func TablesNeededByStores(cluster string, rules *route.Router, generations []Generation) route.StoreRequirements {
	needs := route.StoreRequirements{Rule: route.DefaultRuleForStoreTables(cluster), Reads: map[string]source.Reads{}}
	for i := range generations {
		gen := &generations[i]
		if gen.Tenants != nil && !slices.ContainsFunc(needs.Tenants, gen.Tenants.Equal) {
			needs.Tenants = append(needs.Tenants, gen.Tenants)
		}
		if _, hasRule := rules.Rule(gen.Table); !hasRule && !slices.Contains(needs.Roots, gen.Table) {
			needs.Roots = append(needs.Roots, gen.Table)
		}
		for _, e := range tableDependenciesOf(rules, gen) {
			reads := needs.Reads[e.table]
			reads.All = reads.All || e.reads.All
			reads.Columns = slices.Compact(slices.Sorted(slices.Values(slices.Concat(reads.Columns, e.reads.Columns, e.joinColumns()))))
			needs.Reads[e.table] = reads
		}
	}
	return needs
}

func (t *Tracker) tablesNeededByStores(generations []Generation) route.StoreRequirements {
	needs := TablesNeededByStores(t.cfg.Cluster, t.cfg.Router, generations)
	if t.cfg.Targets != nil {
		needs.Targets = WriteOnlyDestinationTables(t.cfg.Router, t.cfg.Targets(), generations)
	}
	return needs
}

// destinationTablesChanged reports whether the pipeline must restart because a store, of this
// or another pipeline, has started or stopped writing to a table of this database.
func (t *Tracker) destinationTablesChanged(generations []Generation) bool {
	return t.cfg.Targets != nil && !slices.Equal(WriteOnlyDestinationTables(t.cfg.Router, t.cfg.Targets(), generations), t.captured.Targets) && t.pipelineNeedsRestart(generations)
}

// WriteOnlyDestinationTables returns the tables that a store writes to, but that no store's query
// reads. It picks them from targets, and omits tables that match no table rule. See
// route.StoreRequirements.Targets.
func WriteOnlyDestinationTables(rules *route.Router, targets []string, generations []Generation) []string {
	return slices.DeleteFunc(slices.Clone(targets), func(table string) bool {
		_, hasRule := rules.Rule(table)
		return !hasRule || slices.ContainsFunc(generations, func(gen Generation) bool { return gen.readsTable(table) })
	})
}

// pipelineNeedsRestart reports whether the pipeline must capture a different set of tables or
// columns for the given generations. An unneeded table causes a restart only after the queries of
// all generations have been analyzed, because a new generation usually needs the same tables as its
// predecessor.
func (t *Tracker) pipelineNeedsRestart(generations []Generation) bool {
	has, wants := &t.captured, t.tablesNeededByStores(generations)
	if !isSubset(wants.Roots, has.Roots) || !isSubset(has.Targets, wants.Targets) {
		return true
	}
	if !slices.EqualFunc(wants.Tenants, has.Tenants, (*source.Tenants).Equal) {
		return true
	}
	for table, want := range wants.Reads {
		if reads, ok := has.Reads[table]; !ok || !reads.All && (want.All || !isSubset(want.Columns, reads.Columns)) {
			return true
		}
	}
	if slices.ContainsFunc(generations, func(gen Generation) bool { return gen.Trace == nil }) {
		return false
	}
	for table := range has.Reads {
		if _, needed := wants.Reads[table]; !needed && !t.matchesConfiguredTableRule(table) {
			return true
		}
	}
	return !isSubset(has.Roots, wants.Roots) || !isSubset(wants.Targets, has.Targets)
}

func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool { return !slices.Contains(all, name) })
}

// HandleMissedChanges implements pipeline.Dependents. For each generation that joins a table with
// missed changes, it requests a full comparison of the generation with its query.
//
// It returns the missed changes that also need a backfill. A table needs one if a rule in the
// config file matches it, or if its rows are the documents of a generation.
func (t *Tracker) HandleMissedChanges(ctx context.Context, capturedBefore []source.Coverage, gaps []source.Gap) (needBackfill []source.Gap, err error) {
	generations := t.cfg.Records.Generations()
	if tracked := t.tracked.Load(); tracked != nil && len(gaps) > 0 {
		tracked.memory.missed.Store(true)
	}

	captured := make(map[string]bool, len(capturedBefore))
	for _, c := range capturedBefore {
		captured[c.Table] = true
	}

	// The rows that existed before a table was first captured are also reported as missed changes.
	// A generation that has not begun loading will read those rows anyway.
	concerns := func(gen *Generation, g source.Gap) bool {
		return gen.Started || g.Cause != source.CauseInitialSnapshot && captured[g.Table]
	}

	for i := range generations {
		gen := &generations[i]
		if err := t.reconcileAfterGaps(ctx, gen, slicesx.Filter(gaps, func(g source.Gap) bool { return concerns(gen, g) })); err != nil {
			return nil, err
		}
	}

	for _, g := range gaps {
		isRoot := func(gen Generation) bool { return concerns(&gen, g) && gen.nameOf(g.Table) == gen.Table }
		if t.matchesConfiguredTableRule(g.Table) || slices.ContainsFunc(generations, isRoot) {
			needBackfill = append(needBackfill, g)
		}
	}
	return needBackfill, nil
}

// reconcileAfterGaps requests one pass for those of the gaps that are in a generation's joined tables.
func (t *Tracker) reconcileAfterGaps(ctx context.Context, gen *Generation, gaps []source.Gap) error {
	joined := slicesx.Map(tableDependenciesOf(t.cfg.Router, gen), func(e *tableDependency) string { return e.table })
	gaps = slicesx.Filter(gaps, func(g source.Gap) bool { return slices.Contains(joined, gen.nameOf(g.Table)) })
	if len(gaps) == 0 {
		return nil
	}

	scope := gen.scopeOf(gaps[0].Table)
	for _, g := range gaps[1:] {
		scope = scope.Union(gen.scopeOf(g.Table))
	}
	return t.cfg.Records.RequestReconciliation(ctx, gen, "changes to "+gaps[0].Table+" may have been missed", source.Commit{}, scope)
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
	finder, send := t.cfg.Database.NewAffectedDocumentFinder(t.checkpoint), newSender(t.queue, out)
	defer finder.Close(ctx)
	newWorker := func() *worker {
		return &worker{queue: t.queue, records: t.cfg.Records, sender: send, log: t.cfg.Logger, deferred: t.deferred, finder: finder}
	}
	var working sync.WaitGroup
	for range workers {
		working.Go(func() { end(newWorker().run(ctx)) })
	}
	working.Go(func() { send.publishQueuedMessages(ctx) })
	reading := make(chan struct{}, 1)
	startRun := func(s *deferredSet) {
		r := &runner{worker: newWorker(), set: s, tracked: t.tracked.Load, reading: reading, tempDir: t.cfg.TempDir}
		working.Go(func() {
			if err := r.run(ctx); err != nil {
				end(err)
			}
		})
	}
	working.Go(func() { end(newWorker().serveDeferredRows(ctx, t.tracked.Load, startRun)) })
	working.Go(func() { end(t.deferred.keepSaved(ctx, t.cfg.Deferred, t.queue)) })
	working.Go(func() { t.deferred.enable(ctx, t.cfg.Deferred) })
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
		generations, current := t.cfg.Records.Generations(), t.tracked.Load()
		switch {
		case !current.partial && slices.EqualFunc(generations, current.generations, sameGeneration) && !t.destinationTablesChanged(generations) &&
			(!current.describeFailed || time.Since(current.builtAt) < describeInterval):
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
			return pipeline.ErrRestart
		default:
			t.tracked.Store(t.buildTrackedGenerations(ctx, generations, current))
		}
	}
	return context.Cause(ctx)
}

func sameGeneration(a, b Generation) bool {
	return a.Group == b.Group && a.Tenants.Equal(b.Tenants) && reflect.DeepEqual(a.Trace, b.Trace)
}

// awaitQueryAnalysis waits briefly until it is known which tables the queries of new generations
// read, so that a single pipeline start can capture all those tables. It returns the generations
// that are live or being built after the wait.
func (t *Tracker) awaitQueryAnalysis(ctx context.Context, generations []Generation) []Generation {
	untraced := func(gen Generation) bool { return gen.Trace == nil && !gen.Started }
	began := time.Now()
	for changed := began; slices.ContainsFunc(generations, untraced) && time.Since(changed) < analysisQuietPeriod && time.Since(began) < maxAnalysisWait; {
		if !wait.For(ctx, pollInterval/4) {
			break
		}
		if now := t.cfg.Records.Generations(); !slices.EqualFunc(now, generations, sameGeneration) {
			generations, changed = now, time.Now()
		}
	}
	return generations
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
