package dependency

import (
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// takeReadyJob returns the oldest job that may start now. If there is none, next is the time at
// which one will be, or zero if no job is waiting to start.
//
// A job starts only if no other job of its class, small or bulk, is running. So an edit does not
// wait for a large lookup, and changes collect while a lookup runs. A small job that is stuck, as
// behind a lock, holds up only its own store, or tenant.
func (q *queue) takeReadyJob() (_ *job, next time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()

	var bulkRuns bool
	var busy []jobOwner      // those with a running small job
	var smallStuck time.Time // when all of those jobs count as stuck
	for _, j := range q.jobs {
		switch {
		case j.state != running:
		case j.isBulk():
			bulkRuns = true
		default:
			busy = append(busy, j.owner())
			smallStuck = timex.Later(smallStuck, j.started.Add(stuckAfter))
		}
	}

	for _, j := range q.jobs {
		if j.state != queued || j.isBulk() && bulkRuns || !j.isBulk() && slices.Contains(busy, j.owner()) {
			continue
		}

		at := j.readyAt()
		if !j.isBulk() && smallStuck.After(at) {
			at = smallStuck
		}
		if !at.After(now) {
			q.markRunning(j, now)
			return j, time.Time{}
		}

		next = timex.EarlierKnown(next, at)
	}
	return nil, next
}

func (q *queue) markRunning(j *job, now time.Time) {
	j.state = running
	j.started = now
	if j.group.open == j {
		j.group.open = nil
	}

	if len(q.jobs) > 1 {
		wait.Notify(q.wake) // another worker takes over the wait for the remaining jobs
	}
}

var errBulkRuns = errors.New("another bulk lookup is running")

// markLarge makes a running job a bulk job. If another one is running, it returns errBulkRuns, and
// the job must be queued again, or the two would leave no worker for small jobs.
func (q *queue) markLarge(j *job) error {
	q.mu.Lock()
	defer q.mu.Unlock()

	if j.isBulk() {
		return nil
	}
	j.large = true

	isOtherBulk := func(other *job) bool { return other != j && other.state == running && other.isBulk() }
	if slices.ContainsFunc(q.jobs, isOtherBulk) {
		return errBulkRuns
	}
	wait.Notify(q.wake)
	return nil
}

// postponeJobGroup keeps the jobs of a group from starting for the given time.
func (q *queue) postponeJobGroup(l *jobGroup, d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l.readyAt = time.Now().Add(d)
}

// retryLater queues a running job again, and holds back its group for retryAfter.
func (q *queue) retryLater(j *job) {
	q.mu.Lock()
	defer q.mu.Unlock()

	j.state = queued
	j.group.readyAt = time.Now().Add(retryAfter)
}

// retryIndividually is called when the combined messages of several jobs could not be published.
// Each job then runs again, and publishes its messages separately.
func (q *queue) retryIndividually(jobs []*job) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, j := range jobs {
		j.state = queued
		j.publishAlone = true
	}
	wait.Notify(q.wake)
}
