package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Under synchronous replication, a commit is in the WAL or binlog before other sessions see it. If
// the standby is down for longer than the delay, a consumer loads the old row for the message and
// again for the delay message, and keeps it.
//
// So the checkpoint stays behind a commit until that is visible. If this has taken too long, the
// run ends, and the next one publishes the commit again. The same happens after a crash.

const (
	// maxInvisible is how long a commit may stay invisible, unless half of its delay is shorter.
	maxInvisible = time.Minute
	// maxWatchedCommits bounds the commits that wait for a check.
	maxWatchedCommits = 100_000
	// lastCheckTimeout limits the check before a run's final checkpoint.
	lastCheckTimeout = time.Second
)

// Visibility asks the database about commits. source.Finder implements it.
type Visibility interface {
	AwaitVisible(ctx context.Context, commits []source.Commit) error
	Close(ctx context.Context)
}

// visibilityWatch finds out when the commits of a run's batches become visible. It numbers the
// batches that may wait for a standby, and ignores the others.
type visibilityWatch struct {
	server Visibility
	log    *slog.Logger
	added  chan struct{}
	wanted chan struct{} // somebody waits for the next check

	mu      sync.Mutex
	visible int // the number of the last batch that is known to be visible
	pending []watchedBatch
	commits int // in pending
}

type watchedBatch struct {
	commits []source.Commit
	due     time.Time // if they are visible only later, they must be published again
}

func (b watchedBatch) isOverdue() bool { return time.Now().After(b.due) }

func newVisibilityWatch(server Visibility, log *slog.Logger) *visibilityWatch {
	return &visibilityWatch{server: server, log: log, added: make(chan struct{}, 1), wanted: make(chan struct{}, 1)}
}

// add watches a batch, whose messages have no sequence numbers yet.
func (w *visibilityWatch) add(ctx context.Context, b *source.Batch, messages []kafkasync.Message) error {
	if !b.Synchronous || len(b.Changes) == 0 {
		return nil
	}

	batch := watchedBatch{commits: commitsOf(b), due: time.Now().Add(toleratedInvisibility(messages))}
	return wait.Until(ctx, func() (bool, error) { return w.tryAdd(batch), nil })
}

func (w *visibilityWatch) tryAdd(b watchedBatch) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.commits >= maxWatchedCommits {
		// No checkpoint passes an overdue batch, so the later ones need no watching.
		return w.pending[0].isOverdue()
	}

	w.pending = append(w.pending, b)
	w.commits += len(b.commits)
	wait.Notify(w.added)
	return true
}

func commitsOf(b *source.Batch) (commits []source.Commit) {
	for i := range b.Changes {
		if c := &b.Changes[i]; i == 0 || c.Place != b.Changes[i-1].Place {
			commits = append(commits, c.Commit())
		}
	}
	return commits
}

// toleratedInvisibility leaves the other half of a delay to the lag of a consumer's replica.
func toleratedInvisibility(messages []kafkasync.Message) time.Duration {
	tolerated := maxInvisible
	for i := range messages {
		if delay := messages[i].Delay; delay > 0 {
			tolerated = min(tolerated, delay/2)
		}
	}
	return max(tolerated, wait.MaxStall)
}

// lastBatch returns the number of the last batch that was added.
func (w *visibilityWatch) lastBatch() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.visible + len(w.pending)
}

// isVisibleUpTo reports whether the commits up to a batch have become visible in time.
func (w *visibilityWatch) isVisibleUpTo(batch int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.visible >= batch
}

// isOverdue reports whether the run will have to publish commits again.
func (w *visibilityWatch) isOverdue() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.pending) > 0 && w.pending[0].isOverdue()
}

// awaitVisible returns once the commits of all batches so far are visible.
func (w *visibilityWatch) awaitVisible(ctx context.Context) error {
	last := w.lastBatch()
	if w.isVisibleUpTo(last) {
		return nil
	}

	wait.Notify(w.wanted)
	return wait.Until(ctx, func() (bool, error) { return w.isVisibleUpTo(last), nil })
}

// run checks the batches, with a pause between two checks. It returns source.ErrRestart once an
// overdue batch is visible.
func (w *visibilityWatch) run(ctx context.Context, pause time.Duration) error {
	for {
		select {
		case <-w.added:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		select {
		case <-time.After(pause):
		case <-w.wanted:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if err := w.checkUntilAnswered(ctx); err != nil {
			return err
		}
	}
}

// checkUntilAnswered retries, because changes must keep flowing while the server refuses
// connections.
func (w *visibilityWatch) checkUntilAnswered(ctx context.Context) error {
	var attempts wait.Attempts

	for {
		began := time.Now()
		err := w.check(ctx)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, source.ErrRestart):
			w.log.InfoContext(ctx, "commits have waited long for a synchronous standby; publishing them again")
			return err
		}

		pause, isNew := attempts.RecordFailure(err, began)
		if isNew {
			w.log.WarnContext(ctx, "the checkpoint does not advance until its commits are known to be visible", "err", err)
		}
		wait.For(ctx, pause)
	}
}

// check waits until the pending batches are visible. Calls must not overlap.
func (w *visibilityWatch) check(ctx context.Context) error {
	w.mu.Lock()
	batches := w.pending
	w.mu.Unlock()
	if len(batches) == 0 {
		return nil
	}

	var commits []source.Commit
	for _, b := range batches {
		commits = append(commits, b.commits...)
	}
	if err := w.server.AwaitVisible(ctx, commits); err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.ContainsFunc(batches, watchedBatch.isOverdue) {
		return fmt.Errorf("commits have become visible late: %w", source.ErrRestart)
	}

	w.pending = slices.Clone(w.pending[len(batches):])
	w.commits -= len(commits)
	w.visible += len(batches)
	return nil
}

// finish lets the final checkpoint cover the last batches, if they are visible.
func (w *visibilityWatch) finish(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastCheckTimeout)
	defer cancel()

	_ = w.check(ctx) // after a failure, the next run repeats those batches
	w.server.Close(ctx)
}

// alwaysVisible is the Visibility of a source without synchronous replication.
type alwaysVisible struct{}

func (alwaysVisible) AwaitVisible(context.Context, []source.Commit) error { return nil }
func (alwaysVisible) Close(context.Context)                               {}
