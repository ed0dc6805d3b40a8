package dependency

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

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
)

// jobGroup is the state shared by the queued jobs that do the same work for the same generation.
// Either they all run the same query for affected documents, or they all request a reconciliation
// of the whole generation. queue.mu guards open and the fields below it.
type jobGroup struct {
	index  *trackedGeneration
	table  string
	lookup *source.Lookup // nil: the jobs request a reconciliation

	open    *job      // the job that still accepts rows, or nil
	readyAt time.Time // no job starts earlier, unless it has expired
	// The query for affected documents has failed, and is not used before suspendedUntil. Until
	// then, a change requests a reconciliation of the whole generation instead.
	suspendedUntil time.Time
}

// job is one unit of queued work: either a batch of changed rows whose affected documents must be
// queried, or a request to reconcile a whole generation with the database.
type job struct {
	id      uint64
	group   *jobGroup
	created time.Time
	bytes   int

	rows    map[string]struct{} // encoded by encodeRow
	commits []source.Commit     // a reconciliation request keeps only the last one
	why     string              // the reason for a reconciliation request

	// Once a job has found the affected documents, a separate sender goroutine publishes their
	// messages. These fields track that step, during which queue.mu guards them.
	sending      bool // the query is done, and the sender has its messages
	publishAlone bool // the sender has failed, so the job is rerun and published on its own
}

func (j *job) deadline() time.Time { return j.created.Add(maxWait) }

// queue holds the unfinished jobs. The publisher adds jobs, and one worker takes them.
type queue struct {
	wake chan struct{} // signaled when a job is added

	mu         sync.Mutex
	jobs       []*job // ordered by id; includes the running job
	last       uint64 // the highest id so far
	bytes      int
	tookNewest bool   // takeReadyJob last searched from the newest job backward
	packed     []byte // scratch buffer
}

func newQueue() *queue { return &queue{wake: make(chan struct{}, 1)} }

// reset drops the jobs of an earlier run. The new run rereads their changes.
func (q *queue) reset() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.jobs, q.bytes = nil, 0
}

// addChangedRow queues a changed row, so that the worker queries the documents that the row
// affects. inputs holds the row's values for the query's parameters.
func (q *queue) addChangedRow(l *jobGroup, commit source.Commit, inputs []source.Value) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= maxBytes {
		q.addReconciliationLocked(l.index, commit, l.table, "has changed faster than the affected documents can be looked up")
		return
	}
	if !l.suspendedUntil.IsZero() && time.Now().Before(l.suspendedUntil) {
		q.addReconciliationLocked(l.index, commit, l.table, "has changed, and the query that finds the affected documents failed recently")
		return
	}
	if l.open == nil || len(l.open.rows) >= maxRows || len(l.open.commits) >= maxCommits {
		q.startNewJob(l).rows = map[string]struct{}{}
	}
	j, size := l.open, 0
	if n := len(j.commits); n == 0 || j.commits[n-1] != commit {
		j.commits, size = append(j.commits, commit), commitBytes
	}
	q.packed = encodeRow(q.packed[:0], inputs)
	if _, known := j.rows[string(q.packed)]; !known {
		j.rows[string(q.packed)] = struct{}{}
		size += len(q.packed) + rowOverhead
	}
	j.bytes, q.bytes = j.bytes+size, q.bytes+size
}

// addReconciliation queues a request to compare a whole generation with its query and fix the
// differences. The reason shown to operators is table followed by whatHappened, as in "public.tags
// was truncated".
func (q *queue) addReconciliation(index *trackedGeneration, commit source.Commit, table, whatHappened string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addReconciliationLocked(index, commit, table, whatHappened)
}

func (q *queue) addReconciliationLocked(index *trackedGeneration, commit source.Commit, table, whatHappened string) {
	if index.reconciliationJobs.open == nil {
		q.startNewJob(&index.reconciliationJobs).why = table + " " + whatHappened
	}
	index.reconciliationJobs.open.commits = append(index.reconciliationJobs.open.commits[:0], commit)
}

// startNewJob appends an empty job to the queue, and wakes the worker. The new job collects the
// group's further changed rows or reconciliation requests.
func (q *queue) startNewJob(l *jobGroup) *job {
	q.last++
	l.open = &job{id: q.last, group: l, created: time.Now()}
	q.jobs = append(q.jobs, l.open)
	q.wakeWorker()
	return l.open
}

func (q *queue) wakeWorker() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// expediteReconciliations lets the worker write the queued requests for reconciling a generation
// to Raft at once, without the usual pause between two requests.
func (q *queue) expediteReconciliations() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range q.jobs {
		if j.group.lookup == nil {
			j.group.readyAt = time.Time{}
			q.wakeWorker()
		}
	}
}

// takeReadyJob returns a job that may start now. If no job is ready, next is the earliest time at
// which one will be, or zero if no job is waiting to start.
//
// Calls alternate between the newest and the oldest job. Taking the newest lets a single edit
// overtake a bulk change, and taking the oldest lets the checkpoint advance.
func (q *queue) takeReadyJob() (_ *job, next time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	order, now := slices.All(q.jobs), time.Now()
	if !q.tookNewest {
		order = slices.Backward(q.jobs)
	}
	for _, j := range order {
		if j.sending {
			continue
		}
		at := j.group.readyAt
		if at.After(j.deadline()) {
			at = j.deadline()
		}
		if !at.After(now) {
			if q.tookNewest = !q.tookNewest; j.group.open == j {
				j.group.open = nil
			}
			return j, time.Time{}
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return nil, next
}

// postponeJobGroup keeps the jobs of a group from starting for the given time.
func (q *queue) postponeJobGroup(l *jobGroup, d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l.readyAt = time.Now().Add(d)
}

// suspendFailedLookup temporarily disables a query for affected documents after it has failed.
// Until suspendFor has elapsed, a change that needs the query requests a reconciliation of the
// whole generation instead.
func (q *queue) suspendFailedLookup(l *jobGroup) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l.suspendedUntil = time.Now().Add(suspendFor)
}

// markJobAsPublishing records that a job's query is done and its messages are being published.
// takeReadyJob skips the job until finish or retryIndividually is called.
func (q *queue) markJobAsPublishing(j *job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	j.sending = true
}

// retryIndividually is called when the combined messages of several jobs could not be published.
// Each job then runs again, and publishes its messages separately.
func (q *queue) retryIndividually(jobs []*job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range jobs {
		j.sending, j.publishAlone = false, true
	}
	q.wakeWorker()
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
// do the same work for the same search index. It is called once Raft holds a request to reconcile
// the whole generation, which makes those jobs unnecessary.
func (q *queue) removeJobAndEarlierInGroup(last *job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.remove(func(j *job) bool { return j.group == last.group && j.id <= last.id })
}

// closeOpenJob closes the job that is collecting a group's changed rows, so that further rows start
// a new job. It returns the group's newest job.
func (q *queue) closeOpenJob(l *jobGroup) (newest *job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l.open = nil
	for _, j := range q.jobs {
		if j.group == l {
			newest = j
		}
	}
	return newest
}

func (q *queue) lastJobID() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.last
}

func (q *queue) jobsAreDoneUpTo(jobID uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.jobs) == 0 || q.jobs[0].id > jobID
}

func (q *queue) oldestJobAge() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) == 0 {
		return 0
	}
	return time.Since(q.jobs[0].created)
}

// encodeRow appends values, each as its kind, its length and its bytes.
func encodeRow(dst []byte, values []source.Value) []byte {
	for _, v := range values {
		dst = append(binary.BigEndian.AppendUint32(append(dst, byte(v.Kind)), uint32(len(v.Bytes))), v.Bytes...)
	}
	return dst
}

// decodeRows returns the changed rows in this batch. It is the inverse of encodeRow.
func (j *job) decodeRows() [][]source.Value {
	const header = 5
	rows := make([][]source.Value, len(j.rows))
	for i, packed := range slices.Sorted(maps.Keys(j.rows)) {
		for rest := []byte(packed); len(rest) > 0; {
			end := header + int(binary.BigEndian.Uint32(rest[1:]))
			rows[i] = append(rows[i], source.Value{Kind: source.Kind(rest[0]), Bytes: rest[header:end:end]})
			rest = rest[end:]
		}
	}
	return rows
}
