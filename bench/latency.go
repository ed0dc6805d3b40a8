package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// writers is the number of database connections that update rows in the latency benchmark.
const writers = 8

// latency summarizes the times from a commit's acknowledgment until its message is consumed.
type latency struct {
	rate          float64 // achieved transactions per second
	messages      int
	p50, p99, max time.Duration
	cpu           float64 // the program's share of one core
	peakBytes     int64
}

func (l latency) String() string {
	return fmt.Sprintf("p50 %.1f ms, p99 %.1f ms at %.0f transactions/s", milliseconds(l.p50), milliseconds(l.p99), l.rate)
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// rowTimestamps holds, by row ID, when each row was committed and when its message arrived, in Unix
// nanoseconds. Different goroutines write the two slices.
type rowTimestamps struct {
	committed, seen []atomic.Int64
	arrived         atomic.Int64
}

// measureLatency starts a CDC connector, updates rows at a steady rate, and measures the time from
// each commit until its message is read from Kafka. Each row is updated only once, so a message
// identifies its commit.
//
// updateSQL returns the statement that updates one row. backgroundLoad, if not nil, runs during the
// measurement and must return when its context ends.
func (b *bench) measureLatency(
	ctx context.Context, start func(context.Context) (*publisherRun, error), updateSQL func(id int64) string, backgroundLoad func(context.Context, process) error,
) (l latency, err error) {
	n := b.o.latencyUpdateCount()
	t := &rowTimestamps{committed: make([]atomic.Int64, n+1), seen: make([]atomic.Int64, n+1)}
	run, err := start(ctx)
	if err != nil {
		return l, err
	}
	defer func() { err = errors.Join(err, run.end(context.WithoutCancel(ctx))) }()
	ctx, stop := context.WithCancelCause(ctx)
	read, warm := make(chan error, 1), make(chan struct{}, 1)
	go func() {
		failed := b.recordMessageArrivals(ctx, run.topic, t, warm)
		stop(failed) // aborts all waits for messages
		read <- failed
	}()
	defer func() {
		stop(nil)
		if failed := <-read; err == nil && !errors.Is(failed, context.Canceled) {
			err = failed
		}
	}()
	if err := b.warmUpConnections(ctx, run.process, warm); err != nil {
		return l, err
	}
	if backgroundLoad != nil {
		defer b.runInBackground(ctx, stop, run.process, backgroundLoad)()
	}
	before, err := cpuTime(run.PID())
	if err != nil {
		return l, err
	}
	took, err := writeAtFixedRate(ctx, b.db, b.o.rate, t, updateSQL, func(int64) {})
	if err != nil {
		return l, err
	}
	after, err := cpuTime(run.PID())
	if err != nil {
		return l, err
	}
	if err := t.awaitAllMessages(ctx); err != nil {
		return l, err
	}
	l = t.latencySummary()
	l.rate, l.cpu = float64(n)/took.Seconds(), (after-before).Seconds()/took.Seconds()
	l.peakBytes, err = peakMemory(run.PID())
	return l, err
}

// measureTouchLatency measures touches: the time from an insert into a
// child table until the message for its parent row, a product.
func (b *bench) measureTouchLatency(ctx context.Context, table string) (l latency, err error) {
	if err := b.db.exec(ctx, "CREATE TABLE "+table+" (id BIGINT PRIMARY KEY, product_id BIGINT NOT NULL)"); err != nil {
		return l, fmt.Errorf("creating a table: %w", err)
	}
	if err := createTopic(ctx, b.admin, table); err != nil {
		return l, err
	}
	notes := strings.TrimSuffix(b.db.labelsAndSampleHeaders().table, "products") + table
	p, err := b.writeNodeConfig(ctx, table, table, notes)
	if err != nil {
		return l, err
	}
	start := func(ctx context.Context) (*publisherRun, error) {
		run, err := b.startNode(ctx, p)
		if err != nil {
			return nil, err
		}
		return &publisherRun{run, table, table, func(context.Context) error { return run.stop() }}, nil
	}
	l, err = b.measureLatency(ctx, start, func(id int64) string { return fmt.Sprintf("INSERT INTO %s VALUES (%d, %[2]d)", table, id) }, nil)
	return l, errors.Join(err, b.db.removePipeline(ctx, table), b.db.exec(ctx, "DROP TABLE "+table))
}

// runInBackground runs work in a goroutine until end is called. An error from work aborts the
// measurement.
func (*bench) runInBackground(ctx context.Context, stop context.CancelCauseFunc, run process, work func(context.Context, process) error) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := work(ctx, run); err != nil {
			stop(err)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// occupyCores runs one busy loop per CPU core until ctx ends. Each loop is a separate process. As
// goroutines, the loops would mostly slow down the benchmark's own database writers and Kafka
// consumer, rather than the connector being measured.
func occupyCores(ctx context.Context, _ process) error {
	for range runtime.NumCPU() {
		loop := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
		loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := loop.Start(); err != nil {
			return fmt.Errorf("starting a busy loop: %w", err)
		}
		defer loop.Wait() //nolint:errcheck // the loop is killed when ctx ends
	}
	<-ctx.Done()
	return nil
}

// recordMessageArrivals records when each message arrives. For each message about the warm-up row
// (see warmUpConnections), it sends on the channel `warm`.
func (b *bench) recordMessageArrivals(ctx context.Context, topic string, t *rowTimestamps, warm chan<- struct{}) error {
	return tail.Run(ctx, tail.Options{Brokers: []string{b.kafka.Brokers()}, Topic: topic}, func(m kafkasync.Message) error {
		if m.Op == kafkasync.Refreshed {
			return nil // a message of a backfill
		}
		now := time.Now().UnixNano()
		id, err := strconv.Atoi(strings.Trim(string(m.Key), `{"id:}`)) // Debezium's key is {"id":1}
		if err != nil {
			return fmt.Errorf("reading key %q: %w", m.Key, err)
		}
		if id >= len(t.seen) {
			select {
			case warm <- struct{}{}:
			default:
			}
			return nil
		}
		if t.seen[id].CompareAndSwap(0, now) {
			t.arrived.Add(1)
		}
		return nil
	})
}

// warmUpConnections changes the last row until the consumer gets a message about it, so that the
// measurement begins with open connections.
func (b *bench) warmUpConnections(ctx context.Context, run process, warm <-chan struct{}) error {
	return pollEvery(ctx, 100*time.Millisecond, func() (bool, error) {
		select {
		case <-warm:
			return true, nil
		default:
		}
		return false, errors.Join(run.checkAlive(), b.db.exec(ctx, updateOneProductSQL(int64(b.o.rows))))
	})
}

// writeAtFixedRate changes rows on a fixed schedule. A late write does not shift the rest of
// the schedule. The result is the total duration.
func writeAtFixedRate(ctx context.Context, db database, rate int, t *rowTimestamps, change func(id int64) string, afterCommit func(id int64)) (time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var conns []session
	defer func() {
		for _, conn := range conns {
			_ = conn.close(ctx) // all statements have completed, so the error does not matter
		}
	}()
	for range writers {
		conn, err := db.connect(ctx)
		if err != nil {
			return 0, fmt.Errorf("connecting a writer: %w", err)
		}
		conns = append(conns, conn)
	}
	var next atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for _, conn := range conns {
		all.Go(func() {
			for id := next.Add(1); id < int64(len(t.committed)); id = next.Add(1) {
				at := began.Add(time.Duration(id) * time.Second / time.Duration(rate))
				if err := execAtTime(ctx, conn, at, change(id)); err != nil {
					cancel(err)
					return
				}
				t.committed[id].Store(time.Now().UnixNano())
				afterCommit(id)
			}
		})
	}
	all.Wait()
	return time.Since(began), context.Cause(ctx)
}

func execAtTime(ctx context.Context, conn session, at time.Time, statement string) error {
	timer := time.NewTimer(time.Until(at))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := conn.exec(ctx, statement); err != nil {
		return fmt.Errorf("changing a row: %w", err)
	}
	return nil
}

// awaitAllMessages waits until the messages of all changes have arrived.
func (t *rowTimestamps) awaitAllMessages(ctx context.Context) error {
	want := int64(len(t.seen) - 1)
	ctx, cancel := context.WithTimeoutCause(ctx, 30*time.Second, errors.New("no more messages for 30 s"))
	defer cancel()
	err := pollEvery(ctx, 10*time.Millisecond, func() (bool, error) { return t.arrived.Load() >= want, nil })
	if err != nil {
		return fmt.Errorf("waiting for the last of %d messages, of which %d came: %w", want, t.arrived.Load(), err)
	}
	return nil
}

func (t *rowTimestamps) latencySummary() latency {
	took := make([]time.Duration, 0, len(t.seen))
	for id := 1; id < len(t.seen); id++ {
		took = append(took, time.Duration(t.seen[id].Load()-t.committed[id].Load()))
	}
	slices.Sort(took)
	return latency{
		messages: len(took), p50: percentile(took, 50), p99: percentile(took, 99), max: took[len(took)-1],
	}
}

// percentile returns the p-th percentile of a sorted slice, using the nearest-rank method.
func percentile[T any](sorted []T, p int) T {
	return sorted[max(0, (len(sorted)*p+99)/100-1)]
}
