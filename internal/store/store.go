package store

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds the settings and dependencies of a store.
type Config struct {
	Cluster, Name string // the name in the config file, and the store's name
	Process       string // unique ID of this process
	Definition    record.Definition
	Siblings      []string // the names of all stores in the config file

	Brokers []string
	Kafka   map[string]string                                // librdkafka settings
	Token   func(context.Context) (string, time.Time, error) // see consumer.Config
	Client  Client

	Documents func(source.Query) source.Documents
	// Columns returns the columns of a query's result.
	Columns  func(context.Context, source.Query) ([]source.ResultColumn, error)
	Encoding route.Encoding
	Target   target.Target
	// PassShare is the fraction of one database connection's time, up to 1, that may be spent on
	// comparing the target with the query (reconciliation). 0 means record.DefaultReconcileShare.
	PassShare    float64
	Budgets      *Budgets // shared by the stores of a pipeline
	Memory       *Memory  // shared by the stores of a process; may be nil
	Connections  int      // the pipeline's store_connections; 0: the default
	ReplicaLoads bool     // large batches are loaded from the read replica
	// CheckQuery returns the problems of the store's query. As long as any of them is an error, the
	// store loads no documents with that query. See also ErrUnknownTables.
	CheckQuery func(ctx context.Context) ([]kafkasync.Finding, error)
	// Trace determines which tables a query depends on.
	Trace func(ctx context.Context, q source.Query) (*source.Trace, error)
	// Report sends the store's status to the cluster's leader, which responds with the store's
	// current state. Calls never overlap.
	Report func(ctx context.Context, r *record.Report) (record.Answer, error)
	// Listen long-polls the leader until the store's state changes, or until the timeout. The
	// caller passes the revision number of the state that it already has. Listen returns true if
	// nothing has changed and the leader has counted the poll as a heartbeat. The store can then
	// skip its next status report.
	Listen func(ctx context.Context, knownRevision int64, timeout time.Duration) (renewed bool, err error)
	// Warnings returns the warnings about the whole process. It may be nil.
	Warnings func() []kafkasync.Fault
	// DroppedLogLines counts the lines that the log of the process has lost. It may be nil.
	DroppedLogLines func() uint64
	// CatchUp returns nil once the store reflects every transaction that was committed before the
	// call, and the query has been checked for schema changes up to that point: see
	// api.WaitForStore.
	CatchUp func(ctx context.Context) error
	Logger  *slog.Logger
}

// Store runs one entry of the config file's stores section.
type Store struct {
	cfg              Config
	loaded           atomic.Pointer[loadedConfig]
	slots, smallSlot write.Slots // see apply.Config
	pacers           *compare.Pacers
	meter            write.Meter
	checking         atomic.Bool // runChecksUntilPaused is running

	leader *leaderLink

	written     atomic.Uint64                // see record.Report.Written
	caughtUp    atomic.Int64                 // see record.Report.CaughtUp
	drained     atomic.Int64                 // see record.Report.Drained
	analyzed    atomic.Int64                 // see record.Report.Analyzed
	analysisDue atomic.Int64                 // the next refreshDependencies, in Unix nanoseconds
	fit         atomic.Pointer[target.Fit]   // see recheckTarget
	reach       atomic.Pointer[record.Reach] // see handover

	mu               sync.Mutex
	generations      map[string]*generation   // the running generations, by name
	stopped          map[string]chan struct{} // by generation; closed and removed when its tasks end
	lastErrors       map[string]error         // by task, if its last run failed
	warnings         []kafkasync.Fault        // about the query
	queueWarnings    []kafkasync.Fault        // from Queue.Trim
	queryErr         error                    // why the configured query must not run; nil if it may
	queryChangeCheck queryChangeCheck         // set if the configured query would overwrite documents
	targetOK         bool                     // the target has passed Writer.TryWrite
}

const (
	// reportTimeout is how long the leader may take to respond to a status report.
	reportTimeout = 15 * time.Second
	// afterReport is a special interval for repeatTask. The task runs not on a timer, but after
	// each attempt to send the store's status to the leader, because the response may have new work
	// for the task.
	afterReport time.Duration = 0
	// checkQueryInterval is how often the query is rechecked, because indexes get dropped and
	// tables grow.
	checkQueryInterval = 10 * time.Minute

	probeTask, queryTask = "test target", "examine query"
)

// New returns a store; it starts nothing.
func New(cfg Config) *Store {
	cfg.Memory, cfg.Budgets = cmp.Or(cfg.Memory, &Memory{}), cmp.Or(cfg.Budgets, NewBudgets(Limits{}))
	s := &Store{cfg: cfg, slots: make(write.Slots, max(write.MaxWriters, cfg.Connections)), generations: map[string]*generation{}, lastErrors: map[string]error{}, queryErr: errNotAnalyzed}
	s.pacers = cfg.Budgets.scans.NewPacers(cmp.Or(cfg.PassShare, record.DefaultReconcileShare))
	s.smallSlot, s.stopped = make(write.Slots, 1), map[string]chan struct{}{}
	s.RecordConfigReload(cfg.Siblings)
	s.leader = &leaderLink{exchange: cfg.Report, addStatus: s.populateStatusReport}
	s.leader.answer.Store(&record.Answer{})
	s.reach.Store(&record.Reach{})
	return s
}

// Run keeps the store up to date until ctx ends. It waits out any outage of the target, the
// database or the leader.
func (s *Store) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.runChecksUnlessPaused(ctx) })
	tasks.Go(func() { s.serveExplainRequests(ctx) })
	if s.cfg.Definition.Tenants != nil {
		tasks.Go(func() { s.repeatTask(ctx, "check releases", afterReport, s.requireTenantSupport) })
	}

	var reported time.Time // when the leader last counted this process as alive
	s.repeatTask(ctx, "report", time.Millisecond, func(ctx context.Context) error {
		answer, err := s.leader.Poll(ctx)
		if err != nil && s.cfg.Target.Marker == nil && time.Since(reported) > record.ProcessTimeout {
			// The leader considers this process dead, and may start a reindex with another query. A
			// target that cannot fence old writers (Target.Marker is nil) would accept the
			// documents of both queries, so stop writing.
			s.leader.answer.Store(&record.Answer{})
		}
		s.startAndStopGenerationWorkers(ctx, &tasks) // also after an error: Send may have updated the answer
		s.leader.wakeTasks.Broadcast()
		if err == nil {
			reported = s.awaitNextReport(ctx, answer)
		}
		return err
	})
	return context.Cause(ctx)
}

// repeatTask runs a task at the given interval until ctx ends, and backs off after errors. If the
// task's last run failed, the store's status shows the error.
func (s *Store) repeatTask(ctx context.Context, task string, every time.Duration, run func(context.Context) error) {
	defer s.setLastError(task, nil)
	failing := false
	for attempts := (wait.Attempts{}); ; {
		began, step := time.Now(), s.leader.wakeTasks.Next()
		err := run(ctx)
		pause := wait.ClockAlignedPause(every)
		if ctx.Err() != nil {
			return
		}
		s.setLastError(task, err)
		if failing && err == nil && task != cleanupTask {
			s.cfg.Logger.InfoContext(ctx, "the store is no longer waiting: the task that was failing has succeeded", "task", task)
		}
		if failing = err != nil; !failing {
			attempts = wait.Attempts{}
		} else {
			var changed bool
			if pause, changed = attempts.RecordFailure(err, began); changed && task == cleanupTask {
				s.cfg.Logger.WarnContext(ctx, "the store cannot clean up after its reindex yet", "err", err)
			} else if changed {
				s.cfg.Logger.WarnContext(ctx, "the store is waiting", "err", err)
			}
		}
		if pause == afterReport {
			select {
			case <-step:
			case <-ctx.Done():
				return
			}
		} else if !wait.For(ctx, min(pause, max(every, maxRetryDelay))) {
			return
		}
	}
}

// maxRetryDelay caps the backoff of a frequent task. It is well below record.ProcessTimeout, after
// which the leader considers a process dead.
const maxRetryDelay = 3 * time.Second

func (s *Store) setLastError(task string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.lastErrors, task)
		return
	}
	s.lastErrors[task] = err
}

func (s *Store) populateStatusReport(r *record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Process, r.Definition, r.Verifiable = s.cfg.Process, s.cfg.Definition, s.cfg.Target.Reader != nil
	r.Ready, r.Warnings, r.Generations = s.targetOK && s.queryErr == nil, slices.Concat(s.warnings, s.queueWarnings), map[string]record.Progress{}
	may, held := s.mayReindexWithNewQuery()
	r.Ready, r.Shrinks, r.PassShare = r.Ready && may, held, s.cfg.PassShare
	r.KnowsTenants = true
	r.Ready = r.Ready && (s.cfg.Definition.Tenants == nil || s.leader.CachedState().KnowsTenants)
	r.Analyzed, r.Started = new(s.analyzed.Load()), s.loaded.Load().at
	r.Written, r.CaughtUp, r.Drained, r.Derives = s.written.Load(), s.caughtUp.Load(), s.drained.Load(), s.cfg.Trace != nil
	r.Cost, r.Paused = s.meter.Total(), new(s.hasPausedLocked())
	if embedder := s.cfg.Target.Embedder; embedder != nil {
		r.Embedded = embedder.Counts()
	}
	if s.cfg.DroppedLogLines != nil {
		r.DroppedLogLines = s.cfg.DroppedLogLines()
	}
	var lastError error
	consumerErrs := map[string]error{}
	for _, name := range slices.Sorted(maps.Keys(s.generations)) {
		progress, err := s.generations[name].progress()
		r.Generations[name], consumerErrs[name] = progress, err
		r.Warnings = slices.Concat(r.Warnings, s.generations[name].aliasWarnings(), s.generations[name].loader.ReplicaWarnings(), s.generations[name].vectors.costWarnings())
		if check := s.generations[name].mapping.Load(); check != nil {
			r.Warnings = append(r.Warnings, check.warnings...)
		}
		var queryError *source.QueryError
		switch {
		case err == nil:
		case errors.Is(err, target.ErrDataLost) || errors.Is(err, errNotAnalyzed):
			// Skip this error: the leader or checkQuery reports it in more detail.
		case errors.As(err, &queryError) && s.generations[name].def.Query != s.cfg.Definition.Query:
			// The config file already has a new query, so the user has nothing to fix.
			lastError = &kafkasync.Fault{What: "the previous query fails, so the documents are stale until the reindex with the " +
				"new query is complete", Fix: record.FixReindexing}
		default:
			lastError = err
		}
	}
	if s.cfg.Warnings != nil {
		r.Warnings = append(r.Warnings, s.cfg.Warnings()...)
	}
	for _, task := range slices.Sorted(maps.Keys(s.lastErrors)) {
		switch err := s.lastErrors[task]; task {
		case "report": // if this report arrives, that error is obsolete
		case cleanupTask:
			r.Warnings = append(r.Warnings, cleanupWarning(err))
		default:
			lastError = cmp.Or(lastError, err)
		}
	}
	if r.Reach = *s.reach.Load(); r.Reach.HandedOver != nil {
		r.Ready = false // and its errors no longer block the store
	} else if lastError != nil {
		_, r.Held = errors.AsType[record.NeedsApprovalError](lastError)
		_, r.Foreign = errors.AsType[ownershipConflictError](lastError)
		r.LastError = record.FaultFor(lastError)
	}
	r.Updates = s.updatesLocked(consumerErrs)
	addFit(r, s.currentFit())
	s.addSpotCheckLocked(r)
}

// startAndStopGenerationWorkers runs a set of goroutines for each generation that the store's Raft
// state lists: the live generation, and the one being built. It skips a generation that was created
// for a different target or pipeline than this process's config file names. It stops the goroutines
// of a generation that was replaced or whose query has changed, and all of them for a pause.
func (s *Store) startAndStopGenerationWorkers(ctx context.Context, tasks *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := &s.leader.CachedState().Record
	for name, gen := range s.generations {
		// The query of a running generation changes if replaceBrokenQuery has replaced it. The loop
		// below then starts the generation again with the new query.
		one := known.Generation(name)
		if one == nil || one.Definition.Query != gen.def.Query || !one.Definition.Tenants.Equal(gen.def.Tenants) || known.IsPaused() {
			gen.cancel()
			delete(s.generations, name)
		}
	}
	for _, one := range known.ActiveGenerations() {
		d, own := &one.Definition, &s.cfg.Definition
		if s.generations[one.Name] != nil || d.Place != own.Place || d.Pipeline != own.Pipeline || known.IsPaused() {
			continue
		}
		if d.Hash == own.Hash && d.Tenants == nil && own.Tenants != nil { // see requireTenantSupport
			continue
		}
		s.startGenerationLocked(ctx, tasks, one)
	}
}

// startGenerationLocked starts the tasks of a generation. If the generation is being restarted, the
// new tasks first wait for the canceled ones to end. Otherwise the previous consumer's final commit
// could move the group's offsets back.
func (s *Store) startGenerationLocked(ctx context.Context, tasks *sync.WaitGroup, state *record.Generation) {
	ctx, cancel := context.WithCancel(ctx)
	gen, previous, stopped := newGeneration(s, state, cancel), s.stopped[state.Name], make(chan struct{})
	s.generations[gen.name], s.stopped[gen.name] = gen, stopped
	tasks.Go(func() {
		defer close(stopped)
		if previous != nil {
			<-previous
		}
		gen.runBackgroundTasks(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.stopped[gen.name] == stopped {
			delete(s.stopped, gen.name)
		}
	})
}

// hasRunningTasks reports whether tasks of a generation, even canceled ones, are still running.
func (s *Store) hasRunningTasks(generation string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stopped[generation] != nil
}

// consumerConfig returns the settings of the Kafka consumer for one generation. Each generation has
// its own consumer group.
func (s *Store) consumerConfig(gen *record.Generation) consumer.Config {
	// The partitions of a killed process are reassigned only after its session times out, which
	// takes 45 s by default.
	properties := map[string]string{"session.timeout.ms": "10000"}
	maps.Copy(properties, s.cfg.Kafka)
	return consumer.Config{
		Brokers: s.cfg.Brokers, Kafka: properties, Token: s.cfg.Token,
		Topics: []string{gen.Definition.Topic}, Name: record.ConsumerGroupName(s.cfg.Cluster, s.cfg.Name, gen.Name),
		Memory: consumerMemory(len(s.cfg.Siblings)), RetryMax: 5 * time.Second, Drain: 5 * time.Second, SkipForeign: true, Logger: s.cfg.Logger,
	}
}

// probeTarget checks that the target is reachable and can store documents.
func (s *Store) probeTarget(ctx context.Context) error {
	err := s.cfg.Target.Writer.TryWrite(ctx, target.Document{})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.targetOK = err == nil
	return err
}

// runChecksUnlessPaused runs the tasks that belong to no generation, and stops them for a pause.
// They start only after the leader's first answer, because a pause outlasts a restart.
func (s *Store) runChecksUnlessPaused(ctx context.Context) {
	active := func(a *record.Answer) bool { return !a.Now.IsZero() && !a.Record.IsPaused() }
	for ctx.Err() == nil && s.leader.Await(ctx, active) == nil {
		s.runChecksUntilPaused(ctx)
	}
}

func (s *Store) runChecksUntilPaused(ctx context.Context) {
	s.checking.Store(true)
	defer s.checking.Store(false)
	defer s.reach.Store(&record.Reach{})
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	counting := s.meter.Charging(ctx, write.Loads)
	tasks.Go(func() { s.repeatTask(ctx, probeTask, checkQueryInterval, s.probeTarget) })
	tasks.Go(func() { s.repeatTask(ctx, queryTask, checkQueryInterval, s.checkQuery) })
	tasks.Go(func() { s.repeatTask(ctx, "hand over", afterReport, (&handover{store: s}).check) })
	tasks.Go(func() { s.repeatTask(ctx, cleanupTask, afterReport, s.removeReplacedGenerations) })
	tasks.Go(func() { s.repeatTask(counting, "count new query", afterReport, s.blockDestructiveQueryChange) })
	_ = s.leader.Await(ctx, func(a *record.Answer) bool { return a.Record.IsPaused() }) // fails only when ctx ends
}

// hasPausedLocked reports whether all work has ended for a pause. The caller holds s.mu.
func (s *Store) hasPausedLocked() bool {
	return s.leader.CachedState().Record.IsPaused() && len(s.stopped) == 0 && !s.checking.Load()
}
