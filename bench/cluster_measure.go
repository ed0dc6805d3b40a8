package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

// measure inserts the rows of a case, and waits for their instant messages. What happens during
// leadIn does not count.
func (r *clusterRig) measure(ctx context.Context, who *contender, c clusterCase, leadIn, lasts time.Duration) (clusterResult, error) {
	r.kafka.SetRoundTrip(c.roundTrip)
	w := r.planWrites(c, leadIn, lasts)

	stopReading, err := r.read(ctx, who, r.topics[:c.tables], w.arrivals)
	if err != nil {
		return clusterResult{}, err
	}
	defer stopReading()

	var before cpuSample
	var sampleErr error
	took, err := w.write(ctx, r.db, func(tx int64) {
		if tx == w.firstMeasured {
			before, sampleErr = r.sampleCPU(who)
		}
		who.afterCommit(ctx, w.rows(tx))
	})
	if err != nil {
		return clusterResult{}, err
	}

	if err := who.await(ctx, &w.arrivals.instant, len(w.arrivals.seen)); err != nil {
		return clusterResult{}, err
	}
	after, err := r.sampleCPU(who)
	if err := errors.Join(sampleErr, err); err != nil {
		return clusterResult{}, err
	}
	stopReading()

	result := w.summarize(who.delay)
	result.rate = float64(w.transactions()) / took.Seconds()
	elapsed := after.at.Sub(before.at).Seconds()
	result.cpu = (after.connector - before.connector).Seconds() / elapsed
	result.brokerCPU = (after.brokers - before.brokers).Seconds() / elapsed
	if who.run != nil {
		result.peakBytes, err = peakMemory(who.run.PID())
	}
	return result, err
}

// read records the topics' new messages with the contender's kind of consumer.
func (r *clusterRig) read(ctx context.Context, who *contender, topics []string, a *clusterArrivals) (stop func(), err error) {
	if who.name == withLibrary {
		return r.readWithLibrary(ctx, topics, a)
	}

	ends, err := r.topicEnds(ctx, topics)
	if err != nil {
		return nil, err
	}
	return r.readWithFranz(ctx, ends, a)
}

// cpuSample holds the CPU time that processes have used until some moment.
type cpuSample struct {
	at                 time.Time
	connector, brokers time.Duration
}

func (r *clusterRig) sampleCPU(who *contender) (s cpuSample, err error) {
	s.at = time.Now()
	for _, broker := range r.kafka.Nodes {
		used, err := cpuTime(broker.PID())
		if err != nil {
			return s, err
		}
		s.brokers += used
	}

	if who.run != nil {
		s.connector, err = cpuTime(who.run.PID())
	}
	return s, err
}

func (c clusterCase) isStatement() bool { return c.rate == 0 }

// clusterWrites is the transactions of one measurement, which are counted from 1.
type clusterWrites struct {
	clusterCase

	shares        []float64 // of the tables, cumulative
	firstMeasured int64     // the first transaction after the lead-in
	times         *rowTimestamps
	arrivals      *clusterArrivals
}

func (r *clusterRig) planWrites(c clusterCase, leadIn, lasts time.Duration) *clusterWrites {
	w := &clusterWrites{clusterCase: c, shares: []float64{1}}
	for n := 2; n <= c.tables; n++ {
		w.shares = append(w.shares, w.shares[n-2]+1/float64(n))
	}

	txs := int((leadIn + lasts).Seconds() * float64(c.rate))
	w.firstMeasured = int64(leadIn.Seconds()*float64(c.rate)) + 1
	if c.isStatement() {
		txs = 1
		w.width = r.b.o.statementRows
	}

	w.times = &rowTimestamps{committed: make([]atomic.Int64, txs+1)}
	w.arrivals = newClusterArrivals(r.lastID, txs*w.width)
	r.lastID += txs * w.width
	return w
}

func (w *clusterWrites) transactions() int { return len(w.times.committed) - 1 }

// write runs the transactions on their schedule, and returns how long that took.
func (w *clusterWrites) write(ctx context.Context, db database, afterCommit func(tx int64)) (time.Duration, error) {
	return writeAtFixedRate(ctx, db, max(1, w.rate), w.times, w.sql, afterCommit)
}

// clusterRow is a row of the table t1, t2 and so on.
type clusterRow struct{ table, id int }

// rows returns the rows that a transaction inserts. Their tables are the same for every contender.
func (w *clusterWrites) rows(tx int64) iter.Seq[clusterRow] {
	return func(yield func(clusterRow) bool) {
		random := rand.New(rand.NewPCG(uint64(tx), 1))
		first := w.arrivals.base + int(tx-1)*w.width + 1

		for i := range w.width {
			table, _ := slices.BinarySearch(w.shares, random.Float64()*w.shares[w.tables-1])
			if !yield(clusterRow{table + 1, first + i}) {
				return
			}
		}
	}
}

func (w *clusterWrites) sql(tx int64) string {
	if w.isStatement() {
		return fmt.Sprintf("INSERT INTO t1 SELECT n + %d, 'x' FROM numbers", w.arrivals.base)
	}

	sql := []byte("BEGIN;")
	for row := range w.rows(tx) {
		sql = fmt.Appendf(sql, "INSERT INTO t%d VALUES (%d, 'x');", row.table, row.id)
	}
	return string(sql) + "COMMIT"
}

// summarize leaves out the lead-in, and the first fifth of the other rows, during which a consumer
// may still be connecting.
func (w *clusterWrites) summarize(delay time.Duration) (r clusterResult) {
	seen := w.arrivals.seen
	leadIn := int(w.firstMeasured-1) * w.width

	var took []time.Duration
	for i := leadIn + (len(seen)-leadIn)/5; i < len(seen); i++ {
		took = append(took, time.Duration(seen[i]-w.times.committed[i/w.width+1].Load()))
	}
	slices.Sort(took)

	r.p50 = percentile(took, 50)
	r.p99 = percentile(took, 99)
	r.rowsPerSecond = float64(len(seen)) / took[len(took)-1].Seconds()
	r.late = w.arrivals.lateness(0, len(seen), delay)
	return r
}
