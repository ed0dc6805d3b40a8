package store

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/condition"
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
	ReplicaLoads write.ReplicaLoads
	// CheckQuery returns the problems of the store's query. As long as any of them is an error, the
	// store loads no documents with that query. See also query.BlocksNewQuery and
	// ErrUnknownTables.
	CheckQuery func(ctx context.Context) ([]kafkasync.Finding, error)
	// Trace determines which tables a query depends on.
	Trace func(ctx context.Context, q source.Query) (*source.Trace, error)
	// CatalogVersion returns a recent version of the database's catalog. It may be nil.
	CatalogVersion func(ctx context.Context) CatalogVersion
	// Report sends the store's status to the cluster's leader, which responds with the store's
	// current state. Calls never overlap.
	Report func(ctx context.Context, r *record.Report) (record.Answer, error)
	// Listen long-polls the leader until the store's state changes, or until the timeout. The
	// caller passes the revision number of the state that it already has. Listen returns true if
	// nothing has changed and the leader has counted the poll as a heartbeat. The store can then
	// skip its next status report.
	Listen func(ctx context.Context, knownRevision int64, timeout time.Duration) (renewed bool)
	// Conditions returns those of the whole process and its config file. It may be nil.
	Conditions func() condition.Set
	// DroppedLogLines counts the lines that the log of the process has lost. It may be nil.
	DroppedLogLines func() uint64
	// CatchUp returns nil once the store reflects every transaction that was committed before the
	// call, and the query has been checked for schema changes up to that point: see
	// api.WaitForStore.
	CatchUp func(ctx context.Context) error
	// AwaitMessages is the first part of CatchUp: see compare.Config.
	AwaitMessages func(ctx context.Context, since time.Time) error
	Logger        *slog.Logger
}

// Store runs one entry of the config file's stores section.
type Store struct {
	cfg              Config
	loaded           atomic.Pointer[loadedConfig]
	slots, smallSlot write.Slots // see apply.Config
	pacers           *compare.Pacers
	meter            write.Meter
	checking         atomic.Bool // runChecksUntilPaused is running
	checkIsOutdated  atomic.Bool // checkQuery must run before it is due

	leader *leaderLink

	written     atomic.Uint64                       // see record.Report.Written
	analysisDue atomic.Int64                        // the next refreshDependencies, in Unix nanoseconds
	fit         atomic.Pointer[target.Fit]          // see recheckTarget
	reach       atomic.Pointer[record.Reach]        // see handover
	handedOver  atomic.Pointer[condition.Condition] // likewise; nil unless the process has handed over

	mu               sync.Mutex
	generations      map[string]*generation   // the running generations, by name
	stopped          map[string]chan struct{} // by generation; closed and removed when its tasks end
	lastErrors       map[taskKey]error        // by task, if its last run failed
	queryWarnings    condition.Set            // from checkQuery
	queueWarnings    []kafkasync.Fault        // from Queue.Trim
	queryErr         error                    // why the configured query must not run; nil if it may
	analysisFailure  analysisFailure          // see checkQuery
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

	reportTask = "report"
	probeTask  = "test target"
	queryTask  = "examine query"
)

// New returns a store; it starts nothing.
func New(cfg Config) *Store {
	cfg.Memory = cmp.Or(cfg.Memory, &Memory{})
	cfg.Budgets = cmp.Or(cfg.Budgets, NewBudgets(Limits{}))

	s := &Store{
		cfg:         cfg,
		slots:       make(write.Slots, max(write.MaxWriters, cfg.Connections)),
		smallSlot:   make(write.Slots, 1),
		pacers:      cfg.Budgets.scans.NewPacers(cmp.Or(cfg.PassShare, record.DefaultReconcileShare)),
		generations: map[string]*generation{},
		stopped:     map[string]chan struct{}{},
		lastErrors:  map[taskKey]error{},
		queryErr:    errNotAnalyzed,
	}

	s.RecordConfigReload(cfg.Siblings)
	s.leader = &leaderLink{exchange: cfg.Report, addStatus: s.populateStatusReport, onAnswer: s.signRequests}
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

	var reported time.Time // when the leader last counted this process as alive
	s.repeatTask(ctx, taskKey{name: reportTask}, time.Millisecond, func(ctx context.Context) error {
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
func (s *Store) repeatTask(ctx context.Context, task taskKey, every time.Duration, run func(context.Context) error) {
	defer s.setLastError(task, nil)

	failing := false
	for attempts := (wait.Attempts{}); ; {
		began := time.Now()
		step := s.leader.wakeTasks.Next()
		err := run(ctx)
		pause := wait.ClockAlignedPause(every)
		if ctx.Err() != nil {
			return
		}

		s.setLastError(task, err)
		if failing && err == nil && task.name != cleanupTask {
			s.cfg.Logger.InfoContext(ctx, "the store is no longer waiting: the task that was failing has succeeded", "task", task.String())
		}
		failing = err != nil

		if failing {
			var changed bool
			pause, changed = attempts.RecordFailure(err, began)
			if changed && task.name == cleanupTask {
				s.cfg.Logger.WarnContext(ctx, "the store cannot clean up after its reindex yet", "err", err)
			} else if changed {
				s.cfg.Logger.WarnContext(ctx, "the store is waiting", "err", err)
			}
		} else {
			attempts = wait.Attempts{}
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

// startAndStopGenerationWorkers runs a set of goroutines for each generation that the store's Raft
// state lists: the live generation, and the one being built. It skips a generation that was created
// for a different target or pipeline than this process's config file names. It stops the goroutines
// of a generation that was replaced or whose query has changed, and all of them for a pause.
func (s *Store) startAndStopGenerationWorkers(ctx context.Context, tasks *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()

	known := &s.leader.CachedState().Record
	for name, gen := range s.generations {
		// The loop below starts a changed generation again.
		if one := known.Generation(name); one == nil || gen.hasChanged(one) || known.IsPaused() {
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
	gen := newGeneration(s, state, cancel)
	previous := s.stopped[state.Name]
	stopped := make(chan struct{})
	s.generations[gen.name] = gen
	s.stopped[gen.name] = stopped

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

	cfg := consumer.Config{
		Brokers:     s.cfg.Brokers,
		Kafka:       properties,
		Token:       s.cfg.Token,
		Topics:      []string{gen.Definition.Topic},
		Name:        record.ConsumerGroupName(s.cfg.Cluster, s.cfg.Name, gen.Name),
		Memory:      consumerMemory(len(s.cfg.Siblings)),
		RetryMax:    5 * time.Second,
		Drain:       5 * time.Second,
		SkipForeign: true,
		Logger:      s.cfg.Logger,
	}.ForStore(record.GroupPrefix(s.cfg.Cluster))

	if gen.Definition.Queue { // it has no passes
		return cfg
	}
	return cfg.WithoutRoutineRepairs()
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
	defer s.handedOver.Store(nil)

	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	start := func(ctx context.Context, name string, every time.Duration, run func(context.Context) error) {
		tasks.Go(func() { s.repeatTask(ctx, taskKey{name: name}, every, run) })
	}
	start(ctx, probeTask, checkQueryInterval, s.probeTarget)
	start(ctx, queryTask, analysisInterval, (&queryChecker{store: s}).checkIfDue)
	start(ctx, "hand over", afterReport, (&handover{store: s}).check)
	start(ctx, cleanupTask, afterReport, s.removeReplacedGenerations)
	start(s.meter.Charging(ctx, write.Loads), "count new query", afterReport, s.blockDestructiveQueryChange)

	_ = s.leader.Await(ctx, func(a *record.Answer) bool { return a.Record.IsPaused() }) // fails only when ctx ends
}

// hasPausedLocked reports whether all work has ended for a pause. The caller holds s.mu.
func (s *Store) hasPausedLocked() bool {
	return s.leader.CachedState().Record.IsPaused() && len(s.stopped) == 0 && !s.checking.Load()
}
