package dependency

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
)

// jobGroup is the state shared by the queued jobs that do the same work for the same generation.
// Either they all run the same query for affected documents, or they all request a pass of the
// whole generation. queue.mu guards open and the fields below it.
type jobGroup struct {
	gen     *trackedGeneration
	edge    *tableDependency // nil: the jobs request a pass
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
	commits []source.Commit     // a pass request keeps only the last one
	why     string              // the reason for a pass request
	scope   source.TenantScope  // likewise
	cause   source.PassCause    // likewise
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

// readyAt returns when the job's group lets it start. The caller holds queue.mu.
func (j *job) readyAt() time.Time {
	at := j.group.readyAt
	if j.group.open == j && j.group.collectUntil.After(at) {
		at = j.group.collectUntil
	}
	return timex.Earlier(at, j.deadline())
}

// addRow adds an encoded row and its commit, and returns by how many bytes the job has grown.
func (j *job) addRow(commit source.Commit, row []byte) (grown int) {
	if n := len(j.commits); n == 0 || j.commits[n-1] != commit {
		j.commits = append(j.commits, commit)
		grown += commitBytes
	}
	if _, known := j.rows[string(row)]; !known {
		j.rows[string(row)] = struct{}{}
		grown += len(row) + rowOverhead
	}

	j.bytes += grown
	return grown
}
