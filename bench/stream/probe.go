package stream

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Probe changes rows at a steady rate, and measures the time from each commit until its message is
// read from Kafka. Each row is changed only once, so a message identifies its commit.
type Probe struct {
	// Change returns the statement that changes a product. It defaults to an UPDATE.
	Change func(id int) string
	// Load, if not nil, runs during the measurement. It returns only if it fails or ctx ends.
	Load func(context.Context) error
}

// Latency is the result of a Probe.
type Latency struct {
	messages      int
	rate          float64 // achieved transactions per second
	p50, p99, max float64 // milliseconds

	cpu  float64 // the program's share of one core, in percent
	peak float64 // its peak memory in MB
}

func (l Latency) String() string {
	return fmt.Sprintf("p50 %.1f ms, p99 %.1f ms at %.0f transactions/s", l.p50, l.p99, l.rate)
}

// Measure runs the probe on a publisher.
func (probe Probe) Measure(ctx context.Context, p *Publisher) (Latency, error) {
	writes := database.Writes{Count: p.LatencyUpdates(), Rate: p.Rate, SQL: database.UpdateProduct}
	if probe.Change != nil {
		writes.SQL = probe.Change
	}

	// A task that fails aborts all waits.
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	a := &arrivals{seen: make([]atomic.Int64, writes.Count+1)}
	tasks.Go(func() {
		stop(tail.Run(ctx, tail.Options{Brokers: []string{p.Kafka.Brokers()}, Topic: p.Topic}, a.record))
	})
	if err := a.warmUp(ctx, p); err != nil {
		return Latency{}, err
	}

	if probe.Load != nil {
		tasks.Go(func() { stop(probe.Load(ctx)) })
	}

	before, err := machine.CPUTime(p.PID())
	if err != nil {
		return Latency{}, err
	}
	committed, took, err := writes.Run(ctx, p.DB)
	if err != nil {
		return Latency{}, err
	}
	after, err := machine.CPUTime(p.PID())
	if err != nil {
		return Latency{}, err
	}

	delays, err := a.awaitAll(ctx, committed)
	if err != nil {
		return Latency{}, err
	}

	peak, err := machine.PeakMemory(p.PID())
	return Latency{
		messages: writes.Count,
		rate:     float64(writes.Count) / took.Seconds(),
		p50:      report.PercentileMillis(delays, 50),
		p99:      report.PercentileMillis(delays, 99),
		max:      report.PercentileMillis(delays, 100),
		cpu:      100 * (after - before).Seconds() / took.Seconds(),
		peak:     report.Megabytes(peak),
	}, err
}

// arrivals records when the messages of a probe arrive.
type arrivals struct {
	seen  []atomic.Int64 // Unix nanoseconds, by row ID
	count atomic.Int64
	warm  atomic.Bool // a message about a later row has arrived
}

func (a *arrivals) record(m kafkasync.Message) error {
	if m.Op == kafkasync.Refreshed {
		return nil // a message of a backfill
	}

	now := time.Now().UnixNano()
	id, err := strconv.Atoi(strings.Trim(string(m.Key), `{"id:}`)) // Debezium's key is {"id":1}

	switch {
	case err != nil:
		return fmt.Errorf("reading key %q: %w", m.Key, err)
	case id >= len(a.seen):
		a.warm.Store(true)
	case a.seen[id].CompareAndSwap(0, now):
		a.count.Add(1)
	}
	return nil
}

// warmUp changes the last row until the consumer gets a message about it, so that the measurement
// begins with open connections.
func (a *arrivals) warmUp(ctx context.Context, p *Publisher) error {
	return p.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		if a.warm.Load() {
			return true, nil
		}
		return false, p.DB.Exec(ctx, database.UpdateProduct(p.Rows))
	})
}

// awaitAll waits for the messages of all changes, and returns how long each took.
func (a *arrivals) awaitAll(ctx context.Context, committed []int64) (delays []time.Duration, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 30*time.Second, errors.New("no more messages for 30 s"))
	defer cancel()

	want := int64(len(a.seen) - 1)
	if !wait.Poll(ctx, 10*time.Millisecond, func() bool { return a.count.Load() >= want }) {
		return nil, fmt.Errorf("waiting for the last of %d messages, of which %d came: %w", want, a.count.Load(), context.Cause(ctx))
	}

	for id := range want {
		delays = append(delays, time.Duration(a.seen[id+1].Load()-committed[id+1]))
	}
	return delays, nil
}
