package dependency

import (
	"cmp"
	"errors"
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
	maxRows, maxCommits = 1000, 1000
	// maxBytes limits the memory of the queue. When the queue is full, a changed row is not queued,
	// and the whole generation is reconciled with the database instead.
	maxBytes = 64 << 20
	// rowOverhead is the estimated memory of a queued row, excluding its values. commitBytes is the
	// estimated memory of a queued commit.
	rowOverhead, commitBytes = 48, 96
	// maxWait limits how long a lookup (a query for the documents that a change affects) may be
	// queued or running, and thus how long it holds back the checkpoint. After maxWait, a
	// reconciliation of the whole generation replaces the lookup.
	maxWait = time.Minute
	// stuckAfter is how long the small jobs of other stores wait for a running small job.
	stuckAfter = wait.MaxStall
)

// jobGroup is the state shared by the queued jobs that do the same work for the same generation.
// Either they all run the same query for affected documents, or they all request a reconciliation
// of the whole generation. queue.mu guards open and the fields below it.
type jobGroup struct {
	gen     *trackedGeneration
	edge    *tableDependency // nil: the jobs request a reconciliation
	repeats bool             // the jobs may be deferred

	open    *job      // the job that still accepts rows, or nil
	readyAt time.Time // no job starts earlier, unless it has expired
	// collectUntil holds back only the open job, while the rows would be deferred anyway.
	collectUntil time.Time
	// The query for affected documents has failed, and is not used before suspendedUntil. Until
	// then, a change requests a reconciliation of the whole generation instead.
	suspendedUntil time.Time
	commit         source.Commit // the transaction of the last changed row
	commitRows     int           // its changed rows so far
	commits        uint64        // counts the transactions
}

// job is one unit of queued work: either a batch of changed rows whose affected documents must be
// queried, or a request to reconcile a whole generation with the database.
type job struct {
	id        uint64
	group     *jobGroup
	created   time.Time
	committed time.Time // of its first change
	bytes     int

	rows    map[string]struct{} // encoded by encodeRow
	commits []source.Commit     // a reconciliation request keeps only the last one
	why     string              // the reason for a reconciliation request
	scope   source.TenantScope  // likewise
	column  string              // a changed column, for the status

	// queue.mu guards these fields.
	state        jobState
	started      time.Time // its last run
	large        bool      // the lookup has found more than pace.Combined documents
	publishAlone bool      // the sender has failed, so the job is rerun and published on its own

	// Only the worker that runs the job uses these.
	tooLarge bool // its lookup has returned source.ErrLookupLarge
	batch    int  // the most rows for one lookup; 0 for all
}

type jobState uint8

const (
	queued jobState = iota
	running
	handedOver // the sender publishes its messages, or its rows are deferred and not saved yet
)

// isBulk is false for repeats of many rows. They are deferred, which must not wait for a bulk job.
func (j *job) isBulk() bool { return j.large || len(j.rows) > pace.Small && !j.group.repeats }

// jobOwner is whom a stuck job holds up.
type jobOwner struct{ store, tenant string }

func (j *job) owner() jobOwner {
	if e := j.group.edge; e != nil {
		return jobOwner{e.gen.Store, e.tenant}
	}
	return jobOwner{store: j.group.gen.Store}
}

func (j *job) deadline() time.Time { return j.created.Add(maxWait) }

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
	q.jobs, q.bytes = nil, 0
}

// addChangedRow queues a changed row, so that the worker queries the documents that the row
// affects. inputs holds the row's values for the query's parameters.
func (q *queue) addChangedRow(e *tableDependency, commit source.Commit, inputs []source.Value, d doubt) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := &e.lookupJobs
	if q.bytes >= maxBytes {
		q.addReconciliationLocked(e.gen, commit, e.table, "has changed faster than the affected documents can be looked up")
		return
	}
	if !l.suspendedUntil.IsZero() && time.Now().Before(l.suspendedUntil) {
		q.addReconciliationLocked(e.gen, commit, e.table, "has changed, and the query that finds the affected documents failed recently")
		return
	}
	if l.commit != commit {
		if l.commitRows > pace.Small { // an edit must not join the job of a bulk change
			l.open, e.repeatJobs.open = nil, nil
		}
		l.commit, l.commitRows, l.commits = commit, 0, l.commits+1
	}
	l.commitRows++
	q.packed = encodeRow(q.packed[:0], inputs)
	if q.isRepeat(l, d) {
		l = &e.repeatJobs
	}
	if l.open == nil || len(l.open.rows) >= maxRows || len(l.open.commits) >= maxCommits {
		q.startNewJob(l, commit).rows = map[string]struct{}{}
	}
	j, size := l.open, 0
	if n := len(j.commits); n == 0 || j.commits[n-1] != commit {
		j.commits, size = append(j.commits, commit), commitBytes
	}
	j.column = cmp.Or(e.column, j.column)
	if _, known := j.rows[string(q.packed)]; !known {
		j.rows[string(q.packed)] = struct{}{}
		size += len(q.packed) + rowOverhead
	}
	j.bytes, q.bytes = j.bytes+size, q.bytes+size
}

// addReconciliation queues a request to compare a whole generation with its query and fix the
// differences. The reason shown to operators is table followed by whatHappened, as in "public.tags
// was truncated".
func (q *queue) addReconciliation(gen *trackedGeneration, commit source.Commit, table, whatHappened string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addReconciliationLocked(gen, commit, table, whatHappened)
}

func (q *queue) addReconciliationLocked(gen *trackedGeneration, commit source.Commit, table, whatHappened string) {
	if j := q.extendRequest(gen, commit, gen.scopeOf(table)); j.why == "" {
		j.why = table + " " + whatHappened
	}
}

// addDrop queues a request to delete the documents of a dropped tenant.
func (q *queue) addDrop(gen *trackedGeneration, commit source.Commit, tenant string) {
	q.mu.Lock()
	defer q.mu.Unlock()

	j := q.extendRequest(gen, commit, source.ScopeOf(tenant, true))
	j.why = cmp.Or(j.why, "the tenant "+tenant+" was dropped")
}

// extendRequest returns the generation's open request for a reconciliation, which it creates if
// necessary.
func (q *queue) extendRequest(gen *trackedGeneration, commit source.Commit, scope source.TenantScope) *job {
	if gen.reconciliationJobs.open == nil {
		q.startNewJob(&gen.reconciliationJobs, commit).scope = scope
	}

	j := gen.reconciliationJobs.open
	j.commits = append(j.commits[:0], commit)
	j.scope = j.scope.Union(scope)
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

// SaveQueuedReconciliationsNow tells the worker to write all queued reconciliation requests to Raft
// without the usual pause. This lets the checkpoint advance sooner. A request in memory would be
// lost in a crash, so the checkpoint cannot pass the row change that caused an unsaved request.
func (q *queue) SaveQueuedReconciliationsNow() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range q.jobs {
		if j.group.edge == nil {
			j.group.readyAt = time.Time{}
			wait.Notify(q.wake)
		}
	}
}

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
			if at := j.started.Add(stuckAfter); at.After(smallStuck) {
				smallStuck = at
			}
		}
	}

	for _, j := range q.jobs {
		if j.state != queued || j.isBulk() && bulkRuns || !j.isBulk() && slices.Contains(busy, j.owner()) {
			continue
		}
		at := j.group.readyAt
		if j.group.open == j && j.group.collectUntil.After(at) {
			at = j.group.collectUntil
		}
		if at.After(j.deadline()) {
			at = j.deadline()
		}
		if !j.isBulk() && smallStuck.After(at) {
			at = smallStuck
		}
		if !at.After(now) {
			if j.group.open == j {
				j.group.open = nil
			}
			j.state, j.started = running, now
			if len(q.jobs) > 1 {
				wait.Notify(q.wake) // another worker takes over the wait for the remaining jobs
			}
			return j, time.Time{}
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return nil, next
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
	if slices.ContainsFunc(q.jobs, func(other *job) bool { return other != j && other.state == running && other.isBulk() }) {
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

// update changes the fields of a job or its group that q.mu guards.
func (q *queue) update(edit func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	edit()
}

// retryIndividually is called when the combined messages of several jobs could not be published.
// Each job then runs again, and publishes its messages separately.
func (q *queue) retryIndividually(jobs []*job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range jobs {
		j.state, j.publishAlone = queued, true
	}
	wait.Notify(q.wake)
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

	// An earlier request for a reconciliation may be for other tenants.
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
// is none. A change waits until its affected documents are published, or until a reconciliation is
// requested instead.
func (q *queue) OldestQueuedChangeAge() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) == 0 {
		return 0
	}
	return time.Since(q.jobs[0].created)
}
