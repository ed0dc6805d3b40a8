package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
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
	store     *Store
	name      string
	def       record.Definition
	target    Target
	documents source.Documents
	group     consumer.Config
	cancel    context.CancelFunc

	consumer      atomic.Pointer[consumer.Consumer] // nil while not consuming
	documentCount atomic.Int64                      // documents in the target; -1 if unknown
	nextCount     atomic.Pointer[time.Time]         // see checkForDataLoss
	checked       atomic.Int64                      // documents checked by the running verification
	docsPerLoad   atomic.Int64                      // estimate of how many fit into maxBytes
	loadDuration  atomic.Int64                      // see record.Generation.LoadWork
	mapping       atomic.Pointer[mappingCheck]      // the latest result; nil before the first
	// pendingVectors is the last count of the documents whose embeddings are not computed yet.
	pendingVectors atomic.Int64
	// countingVectors serializes the updates of pendingVectors, so that a slow count cannot
	// overwrite the result of a count that began later.
	countingVectors wait.Mutex
	// inFlight maps each partition to the publish time of its oldest unfinished message.
	inFlight sync.Map
	// truncating lets only one TRUNCATE message be applied at a time. Every partition delivers a
	// copy of the message, and only the first copy has many documents to delete.
	truncating sync.Mutex
	smallTxns  smallTxnQueues
	// verifier holds the state of the latest 'store verify' run. Only verifyTargetAgainstQuery uses
	// it.
	verifier   *verifier
	analyzedAt time.Time // only refreshDependencies uses it
	// reconciliation is the running comparison of the target with the query, or nil. It has no
	// lock, because only the goroutine that calls reconcileTargetWithQuery uses it.
	reconciliation *reconciliation

	replicaFailure atomic.Pointer[replicaFailure] // nil while the read replica works

	ownerConflict error // the ownership conflict that blocks createIfTargetIsOurs; only that step uses it
	monitored     bool  // only the step delayChecksWhileIdle uses it
	ownerRecorded bool  // only the step claimIfUnowned uses it
}

func newGeneration(s *Store, known *record.Generation, end context.CancelFunc) *generation {
	d := known.Definition
	gen := &generation{
		store: s, name: known.Name, def: d, target: s.cfg.Target, group: s.consumerConfig(known), cancel: end,
		documents: s.cfg.Documents(source.Query{Table: d.Table, SQL: d.Query}),
	}
	gen.documentCount.Store(-1)
	gen.docsPerLoad.Store(maxKeys)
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
	tasks := []task{
		{"load", afterReport, false, []step{gen.createPlannedGeneration, gen.retryRejectedDocuments, gen.sweepStaleDocsAndGoLive}},
		{"consume", afterReport, true, []step{gen.consume}},
		{"read ahead", afterReport, true, []step{gen.tailSmallTxnsWhileLagging}},
		{"monitor", checkInterval, true, []step{gen.delayChecksWhileIdle, gen.checkForDataLoss, gen.reconcileAfterExternalChange, gen.claimIfUnowned, gen.checkAlias, gen.checkMappingFitsQuery}},
		{"analyze", afterReport, false, []step{gen.refreshDependencies, gen.replaceBrokenQuery}},
		{"reconcile", afterReport, false, []step{gen.reconcileTargetWithQuery}},
		{"verify", afterReport, false, []step{gen.verifyTargetAgainstQuery}},
		{"catch up", afterReport, false, []step{gen.drainTopicForShutdown, gen.serveCatchUpRequest}},
	}
	if gen.target.Queue != nil {
		tasks = append(tasks, task{"trim", time.Second, true, []step{gen.trimConsumedQueueEntries}})
	}
	return append(tasks, gen.embeddingTasks()...)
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
	return cmp.Or(gen.store.answer.Load().Record.Generation(gen.name), &record.Generation{})
}

// reindexOnDataLoss requests a reindex if err says that the target has lost data (ErrDataLost). Any
// other error is returned unchanged.
func (gen *generation) reindexOnDataLoss(ctx context.Context, err error) error {
	if !errors.Is(err, ErrDataLost) {
		return err
	}
	return gen.requestReindex(ctx, ErrDataLost.Error())
}

// requestReindex asks the leader to replace this generation with a new one.
func (gen *generation) requestReindex(ctx context.Context, why string) error {
	if known := gen.cachedRaftState(); known.Name == "" || known.Outdated != "" {
		return nil
	}
	gen.store.cfg.Logger.WarnContext(ctx, "reindexing the store", "fill", gen.name, "why", why)
	return gen.store.commitEventViaLeader(ctx, record.Event{Generation: gen.name, Outdated: why})
}

// progress returns the lag and the document counts of this generation for the status report, and
// the error that blocks its Kafka consumer, if any.
func (gen *generation) progress() (record.Progress, error) {
	p := record.Progress{Documents: gen.documentCount.Load(), Checked: gen.checked.Load(), PendingVectors: gen.pendingVectors.Load()}
	c := gen.consumer.Load()
	if c == nil {
		return p, nil
	}
	status := c.Status()
	err := status.Err
	for _, one := range status.Partitions {
		err = cmp.Or(err, one.Failing)
	}
	gen.inFlight.Range(func(partition, since any) bool {
		if slices.ContainsFunc(status.Partitions, func(one consumer.PartitionStatus) bool { return one.Partition == partition }) {
			p.Behind = max(p.Behind, time.Since(since.(time.Time)))
		} else {
			gen.inFlight.Delete(partition) // reassigned to another process
		}
		return true
	})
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
func (gen *generation) reserveDocumentVersion(ctx context.Context) (int64, error) {
	for {
		answer, err := gen.store.sendStatusToLeader(ctx, record.Report{Number: true})
		switch {
		case err != nil:
			return 0, err
		case answer.Seq > 0:
			return 2 * answer.Seq, nil
		case !wait.For(ctx, record.ReportEvery): // the pipeline is down; its status says why
			return 0, context.Cause(ctx)
		}
	}
}
