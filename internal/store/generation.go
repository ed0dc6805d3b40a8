package store

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/apply"
	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// generation keeps one generation of a store up to date in this process: it runs the initial load
// or reindex, and applies the changes that follow. During a reindex, a store has two generations:
// one for the live generation, and one for the generation being built.
//
// Every process that runs the store consumes the table's topic. Work that is needed only once, such
// as creating the generation or reconciling it, runs in the one process that the leader has put in
// charge.
type generation struct {
	store  *Store
	leader *leaderLink
	log    *slog.Logger
	name   string
	def    record.Definition
	target target.Target
	cancel context.CancelFunc

	secrets *record.Secrets // as at the generation's start in this process

	loader     *write.Loader
	writer     *write.Writer
	handler    *apply.Handler
	reconciler *compare.Reconciler
	sample     *compare.Sample
	spots      *compare.SpotChecker
	vectors    *vectorizer

	kafka    *Client
	group    consumer.Config
	consumer atomic.Pointer[consumer.Consumer] // nil while not consuming

	requesting wait.Mutex // see requestReindex

	// Tasks keep their own state. These are their results, for the status report.
	documentCount atomic.Int64                 // documents in the target; -1 if unknown
	isLoaded      atomic.Bool                  // the generation is complete, but may not be live yet
	counts        *pace.Account                // see countDocuments
	loadCount     atomic.Pointer[loadCount]    // nil before the first
	mapping       atomic.Pointer[mappingCheck] // the latest result; nil before the first

	aliasConflict atomic.Pointer[record.AliasConflict] // see checkAlias
}

// newGeneration connects the parts of a generation.
func newGeneration(s *Store, known *record.Generation, end context.CancelFunc) *generation {
	gen := &generation{
		store:  s,
		leader: s.leader,
		log:    s.cfg.Logger,
		name:   known.Name,
		def:    known.Definition,
		target: s.cfg.Target,
		cancel: end,
		kafka:  &s.cfg.Client,
		group:  s.consumerConfig(known),
		counts: pace.NewAccount(pace.ScanShare),
	}
	gen.vectors = &vectorizer{gen: gen}
	gen.documentCount.Store(-1)

	d := gen.def
	leader := s.leader
	if d.Hash == s.cfg.Definition.Hash { // a stored record may lack the field
		d.Document = s.cfg.Definition.Document
	}

	mayRun := func() error { return s.whyQueryMustNotRun(d.Query) }
	writing := &write.Config{
		Generation:   gen.name,
		Definition:   d,
		Encoding:     s.cfg.Encoding,
		ReplicaLoads: s.cfg.ReplicaLoads,
		Embeds:       gen.vectors.embeddingSettings(),
		Target:       gen.target,
		Leader:       leader,
		MayRun:       mayRun,
		Slots:        s.slots,
		Memory:       &s.cfg.Memory.documents,
		Meter:        &s.meter,
		Written:      &s.written,
		Logger:       s.cfg.Logger,
	}
	if gen.secrets = known.Secrets; gen.secrets != nil && d.CopiesRows() {
		filter := &secretFilter{secrets: gen.secrets, onNew: func() { s.checkIsOutdated.Store(true) }}
		writing.LeavesOut = filter.leavesOut
	}

	gen.sample = compare.NewSample(known, leader)
	if gen.target.Reader != nil {
		writing.OnWritten = gen.sample.RecordWrites
	}
	gen.loader = write.NewLoader(writing, s.cfg.Documents(d.SourceQuery()))
	gen.writer = write.NewWriter(writing, gen.loader)

	gen.handler = apply.New(apply.Config{
		Generation: gen.name,
		Definition: d,
		Queue:      gen.target.Queue != nil,
		WriteOnly:  gen.target.Reader == nil,
		Loader:     gen.loader,
		Writer:     gen.writer,
		Leader:     leader,
		TableKeys:  gen.tableKeys,
		Count:      gen.estimateDocuments,
		Slots:      s.slots,
		SmallSlot:  s.smallSlot,
		Memory:     &s.cfg.Memory.ids,
		Meter:      &s.meter,
		Repeats:    s.cfg.Budgets.repeats,
		Clock:      &s.leader.clock,
		OnLag:      s.leader.wakeTasks.Broadcast,
		Logger:     s.cfg.Logger,

		Installation: s.leader.CachedState().Installation,
	})

	scanning := &compare.Config{
		Generation:    gen.name,
		Target:        gen.target,
		Loader:        gen.loader,
		Writer:        gen.writer,
		Leader:        leader,
		Requests:      leader,
		Backlog:       gen,
		Pacers:        s.pacers,
		Meter:         &s.meter,
		MayRun:        mayRun,
		CatchUp:       s.cfg.CatchUp,
		AwaitMessages: s.cfg.AwaitMessages,
		LossDelay:     checkInterval + time.Second,
		OnRetry:       func() { s.setLastError(taskKey{"reconcile", gen.name}, nil) },
		OnRestored:    gen.recount,
		Logger:        s.cfg.Logger,
		Sample:        gen.sample,
		Wake:          leader.wakeTasks.Broadcast,
	}
	gen.spots = compare.NewSpotChecker(scanning)
	scanning.OnMissing = gen.spots.Suspect
	gen.reconciler = compare.NewReconciler(scanning)

	return gen
}

// hasChanged reports whether the generation must load its documents in another way than at its
// start, as after replaceBrokenQuery or recordCopiedSecrets.
func (gen *generation) hasChanged(known *record.Generation) bool {
	d := &known.Definition
	return d.Query != gen.def.Query || !d.Tenants.Equal(gen.def.Tenants) || known.Secrets != nil && gen.secrets == nil
}

// step is one piece of background work on a generation, which a goroutine calls repeatedly. answer
// is the leader's response to this process's last status report, and known is the state of the
// generation in that response.
type step func(ctx context.Context, answer *record.Answer, known *record.Generation) error

// charged returns a step whose database time is added to an account.
func (gen *generation) charged(to write.Account, do step) step {
	return func(ctx context.Context, answer *record.Answer, known *record.Generation) error {
		return do(gen.store.meter.Charging(ctx, to), answer, known)
	}
}

// task describes a background goroutine that calls a list of functions in order, again and again.
type task struct {
	name         string
	every        time.Duration
	allProcesses bool // otherwise only the process in charge runs the task
	steps        []step
}

// backgroundTasks lists the background goroutines that maintain the generation. The functions
// (steps) of one goroutine run in sequence, so a function that can block for long gets a goroutine
// of its own.
func (gen *generation) backgroundTasks() []task {
	fill := &filler{gen: gen}
	retry := &retrier{gen: gen}
	watch := &monitor{gen: gen}
	analyze := &analyzer{gen: gen}
	tasks := []task{
		{"load", afterReport, false, []step{
			fill.createPlannedGeneration,
			gen.charged(write.Changes, retry.rewriteRejectedDocuments),
			gen.charged(write.Loads, fill.sweepStaleDocsAndGoLive),
		}},
		{"consume", afterReport, true, []step{gen.consume}},
		{"read ahead", afterReport, true, []step{gen.tailSmallTxnsWhileLagging}},
		{"monitor", checkInterval, true, []step{
			watch.delayChecksWhileIdle,
			watch.checkTarget,
			gen.saveSample,
			gen.surveyWhileLost,
			watch.reconcileAfterExternalChange,
			watch.claimIfUnowned,
			watch.checkAlias,
			watch.checkMappingFitsQuery,
		}},
		{"analyze", afterReport, false, []step{analyze.recordCopiedSecrets, analyze.refreshDependencies, analyze.replaceBrokenQuery}},
		{"reconcile", afterReport, false, []step{gen.charged(write.Passes, gen.reconciler.RunDue)}},
		{"verify", afterReport, false, []step{gen.charged(write.Passes, gen.reconciler.RunVerification)}},
		{"draw", afterReport, false, []step{gen.charged(write.Passes, gen.spots.DrawIfNeeded)}},
		{"spot check", afterReport, false, []step{gen.charged(write.Passes, gen.spots.RunDue)}},
		{"catch up", afterReport, false, []step{gen.drainTopicForShutdown, gen.serveCatchUpRequest}},
	}

	if _, ok := gen.target.Reader.(target.Refresher); ok {
		refresh := &refresher{gen: gen}
		tasks = append(tasks, task{"refresh", checkInterval, false, []step{refresh.refreshAfterWrites}})
	}
	if gen.target.Queue != nil {
		tasks = append(tasks, task{"trim", time.Second, true, []step{gen.trimConsumedQueueEntries}})
	}
	return append(tasks, gen.vectors.embeddingTasks()...)
}

func (gen *generation) runBackgroundTasks(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()

	for _, t := range gen.backgroundTasks() {
		running.Go(func() {
			gen.store.repeatTask(ctx, taskKey{t.name, gen.name}, t.every, func(ctx context.Context) error {
				var errs []error
				for _, do := range t.steps { // a failing step does not block the next step
					answer := gen.leader.CachedState()
					if known := answer.Record.Generation(gen.name); known != nil && (t.allProcesses || answer.InCharge) {
						errs = append(errs, gen.reindexOnDataLoss(ctx, do(ctx, answer, known)))
					}
				}
				return condition.Join(errs...)
			})
		})
	}
}

// cachedRaftState returns the Raft state of this generation, as last received from the leader. It
// returns a zero value if a reindex has replaced the generation.
func (gen *generation) cachedRaftState() *record.Generation {
	return gen.leader.CachedState().StateOf(gen.name)
}

func (gen *generation) view() target.View { return target.NewView(gen.target.Reader, gen.name) }

// progress returns the lag and the document counts of this generation for the status report, and
// the error that blocks its Kafka consumer, if any.
func (gen *generation) progress() (p record.Progress, err error) {
	done := map[int32]int64{}
	if c := gen.consumer.Load(); c != nil {
		status := c.Status()
		p = gen.handler.Progress(status.Partitions)
		err = status.Err
		for _, one := range status.Partitions {
			err = cmp.Or(err, one.Failing)
			done[one.Partition] = one.Done
		}
	}

	p.Done = done
	p.Documents = gen.documentCount.Load()
	p.Checked = gen.reconciler.Verified()
	p.PendingVectors = gen.vectors.pendingVectors.Load()
	p.DocumentCost = gen.loader.DocumentCost()
	p.Replica = gen.loader.ReplicaUse()
	p.Backfilled = gen.handler.Backfilled()
	p.Alias = gen.aliasConflict.Load()
	return p, err
}

// rewriteDocuments loads documents from the database and writes them to the target, for a retry or
// a repair. It reserves a document version, because no Kafka message supplies one.
func (gen *generation) rewriteDocuments(ctx context.Context, ids []string) error {
	version, err := gen.ReserveVersion(ctx)
	if err != nil {
		return err
	}
	return gen.writer.Write(ctx, target.NewDocuments(ids, version))
}

// ReserveVersion returns a version for documents that are loaded after the call. It is
// higher than every version in the target, and lower than that of every later change.
//
// It also waits until the messages with lower versions are handled, and so their transactions are
// visible. A transaction can reach Kafka before queries see it, as while a synchronous standby is
// down. The caller could otherwise load the old row and write it with the higher version, and the
// target would ignore the write of the new row.
func (gen *generation) ReserveVersion(ctx context.Context) (int64, error) {
	for {
		answer, err := gen.leader.report(ctx, record.Report{Number: true})
		switch {
		case err != nil:
			return 0, err
		case answer.Seq > 0:
			return 2 * answer.Seq, gen.AwaitHandled(ctx)
		case !wait.For(ctx, record.ReportEvery): // the pipeline is down; its status says why
			return 0, context.Cause(ctx)
		}
	}
}
