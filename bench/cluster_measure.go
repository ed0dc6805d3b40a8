package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// clusterArrivals records the messages of the rows that follow the ID base.
type clusterArrivals struct {
	base           int
	seen, appended []int64         // by row, in Unix nanoseconds: at the consumer, and at the broker
	repeatedAfter  []time.Duration // for each delay message, by the brokers' timestamps
	count          atomic.Int64    // the other fields may be read once this is complete
}

func (a *clusterArrivals) consume(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		now := time.Now().UnixNano()
		fetches.EachRecord(func(r *kgo.Record) {
			id, _ := strconv.Atoi(strings.Trim(string(r.Key), `{"id:}`)) // Debezium's key is {"id":1}
			switch i := id - a.base - 1; {
			case i < 0 || i >= len(a.seen):
			case a.seen[i] == 0:
				a.seen[i], a.appended[i] = now, r.Timestamp.UnixNano()
				a.count.Add(1)
			case slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "delayed" }):
				a.repeatedAfter = append(a.repeatedAfter, time.Duration(r.Timestamp.UnixNano()-a.appended[i]))
				a.count.Add(1)
			}
		})
	}
}

func (a *clusterArrivals) await(ctx context.Context, run *publisherRun, want int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*stallTimeout)
	defer cancel()
	if err := pollEvery(ctx, 10*time.Millisecond, func() (bool, error) { return a.count.Load() >= int64(want), run.checkAlive() }); err != nil {
		return fmt.Errorf("waiting for %d messages, of which %d came: %w\n%s", want, a.count.Load(), err, run.Tail(30))
	}
	return nil
}

// measure inserts the rows of a case, and waits for all their messages.
func (r *clusterRig) measure(ctx context.Context, run *publisherRun, c clusterCase, lasts time.Duration) (result clusterResult, err error) {
	r.kafka.SetRoundTrip(c.roundTrip)
	txs, width := int(lasts.Seconds()*float64(c.rate)), c.width
	if c.rate == 0 {
		txs, width = 1, r.b.o.statementRows
	}
	a := &clusterArrivals{base: r.lastID, seen: make([]int64, txs*width), appended: make([]int64, txs*width)}
	r.lastID += len(a.seen)
	from := map[string]map[int32]kgo.Offset{}
	for _, topic := range r.topics[:c.tables] {
		if from[topic], err = endOffsets(ctx, r.admin, topic); err != nil {
			return result, err
		}
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(r.kafka.Brokers(), ",")...), kgo.ConsumePartitions(from), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return result, fmt.Errorf("opening a consumer: %w", err)
	}
	defer client.Close()
	var consuming sync.WaitGroup
	reading, stop := context.WithCancel(ctx)
	consuming.Go(func() { a.consume(reading, client) })

	began := time.Now()
	before, cpuErr := cpuTime(run.PID())
	t := &rowTimestamps{committed: make([]atomic.Int64, txs+1)}
	took, err := writeAtFixedRate(ctx, r.db, max(1, c.rate), t, c.transactions(a.base))
	if err == nil && c.delay > 0 {
		err = a.await(ctx, run, 2*len(a.seen))
	} else if err == nil {
		err = a.await(ctx, run, len(a.seen))
	}
	stop()
	consuming.Wait()
	if err = errors.Join(err, cpuErr); err != nil {
		return result, err
	}
	after, cpuErr := cpuTime(run.PID())
	result = a.summarize(t, width, c.delay)
	result.rate, result.cpu = float64(txs)/took.Seconds(), (after-before).Seconds()/time.Since(began).Seconds()
	result.peakBytes, err = peakMemory(run.PID())
	return result, errors.Join(err, cpuErr)
}

// transactions returns the SQL of each transaction, counted from 1. The tables that it chooses are
// the same for every connector.
func (c clusterCase) transactions(base int) func(tx int64) string {
	if c.rate == 0 {
		return func(int64) string { return fmt.Sprintf("INSERT INTO t1 SELECT n + %d, 'x' FROM numbers", base) }
	}
	shares := []float64{1} // cumulative
	for n := 2; n <= c.tables; n++ {
		shares = append(shares, shares[n-2]+1/float64(n))
	}
	return func(tx int64) string {
		random, sql := rand.New(rand.NewPCG(uint64(tx), 1)), []byte("BEGIN;")
		for i := range c.width {
			table, _ := slices.BinarySearch(shares, random.Float64()*shares[c.tables-1])
			sql = fmt.Appendf(sql, "INSERT INTO t%d VALUES (%d, 'x');", table+1, base+int(tx-1)*c.width+i+1)
		}
		return string(sql) + "COMMIT"
	}
}

// summarize leaves out the first fifth of the rows, during which the consumer connects.
func (a *clusterArrivals) summarize(t *rowTimestamps, width int, delay time.Duration) (r clusterResult) {
	var took []time.Duration
	for i := len(a.seen) / 5; i < len(a.seen); i++ {
		took = append(took, time.Duration(a.seen[i]-t.committed[i/width+1].Load()))
	}
	slices.Sort(took)
	r.p50, r.p99 = percentile(took, 50), percentile(took, 99)
	r.rowsPerSecond = float64(len(a.seen)) / took[len(took)-1].Seconds()
	if slices.Sort(a.repeatedAfter); len(a.repeatedAfter) > 0 {
		r.earliest, r.lateP99 = a.repeatedAfter[0]-delay, percentile(a.repeatedAfter, 99)-delay
	}
	return r
}
