package dependency

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// One query for affected documents handles a batch of changed rows. maxRows limits the distinct
	// rows in the batch, and maxCommits the transactions that they come from.
	maxRows    = 1000
	maxCommits = 1000
	// maxBytes limits the memory of the queue. When the queue is full, a changed row is not queued,
	// and the whole generation is reconciled with the database instead.
	maxBytes = 64 << 20
	// rowOverhead is the estimated memory of a queued row, excluding its values. commitBytes is the
	// estimated memory of a queued commit.
	rowOverhead = 48
	commitBytes = 96
	// maxWait limits how long a lookup (a query for the documents that a change affects) may be
	// queued or running, and thus how long it holds back the checkpoint. After maxWait, a
	// reconciliation of the whole generation replaces the lookup.
	maxWait = time.Minute
	// stuckAfter is how long the small jobs of other stores wait for a running small job.
	stuckAfter = wait.MaxStall
)

// queue holds the unfinished jobs. The publisher adds jobs, and the workers take them.
type queue struct {
	wake chan struct{} // signaled when a job may have become ready

	mu      sync.Mutex
	jobs    []*job // ordered by id; includes the running jobs
	last    uint64 // the highest id so far
	bytes   int
	packed  []byte         // scratch buffer
	seen    recent[uint64] // by lookup, row and kind: see changedRow
	rotated time.Time
}

func newQueue() *queue { return &queue{wake: make(chan struct{}, workers)} }

// dropJobs drops the jobs of an earlier run. The new run rereads their changes.
func (q *queue) dropJobs() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.jobs = nil
	q.bytes = 0
}

// addChangedRow queues a changed row, so that the worker queries the documents that the row
// affects. inputs holds the row's values for the query's parameters.
func (q *queue) addChangedRow(e *tableDependency, commit source.Commit, inputs []source.Value, d doubt) {
	q.mu.Lock()
	defer q.mu.Unlock()

	l := &e.lookupJobs
	if q.bytes >= maxBytes {
		q.addPassLocked(e.gen, commit, source.CauseLoggedRows, e.table, "has changed faster than the affected documents can be looked up")
		return
	}
	if !l.suspendedUntil.IsZero() && time.Now().Before(l.suspendedUntil) {
		q.addPassLocked(e.gen, commit, source.CauseLoggedRows, e.table, "has changed, and the query that finds the affected documents failed recently")
		return
	}

	if l.commit != commit {
		if l.commitRows > pace.Small { // an edit must not join the job of a bulk change
			l.open = nil
			e.repeatJobs.open = nil
		}
		l.commit = commit
		l.commitRows = 0
		l.commits++
	}
	l.commitRows++

	q.packed = encodeRow(q.packed[:0], inputs)
	if q.isRepeat(l, d) {
		l = &e.repeatJobs
	}
	if l.open == nil || len(l.open.rows) >= maxRows || len(l.open.commits) >= maxCommits {
		q.startNewJob(l, commit).rows = map[string]struct{}{}
	}

	l.open.column = cmp.Or(e.column, l.open.column)
	q.bytes += l.open.addRow(commit, q.packed)
}

// addPass queues a request to compare a whole generation with its query and fix the differences.
// The reason shown to operators is table followed by whatHappened, as in "public.tags was
// truncated".
func (q *queue) addPass(gen *trackedGeneration, commit source.Commit, cause source.PassCause, table, whatHappened string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addPassLocked(gen, commit, cause, table, whatHappened)
}

func (q *queue) addPassLocked(gen *trackedGeneration, commit source.Commit, cause source.PassCause, table, whatHappened string) {
	if j := q.extendRequest(gen, commit, cause, gen.scopeOf(table)); j.why == "" {
		j.why = table + " " + whatHappened
	}
}

// addDrop queues a request to delete the documents of a dropped tenant.
func (q *queue) addDrop(gen *trackedGeneration, commit source.Commit, tenant string) {
	q.mu.Lock()
	defer q.mu.Unlock()

	j := q.extendRequest(gen, commit, source.CauseUnknown, source.ScopeOf(tenant, true))
	j.why = cmp.Or(j.why, "the tenant "+tenant+" was dropped")
}

// extendRequest returns the generation's open request for a pass, which it creates if necessary.
func (q *queue) extendRequest(gen *trackedGeneration, commit source.Commit, cause source.PassCause, scope source.TenantScope) *job {
	if gen.passJobs.open == nil {
		first := q.startNewJob(&gen.passJobs, commit)
		first.scope = scope
		first.cause = cause
	}

	j := gen.passJobs.open
	j.commits = append(j.commits[:0], commit)
	j.scope = j.scope.Union(scope)
	j.cause = j.cause.Merge(cause)
	return j
}

// startNewJob appends an empty job to the queue, and wakes the worker. The new job collects the
// group's further changed rows or reconciliation requests.
func (q *queue) startNewJob(l *jobGroup, first source.Commit) *job {
	q.last++
	l.open = &job{id: q.last, group: l, created: time.Now(), committed: first.At}
	q.jobs = append(q.jobs, l.open)
	wait.Notify(q.wake)
	return l.open
}

// SaveQueuedPassesNow tells the worker to write all queued reconciliation requests to Raft without
// the usual pause. This lets the checkpoint advance sooner. A request in memory would be lost in a
// crash, so the checkpoint cannot pass the row change that caused an unsaved request.
func (q *queue) SaveQueuedPassesNow() {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, j := range q.jobs {
		if j.group.edge == nil {
			j.group.readyAt = time.Time{}
			wait.Notify(q.wake)
		}
	}
}

// update changes the fields of a job or its group that q.mu guards.
func (q *queue) update(edit func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	edit()
}

// finish removes completed jobs from the queue. It ignores jobs that are no longer queued.
func (q *queue) finish(done ...*job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.remove(func(j *job) bool { return slices.Contains(done, j) })
}

func (q *queue) remove(selected func(*job) bool) {
	q.jobs = slices.DeleteFunc(q.jobs, func(j *job) bool {
		removed := selected(j)
		if removed {
			q.bytes -= j.bytes
		}
		return removed
	})
}

// removeJobAndEarlierInGroup removes the given job from the queue, along with all earlier jobs that
// do the same work for the same generation. It is called once Raft holds a request to reconcile
// the whole generation, which makes those jobs unnecessary.
func (q *queue) removeJobAndEarlierInGroup(last *job) {
	q.mu.Lock()
	defer q.mu.Unlock()

	// An earlier request for a pass may be for other tenants.
	q.remove(func(j *job) bool { return j == last || j.group == last.group && j.id < last.id && j.group.edge != nil })
}

// closeOpenJob closes the job that is collecting a group's changed rows, so that further rows start
// a new job. It returns the group's newest job, which may be the given one.
func (q *queue) closeOpenJob(newest *job) *job {
	q.mu.Lock()
	defer q.mu.Unlock()

	newest.group.open = nil
	for _, j := range q.jobs {
		if j.group == newest.group && j.id > newest.id {
			newest = j
		}
	}
	return newest
}

// LastQueuedJobID implements pipeline.Dependents.
func (q *queue) LastQueuedJobID() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last
}

// JobsDoneUpTo implements pipeline.Dependents. It reports whether all work that was queued when
// LastQueuedJobID returned jobID has finished.
func (q *queue) JobsDoneUpTo(jobID uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.jobs) == 0 || q.jobs[0].id > jobID
}

// OldestQueuedChangeAge returns how long the oldest queued change has been waiting, or 0 if there
// is none. A change waits until its affected documents are published, or until a pass is requested
// instead.
func (q *queue) OldestQueuedChangeAge() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.jobs) == 0 {
		return 0
	}
	return time.Since(q.jobs[0].created)
}
