package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// defaultBackfillRate is the default of kafkasync's backfill_rate setting, in rows per second.
const defaultBackfillRate = 20000

// compareBackfills measures a backfill of the whole table, which reads and publishes it page by
// page. For comparison it measures the two halves of that work: reading all ids in one statement,
// and producing the same records without a database.
func (b *bench) compareBackfills(ctx context.Context, round int, r *benchReport) error {
	name := fmt.Sprintf("all %d rows that exist", b.o.rows)
	// Skip the WAL or binlog that was written while other programs were measured, so that the node
	// does not spend time reading it.
	if err := b.skipReadersToLogEnd(ctx); err != nil {
		return err
	}
	measure := func(reader, workload string, read func(context.Context) (sample, error)) error {
		if err := b.awaitIdle(ctx); err != nil {
			return err
		}
		s, err := read(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", reader, err)
		}
		b.progressf("round %d: %s: %s", round, reader, s)
		r.addSample(workload, reader, s)
		return nil
	}
	err := measure(idScanLabel, name, b.measureRowIDScanBaseline)
	if err != nil {
		return err
	}
	if err := measure(backfill, name, b.measureBackfill); err != nil || b.o.latency == 0 {
		return err
	}
	for _, beside := range []struct {
		rate   int
		rounds *[]latency
	}{{defaultBackfillRate, &r.duringBackfill}, {0, &r.duringUnlimitedBackfill}} {
		l, err := b.measureLatency(ctx, b.startKafkasync, updateOneProductSQL, func(ctx context.Context, node process) error { return b.repeatBackfills(ctx, node, beside.rate) })
		if err != nil {
			return fmt.Errorf("the latency beside backfills: %w", err)
		}
		b.progressf("round %d: beside backfills of %d rows a second (0: all that go): latency: %s", round, beside.rate, l)
		*beside.rounds = append(*beside.rounds, l)
	}
	return nil
}

func (b *bench) measureRowIDScanBaseline(ctx context.Context) (s sample, err error) {
	before, err := readCPUUsage(os.Getpid(), 0)
	if err != nil {
		return s, err
	}
	began := time.Now()
	if err := b.db.scanAndDiscardRowIDs(ctx); err != nil {
		return s, fmt.Errorf("reading the ids: %w", err)
	}
	s.rows, s.took = b.o.rows, time.Since(began)
	after, err := readCPUUsage(os.Getpid(), 0)
	s.setCPUTimes(before, after)
	return s, err
}

// measureBackfill makes a node publish the whole table, and measures from the first row to the
// end-of-backfill message that follows the last row.
func (b *bench) measureBackfill(ctx context.Context) (s sample, err error) {
	run, err := b.startNode(ctx, b.program)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, run.stop()) }()
	if _, err := b.awaitReplicationConn(ctx, databaseName, run.checkAlive); err != nil {
		return s, err
	}
	before, err := readCPUUsage(run.PID(), 0)
	if err != nil {
		return s, err
	}
	done, err := b.runBackfill(ctx, run, 0)
	if err != nil {
		return s, err
	}
	after, err := readCPUUsage(run.PID(), 0)
	if err != nil {
		return s, err
	}
	if done.Rows < int64(b.o.rows) {
		return s, fmt.Errorf("%d rows were published, want %d", done.Rows, b.o.rows)
	}
	s.rows, s.took = b.o.rows, done.Ended.Sub(*done.Began)
	s.setCPUTimes(before, after)
	s.peak, err = peakMemory(run.PID())
	return s, err
}

// repeatBackfills runs one backfill after the other until ctx ends.
func (b *bench) repeatBackfills(ctx context.Context, node process, rate int) error {
	for ctx.Err() == nil {
		if _, err := b.runBackfill(ctx, node, rate); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// runBackfill runs a backfill at up to rate rows per second (0 means unlimited), and returns its
// final status.
func (b *bench) runBackfill(ctx context.Context, node process, rate int) (done api.Backfill, err error) {
	var started api.Result
	// Retry until the node knows the table.
	err = pollEvery(ctx, 100*time.Millisecond, func() (bool, error) {
		code, err := b.program.callHTTPAPI(ctx, http.MethodPost, "/api/backfills", api.StartBackfill{Pipeline: databaseName, Table: b.db.labelsAndSampleHeaders().table, Rate: rate}, &started)
		return code == http.StatusOK, errors.Join(node.checkAlive(), err)
	})
	if err != nil || len(started.Backfills) != 1 {
		return done, fmt.Errorf("starting a backfill: got %+v, want one: %w", started, err)
	}
	id := started.Backfills[0].ID
	err = pollEvery(ctx, 100*time.Millisecond, func() (bool, error) {
		var all []api.Backfill
		if _, err := b.program.callHTTPAPI(ctx, http.MethodGet, "/api/backfills", nil, &all); err != nil {
			return false, errors.Join(node.checkAlive(), err)
		}
		for _, done = range all {
			if done.ID == id {
				return done.State == "done", node.checkAlive()
			}
		}
		return false, fmt.Errorf("backfill %d is gone", id)
	})
	if ctx.Err() != nil { // cancel the backfill, or it would resume in the next measurement
		_, canceled := b.program.callHTTPAPI(context.WithoutCancel(ctx), http.MethodPost, fmt.Sprintf("/api/backfills/%d/cancel", id), nil, &started)
		err = errors.Join(err, canceled)
	}
	return done, err
}
