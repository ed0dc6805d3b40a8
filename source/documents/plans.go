package documents

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// workPerTrial is how many times a trial's duration a query runs before the next trial.
	workPerTrial = 50
	// trialSlack is what a plan may take in a trial, beyond twice the time of the plan in use.
	trialSlack = 250 * time.Millisecond
)

// Replanner is a Statement for which the server may have a second plan, the index plan. The
// ordinary plan is made for one key, and may scan a small table again for each of a thousand.
type Replanner interface {
	// WithIndexPlan returns the statement with a plan that uses an index wherever it can. It
	// returns nil if that is the ordinary plan, or if it could change a document by reading the
	// rows in another order.
	WithIndexPlan(ctx context.Context) (Replanner, error)
	// WithTimeout returns the statement with a lower timeout than Timeout.
	WithTimeout(timeout time.Duration) Replanner

	Statement
}

// planChoice says which plan a query's large statements use, and when both are tried again. The
// connections and tenants of a reader share it.
type planChoice struct {
	mu        sync.Mutex
	indexed   bool          // the index plan has won the last trial
	differs   bool          // the plans have returned different documents, which ends the trials
	trying    bool          // a trial is running
	untilNext time.Duration // the work that remains until the next trial
}

func (c *planChoice) isIndexed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.indexed
}

// dropIndexPlan returns to the ordinary plan until the next trial.
func (c *planChoice) dropIndexPlan() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.indexed = false
}

// beginTrial counts the work of a statement. If it returns true, the caller must call endTrial.
func (c *planChoice) beginTrial(work time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.untilNext -= work
	if c.untilNext > 0 || c.trying || c.differs {
		return false
	}
	c.trying = true
	return true
}

func (c *planChoice) endTrial(v verdict, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.indexed = v.indexed
	c.differs = v.differs
	c.trying = false
	c.untilNext = workPerTrial * took
}

// verdict is the result of a trial. The zero verdict keeps the ordinary plan.
type verdict struct{ indexed, differs bool }

// chosenPlan returns the statement with the plan for this load. Edits keep the ordinary plan, which
// needs no preparation. So do the retries after a failure: only that plan may reject a document.
func (l *load[C]) chosenPlan(ctx context.Context, s Statement) (Statement, error) {
	ordinary, ok := s.(Replanner)
	if !ok || l.plans == nil || l.retrying || len(l.keys) <= pace.Small || !l.plans.isIndexed() {
		return s, nil
	}

	indexed, err := ordinary.WithIndexPlan(ctx)
	if indexed == nil {
		return s, err
	}
	return indexed, err
}

// tryPlansIfDue follows the statement for l.keys[start:end], which has taken the given time. Only
// bulk work has trials, on a connection that edits do not need. A trial runs a quarter of the keys
// four times, and so takes about as long as one more statement.
func (l *load[C]) tryPlansIfDue(ctx context.Context, k *pooledConn[C], start, end int, work time.Duration) error {
	if l.plans == nil || len(l.keys) <= pace.Combined || end-start < trialRuns || !l.plans.beginTrial(work) {
		return nil
	}

	var v verdict
	elapsed := k.startStopwatch()
	defer func() {
		took, _ := elapsed()
		l.plans.endTrial(v, max(took, work))
	}()

	statement, err := k.cachedStatement(ctx, l.query)
	ordinary, ok := statement.(Replanner)
	if err != nil || !ok {
		return err
	}

	indexed, err := ordinary.WithIndexPlan(ctx)
	if err != nil || indexed == nil {
		return err
	}

	keys, _ := l.parseKeys(k, ordinary, start, start+(end-start)/trialRuns)
	t := trial{keys: keys, stopwatch: k.startStopwatch, timeout: min(Timeout, work/2+trialSlack)}
	v, err = t.judge(ctx, ordinary, indexed, l.plans.isIndexed())
	return err
}

// trialRuns is the number of statements of a trial. Each plan runs twice, because one run may wait
// for a core, and because a row may change between two runs.
const trialRuns = 4

// trial compares the two plans on the same keys.
type trial struct {
	keys      []Key
	stopwatch func() func() (work, network time.Duration)
	timeout   time.Duration
}

// planRun is the result of one statement of a trial.
type planRun struct {
	took time.Duration
	sums []uint64 // of each key's rows
}

// judge runs the plans in turn. A plan that fails or times out has lost.
func (t trial) judge(ctx context.Context, ordinary, indexed Replanner, wasIndexed bool) (verdict, error) {
	var runs [trialRuns]planRun
	for i, plan := range []Replanner{indexed, ordinary, indexed, ordinary} {
		var err error
		runs[i], err = t.run(ctx, plan)

		if failed, ok := errors.AsType[*RowError](err); ok {
			// The index plan does not begin to serve before a trial has compared the documents.
			return verdict{indexed: wasIndexed && plan == ordinary && failed.Slow}, nil
		} else if err != nil {
			return verdict{}, err
		}
	}

	for n := range t.keys {
		unchanged := runs[0].sums[n] == runs[2].sums[n] && runs[1].sums[n] == runs[3].sums[n]
		if unchanged && runs[0].sums[n] != runs[1].sums[n] {
			return verdict{differs: true}, nil
		}
	}

	// The times of a busy server vary, so only a clear lead changes the plan.
	indexedTime := min(runs[0].took, runs[2].took)
	ordinaryTime := min(runs[1].took, runs[3].took)
	if wasIndexed {
		return verdict{indexed: !isClearlyLess(ordinaryTime, indexedTime)}, nil
	}
	return verdict{indexed: isClearlyLess(indexedTime, ordinaryTime)}, nil
}

func isClearlyLess(a, b time.Duration) bool {
	return a < b*4/5
}

func (t trial) run(ctx context.Context, plan Replanner) (planRun, error) {
	r := planRun{sums: make([]uint64, len(t.keys))}
	elapsed := t.stopwatch()

	err := plan.WithTimeout(t.timeout).Run(ctx, t.keys, nil, func(n int, fields []source.Field) {
		r.sums[n] += hashFields(fields) // the rows of one key have no order
	})

	r.took, _ = elapsed()
	return r, err
}

func hashFields(fields []source.Field) uint64 {
	hash := fnv.New64a()
	var header []byte
	for _, f := range fields {
		header = binary.AppendUvarint(append(header[:0], byte(f.Value.Kind)), uint64(len(f.Value.Bytes)))
		hash.Write(header) // never fails
		hash.Write(f.Value.Bytes)
	}
	return hash.Sum64()
}
