package dependency

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// Waiting describes the oldest commit whose documents a stage has not published yet.
type Waiting struct {
	Committed time.Time     // zero if unknown, as for rows that an earlier run has deferred
	Postponed time.Duration // how long a budget makes the commit wait on purpose
	NextStep  time.Time     // when a large lookup should next make progress; zero without one
}

func addWaiting(byGroup map[string]Waiting, group string, w Waiting) {
	if other, known := byGroup[group]; known {
		w.Postponed = max(w.Postponed, other.Postponed)
		w.Committed = timex.Earlier(w.Committed, other.Committed)
		w.NextStep = timex.Later(w.NextStep, other.NextStep)
	}
	byGroup[group] = w
}

// OldestWork returns the unfinished lookups and the deferred rows by consumer group. A generation
// without such work has no entry.
func (t *Tracker) OldestWork() (lookups, deferred map[string]Waiting) {
	lookups = t.oldestJobs() // first, because a job's rows move on to the deferred rows
	return lookups, t.deferred.oldestRows()
}

func (q *queue) oldestJobs() map[string]Waiting {
	q.mu.Lock()
	defer q.mu.Unlock()

	byGroup := map[string]Waiting{}
	for _, j := range q.jobs {
		w := Waiting{Committed: j.committed}
		if e := j.group.edge; e != nil && e.lookup.Scans {
			w.Postponed = min(max(0, j.group.readyAt.Sub(j.created)), maxWait)
		}
		addWaiting(byGroup, j.group.gen.Group, w)
	}
	return byGroup
}

func (d *deferredRows) oldestRows() map[string]Waiting {
	d.mu.Lock()
	defer d.mu.Unlock()

	byGroup := map[string]Waiting{}
	for id, s := range d.sets {
		oldest := slices.MinFunc(s.rows, func(a, b *deferredRow) int { return a.committed.Compare(b.committed) })
		w := Waiting{Committed: oldest.committed, Postponed: s.longestPause}
		if id.lane == firstLane || id.isRun() {
			w.NextStep = d.nextStep[id.Group]
		}
		addWaiting(byGroup, id.Group, w)
	}
	return byGroup
}

// HasJobsUpTo reports whether a generation has unfinished work that was queued when
// LastQueuedJobID returned jobID.
func (q *queue) HasJobsUpTo(group string, jobID uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	return slices.ContainsFunc(q.jobs, func(j *job) bool { return j.id <= jobID && j.group.gen.Group == group })
}
