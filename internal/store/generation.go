package store

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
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
	name   string
	def    record.Definition
	target target.Target
	cancel context.CancelFunc

	loader   *loader
	reader   *targetReader
	handler  *handler
	vectors  *vectorizer
	limiter  *writeLimiter
	failures failures

	requesting wait.Mutex // see requestReindex

	// Tasks keep their own state. These are their results, for the status report.
	documentCount  atomic.Int64                   // documents in the target; -1 if unknown
	counts         *pace.Account                  // see checkForDataLoss
	checked        atomic.Int64                   // documents checked by the running verification
	backfilled     atomic.Int64                   // see record.Progress.Backfilled
	mapping        atomic.Pointer[mappingCheck]   // the latest result; nil before the first
	replicaFailure atomic.Pointer[replicaFailure] // nil while the read replica works

	aliasConflict atomic.Pointer[record.AliasConflict] // see checkAlias
}

func newGeneration(s *Store, known *record.Generation, end context.CancelFunc) *generation {
	gen := &generation{counts: pace.NewAccount(pace.ScanShare), store: s, name: known.Name, def: known.Definition, target: s.cfg.Target, cancel: end, limiter: newWriteLimiter()}
	gen.loader, gen.reader = newLoader(s, known), &targetReader{gen.target.Reader, gen.name}
	gen.handler, gen.vectors = &handler{gen: gen, group: s.consumerConfig(known)}, &vectorizer{gen: gen}
	gen.documentCount.Store(-1)
	return gen
}

// step is one piece of background work on a generation, which a goroutine calls repeatedly. answer
// is the leader's response to this process's last status report, and known is the state of the
// generation in that response.
type step func(ctx context.Context, answer *record.Answer, known *record.Generation) error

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
	fill, watch, analyze := &filler{gen: gen}, &monitor{gen: gen}, &analyzer{gen: gen}
	reconcile, verify := &reconciler{gen: gen}, &verifyTask{gen: gen}
	m, cost := &gen.store.meter, &gen.store.meter.cost
	tasks := []task{
		{"load", afterReport, false, []step{fill.createPlannedGeneration, m.charged(&cost.Changes, fill.retryRejectedDocuments), m.charged(&cost.Loads, fill.sweepStaleDocsAndGoLive)}},
		{"consume", afterReport, true, []step{gen.handler.consume}},
		{"read ahead", afterReport, true, []step{gen.handler.tailSmallTxnsWhileLagging}},
		{"monitor", checkInterval, true, []step{watch.delayChecksWhileIdle, gen.checkForDataLoss, gen.surveyWhileLost, watch.reconcileAfterExternalChange, watch.claimIfUnowned, watch.checkAlias, watch.checkMappingFitsQuery}},
		{"analyze", afterReport, false, []step{analyze.refreshDependencies, analyze.replaceBrokenQuery}},
		{"reconcile", afterReport, false, []step{m.charged(&cost.Passes, reconcile.reconcileTargetWithQuery)}},
		{"verify", afterReport, false, []step{m.charged(&cost.Passes, verify.verifyTargetAgainstQuery)}},
		{"catch up", afterReport, false, []step{gen.drainTopicForShutdown, gen.serveCatchUpRequest}},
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
			gen.store.repeatTask(ctx, t.name+" "+gen.name, t.every, func(ctx context.Context) (err error) {
				for _, do := range t.steps { // a failing step does not block the next step
					answer := gen.store.answer.Load()
					if known := answer.Record.Generation(gen.name); known != nil && (t.allProcesses || answer.InCharge) {
						err = cmp.Or(err, gen.reindexOnDataLoss(ctx, do(ctx, answer, known)))
					}
				}
				return err
			})
		})
	}
}

// cachedRaftState returns the Raft state of this generation, as last received from the leader. It
// returns a zero value if a reindex has replaced the generation.
func (gen *generation) cachedRaftState() *record.Generation {
	return gen.store.cachedRaftState(gen.name)
}

func (s *Store) cachedRaftState(generation string) *record.Generation {
	return cmp.Or(s.answer.Load().Record.Generation(generation), &record.Generation{})
}

// progress returns the lag and the document counts of this generation for the status report, and
// the error that blocks its Kafka consumer, if any.
func (gen *generation) progress() (record.Progress, error) {
	p := record.Progress{Documents: gen.documentCount.Load(), Checked: gen.checked.Load(), PendingVectors: gen.vectors.pendingVectors.Load()}
	if estimator, ok := gen.loader.documents.(source.CostEstimator); ok {
		p.DocumentCost = estimator.DocumentCost()
	}
	p.Backfilled, p.Alias = gen.backfilled.Load(), gen.aliasConflict.Load()
	c := gen.handler.consumer.Load()
	if c == nil {
		return p, nil
	}
	status := c.Status()
	err := status.Err
	for _, one := range status.Partitions {
		err = cmp.Or(err, one.Failing)
	}
	gen.handler.inFlight.Range(func(partition, message any) bool {
		if slices.ContainsFunc(status.Partitions, func(one consumer.PartitionStatus) bool { return one.Partition == partition }) {
			m := message.(unfinished)
			p.Behind, p.Unfinished = max(p.Behind, time.Since(m.since)), min(cmp.Or(p.Unfinished, m.seq), m.seq)
		} else {
			gen.handler.inFlight.Delete(partition) // reassigned to another process
		}
		return true
	})
	if p.Behind > 0 {
		p.Bottleneck = gen.store.meter.bottleneck()
	}
	return p, err
}

// rewriteDocuments loads documents from the database and writes them to the target, for a retry or
// a repair. It reserves a document version, because no Kafka message supplies one.
func (gen *generation) rewriteDocuments(ctx context.Context, ids []string) error {
	version, err := gen.reserveDocumentVersion(ctx)
	if err != nil {
		return err
	}
	return gen.write(ctx, newDocumentsWithVersion(ids, version))
}

// reserveDocumentVersion returns a version for documents that are loaded after the call. It is
// higher than every version in the target, and lower than that of every later change.
//
// It also waits until the messages with lower versions are handled, and so their transactions are
// visible. A transaction can reach Kafka before queries see it, as while a synchronous standby is
// down. The caller could otherwise load the old row and write it with the higher version, and the
// target would ignore the write of the new row.
func (gen *generation) reserveDocumentVersion(ctx context.Context) (int64, error) {
	for {
		answer, err := gen.store.sendStatusToLeader(ctx, record.Report{Number: true})
		switch {
		case err != nil:
			return 0, err
		case answer.Seq > 0:
			return 2 * answer.Seq, gen.handler.awaitMessagesHandled(ctx)
		case !wait.For(ctx, record.ReportEvery): // the pipeline is down; its status says why
			return 0, context.Cause(ctx)
		}
	}
}
