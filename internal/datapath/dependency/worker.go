package dependency

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// requestInterval is the minimum time between two requests to reconcile the same generation
	// with the database. Each request is a write to the Raft log.
	requestInterval = time.Second
	// retryAfter is the delay before a query for affected documents is retried after a transient
	// error, such as a lost connection.
	retryAfter = time.Second
	// suspendFor is how long a query for affected documents stays disabled after it was rejected by
	// the server or timed out. Meanwhile changes cause a reconciliation of the whole generation.
	suspendFor = time.Minute
	// workers is one each for small, bulk and stuck jobs: see queue.takeReadyJob.
	workers = 3
)

// worker runs the jobs of a queue, one at a time.
type worker struct {
	queue   *queue
	records Records
	sender  *sender
	log     *slog.Logger

	deferred *deferredRows
	finder   source.Finder

	failed   wait.ErrorDeduper
	buf      route.Buffer
	messages []kafkasync.Message // found by the running lookup, and not published yet
}

// run runs the queued jobs until ctx ends, or until a request to reconcile a generation cannot be
// written to Raft.
func (w *worker) run(ctx context.Context) error {
	for ctx.Err() == nil {
		j, next := w.queue.takeReadyJob()

		var err error
		switch {
		case j == nil:
			w.waitForNewJobOrDeadline(ctx, next)
		case j.group.edge == nil:
			w.queue.postponeJobGroup(j.group, requestInterval)
			err = w.replaceJobsWithPass(ctx, j, j.why)
		default:
			err = w.republishAffectedDocuments(ctx, j)
		}
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// waitForNewJobOrDeadline blocks until a job is added, or until the given time if that is not zero.
func (w *worker) waitForNewJobOrDeadline(ctx context.Context, until time.Time) {
	var due <-chan time.Time
	if !until.IsZero() {
		due = time.After(time.Until(until))
	}

	select {
	case <-w.queue.wake:
	case <-due:
	case <-ctx.Done():
	}
}

// replaceJobsWithPass stores in Raft a request to compare j's whole generation with its query. It
// then removes j and the earlier jobs of j's group, which the request makes unnecessary.
func (w *worker) replaceJobsWithPass(ctx context.Context, j *job, why string) error {
	gen := &j.group.gen.Generation
	scope, cause := j.scope, j.cause
	if e := j.group.edge; e != nil {
		scope = gen.scopeOf(e.table)
		cause = source.CauseLoggedRows
	}

	if err := w.records.RequestPass(ctx, gen, why, cause, j.commits[len(j.commits)-1], scope); err != nil {
		return fmt.Errorf("requesting a reconciliation pass for store %s: %w", gen.Store, err)
	}
	w.queue.removeJobAndEarlierInGroup(j)
	return nil
}

// republishAffectedDocuments finds the documents affected by a job's changed rows, and publishes a
// message for each. After a transient error, the job stays in the queue for a retry. After any
// other error, or once the job is overdue, a reconciliation of the whole generation replaces all
// queued jobs for the same query.
func (w *worker) republishAffectedDocuments(ctx context.Context, j *job) error {
	e := j.group.edge
	if !time.Now().Before(j.deadline()) {
		return w.replaceJobsWithPass(ctx, w.queue.closeOpenJob(j),
			"finding the documents affected by a change to "+e.table+" took longer than "+maxWait.String())
	}

	switch err := w.runJob(ctx, j); {
	case err == nil && len(w.messages) == 0:
		w.queue.finish(j)
	case err == nil:
		w.sender.publishInBackground(ctx, j, w.messages)
		// The sender owns their memory now.
		w.buf = route.Buffer{}
		w.messages = nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, errDeferred):
		return w.deferJob(ctx, j)
	case errors.Is(err, source.ErrLookupLarge):
		return w.deferLargeJob(ctx, j)
	case errors.Is(err, errBulkRuns):
		w.queue.update(func() { j.state = queued })
	case w.isTransient(ctx, e, err):
		w.queue.retryLater(j)
	default:
		return w.replaceJobsWithPass(ctx, w.queue.closeOpenJob(j), w.suspend(e))
	}
	return nil
}

// deferJob moves a job's rows to the deferred rows.
func (w *worker) deferJob(ctx context.Context, j *job) error {
	e := j.group.edge
	w.queue.update(func() {
		j.state = handedOver
		e.repeatJobs.collectUntil = time.Now().Add(saveInterval / 2)
	})

	added, retry := w.deferred.add(j, func(row string) lane {
		if !j.group.repeats {
			return firstLane
		}
		return w.queue.laneOfRow(e, row)
	})
	if added {
		return nil
	}

	w.queue.postponeJobGroup(j.group, requestInterval)
	if retry {
		w.queue.update(func() { j.state = queued })
		return nil
	}
	return w.replaceJobsWithPass(ctx, w.queue.closeOpenJob(j), e.table+tooManyRows)
}

// deferLargeJob defers a job that finds too many documents, or else queues it again.
func (w *worker) deferLargeJob(ctx context.Context, j *job) error {
	j.tooLarge = true
	batch := cmp.Or(j.batch, len(j.rows))
	fits := len(j.rows) <= pace.Small || w.deferred.hasRoomFor(j)

	if !fits && batch > 1 {
		// A bulk change can have more rows than can be deferred, with only a few documents each.
		j.batch = max(1, batch/8)
		w.queue.update(func() {
			j.state = queued
			j.large = true
		})
		return nil
	}
	return w.deferJob(ctx, j)
}

// isTransient logs the error of a lookup, and reports whether a retry may succeed.
func (w *worker) isTransient(ctx context.Context, e *tableDependency, err error) bool {
	if w.failed.IsNewError(err) {
		w.log.WarnContext(ctx, "the query for the documents affected by a change failed; "+
			"kafkasync will retry the query or reconcile the whole store",
			"store", e.gen.Store, "table", e.table, "err", err)
	}
	return !errors.Is(err, source.ErrLookupFailed) && kafkasync.ClassOf(err) != kafkasync.Stop
}

// suspend disables a failed lookup for suspendFor, and returns the reason for a pass.
func (w *worker) suspend(e *tableDependency) string {
	w.queue.update(func() { e.lookupJobs.suspendedUntil = time.Now().Add(suspendFor) })
	return "the query that finds the documents affected by a change to " + e.table + " failed"
}

var errDeferred = errors.New("the lookup must be deferred")

// runJob runs a job's lookup, or returns errDeferred. It leaves a small result in w.messages.
func (w *worker) runJob(ctx context.Context, j *job) error {
	e := j.group.edge
	load := w.records.StoreLoad(&e.gen.Generation)

	// A scan or a bulk lookup is too costly to run in vain.
	if !w.mustDefer(j, load) && !e.lookup.Scans && !j.isBulk() {
		err := source.IfVisible(w.finder, j.commits, func(f source.Finder) error { return w.lookUp(ctx, f, j, load) })
		if !errors.Is(err, source.ErrNotVisible) {
			return err
		}
	}

	// Wait also if the rows are then deferred, so that their commits need not be saved.
	limited, cancel := context.WithDeadline(ctx, j.deadline())
	defer cancel()
	if err := w.finder.AwaitVisible(limited, j.commits); err != nil {
		return fmt.Errorf("waiting for committed transactions to become visible: %w", err)
	}

	load = w.records.StoreLoad(&e.gen.Generation)
	if load.Paused { // collect the next changes, so that few visibility checks remain
		w.queue.update(func() { j.group.collectUntil = time.Now().Add(saveInterval) })
	}
	if w.mustDefer(j, load) {
		return errDeferred
	}
	return w.lookUp(ctx, w.finder, j, load)
}

func (w *worker) mustDefer(j *job, load StoreLoad) bool {
	if load.Paused || len(j.rows) <= pace.Small && w.deferred.hasRunFor(j) {
		return true
	}
	return j.group.repeats && w.deferred.mustDefer(j.group.edge, load, w.queue.laneOfJob(j))
}

// lookUp runs a job's lookup, and charges it.
func (w *worker) lookUp(ctx context.Context, finder source.Finder, j *job, load StoreLoad) error {
	e := j.group.edge
	l := &lookup{
		edge:       e,
		rows:       slices.Sorted(maps.Keys(j.rows)),
		batch:      j.batch,
		changed:    j.commits[0].At,
		deadline:   j.deadline(),
		publishAll: j.publishAlone,
	}
	if j.group.repeats {
		l.lane = w.queue.laneOfJob(j)
	}
	l.onLarge = func() error {
		if load.Throttled {
			return errDeferred
		}
		return w.queue.markLarge(j)
	}

	err := w.runLookupQuery(ctx, finder, l)

	ran := err == nil || errors.Is(err, source.ErrLookupLarge)
	if ran && j.group.repeats {
		w.deferred.charge(l, load)
	}
	if ran && e.lookup.Scans {
		e.scans.ChargeSince(time.Now().Add(-l.took), l.took)
		w.queue.postponeJobGroup(&e.lookupJobs, e.scans.Pause(0))
		w.queue.postponeJobGroup(&e.repeatJobs, e.scans.Pause(0))
	}
	return err
}
