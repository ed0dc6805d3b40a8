package dependency

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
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
	// If a lookup query scans a whole table, its next run is delayed by scanDelayFactor times the
	// duration of the scan. Such a lookup thus uses a connection only 5% of the time, as a
	// reconciliation does.
	scanDelayFactor = 19
)

// worker runs the jobs of a queue, one at a time.
type worker struct {
	queue   *queue
	records Records
	sender  *sender
	log     *slog.Logger

	newFinder func() source.Finder
	finder    source.Finder // nil until the first lookup

	failed   wait.ErrorDeduper
	buf      route.Buffer
	messages []kafkasync.Message // found by the running lookup, and not published yet
}

// run runs the queued jobs until ctx ends, or until a request to reconcile a generation cannot be
// written to Raft.
func (w *worker) run(ctx context.Context) error {
	defer func() {
		if w.finder != nil {
			w.finder.Close(ctx)
		}
	}()
	for ctx.Err() == nil {
		j, next := w.queue.takeReadyJob()
		var err error
		switch {
		case j == nil:
			w.waitForNewJobOrDeadline(ctx, next)
		case j.group.lookup == nil:
			err = w.replaceJobsWithReconciliation(ctx, j, j.why)
			w.queue.postponeJobGroup(j.group, requestInterval)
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
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-w.queue.wake:
	case <-due:
	case <-ctx.Done():
	}
}

// replaceJobsWithReconciliation stores in Raft a request to compare j's whole generation with its
// query. It then removes j and the earlier jobs of j's group, which the request makes unnecessary.
func (w *worker) replaceJobsWithReconciliation(ctx context.Context, j *job, why string) error {
	gen := &j.group.index.Generation
	if err := w.records.RequestReconciliation(ctx, gen, why, j.commits[len(j.commits)-1]); err != nil {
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
	l := j.group
	if !time.Now().Before(j.deadline()) {
		return w.replaceJobsWithReconciliation(ctx, w.queue.closeOpenJob(l),
			"finding the documents affected by a change to "+l.table+" took longer than "+maxWait.String())
	}
	w.buf.Reset()
	w.messages = w.messages[:0]
	took, err := w.runLookupQuery(ctx, j)
	switch {
	case err == nil:
		if l.lookup.Scans {
			w.queue.postponeJobGroup(l, scanDelayFactor*took)
		}
		if len(w.messages) == 0 {
			w.queue.finish(j)
			return nil
		}
		w.sender.publishInBackground(ctx, j, w.messages)
		w.buf, w.messages = route.Buffer{}, nil // the sender owns their memory now
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case w.failed.IsNewError(err):
		w.log.WarnContext(ctx, "the query for the documents affected by a change failed; "+
			"kafkasync will retry the query or reconcile the whole store",
			"store", l.index.Store, "table", l.table, "err", err)
	}
	if !errors.Is(err, source.ErrLookupFailed) && kafkasync.ClassOf(err) != kafkasync.Stop {
		w.queue.postponeJobGroup(l, retryAfter)
		return nil
	}
	w.queue.suspendFailedLookup(l)
	return w.replaceJobsWithReconciliation(ctx, w.queue.closeOpenJob(l), "the query that finds the documents affected by a change to "+l.table+" failed")
}

// runLookupQuery runs a job's lookup, and publishes a message for each affected document. took is
// the time spent in the database.
func (w *worker) runLookupQuery(ctx context.Context, j *job) (took time.Duration, err error) {
	if w.finder == nil {
		w.finder = w.newFinder()
	}
	// The deadline applies only to the database calls. Publishing uses ctx, because canceling a
	// publish to Kafka would make the whole pipeline restart.
	limited, cancel := context.WithDeadline(ctx, j.deadline())
	defer cancel()
	if err := w.finder.AwaitVisible(limited, j.commits); err != nil {
		return 0, fmt.Errorf("waiting for committed transactions to become visible: %w", err)
	}
	to, began := j.group.index, time.Now()
	cause := &source.Change{Committed: j.commits[0].At}
	var sending time.Duration
	err = w.finder.Find(limited, to.Table, j.group.lookup, j.decodeRows(), func(keys [][]source.Value) (err error) {
		defer func(since time.Time) { sending += time.Since(since) }(time.Now())
		for _, key := range keys {
			if w.messages, err = to.workerBuilder.AppendUpdateForKey(w.messages, &w.buf, cause, key); err != nil {
				return fmt.Errorf("%w: %w", source.ErrLookupFailed, err)
			}
		}
		if len(w.messages) == 0 || len(w.messages) <= smallResult && !j.publishAlone {
			return nil // republishAffectedDocuments passes them to the sender
		}
		err = w.sender.send(ctx, w.messages)
		w.buf.Reset()
		w.messages = w.messages[:0]
		return err
	})
	return time.Since(began) - sending, err
}
