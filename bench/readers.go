package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// The programs that are compared, as the report names them.
const (
	recvlogical  = "pg_recvlogical to /dev/null"
	ours         = "kafkasync to Kafka"
	bareProducer = "librdkafka alone"
	idScanLabel  = "the ids alone, to nowhere"
	backfill     = "kafkasync's backfill"
)

// workload is a statement that changes rows.
type workload struct {
	name string
	rows int
	sql  string
}

func (b *bench) workloads() []workload {
	bulk := workload{
		name: fmt.Sprintf("one UPDATE of %d rows", b.o.rows), rows: b.o.rows,
		sql: updateProductsSQL(""),
	}
	if b.o.txs == 0 {
		return []workload{bulk}
	}
	return []workload{bulk, {
		name: fmt.Sprintf("%d transactions of one row", b.o.txs), rows: b.o.txs,
		sql: fmt.Sprintf("CALL one_by_one(%d)", b.o.txs),
	}}
}

// runWorkload runs a workload and returns the end position of the WAL or binlog. It adds a
// transaction after that position, because a reader may notice that it has reached the end only at
// the next transaction.
func (b *bench) runWorkload(ctx context.Context, w workload) (logPosition, error) {
	began := time.Now()
	if err := b.db.exec(ctx, w.sql); err != nil {
		return 0, fmt.Errorf("writing: %w", err)
	}
	b.progressf("%s written in %.1f s", w.name, time.Since(began).Seconds())
	end, err := b.db.logEndPosition(ctx)
	if err != nil {
		return 0, err
	}
	return end, b.db.commitDummyUpdate(ctx)
}

// compareLogReaders writes each workload once, and measures kafkasync on it. On Postgres,
// pg_recvlogical reads the same WAL, and the two alternate in going first.
func (b *bench) compareLogReaders(ctx context.Context, round int, r *benchReport) error {
	for _, w := range b.workloads() {
		if err := b.skipReadersToLogEnd(ctx); err != nil {
			return fmt.Errorf("preparing: %w", err)
		}
		end, err := b.runWorkload(ctx, w)
		if err != nil {
			return err
		}
		readers := []string{ours}
		if _, is := b.db.(*postgres); is {
			readers = []string{recvlogical, ours}
		}
		if round%2 == 1 {
			slices.Reverse(readers)
		}
		for _, reader := range readers {
			s, err := b.measureReader(ctx, reader, w, end)
			if err != nil {
				return fmt.Errorf("%s: %s: %w", w.name, reader, err)
			}
			b.progressf("round %d: %s: %s: %s", round, w.name, reader, s)
			r.addSample(w.name, reader, s)
		}
	}
	return nil
}

// measureReader measures kafkasync or pg_recvlogical as it reads the WAL or binlog up to end.
func (b *bench) measureReader(ctx context.Context, reader string, w workload, end logPosition) (s sample, err error) {
	if err := b.awaitIdle(ctx); err != nil {
		return s, err
	}
	if reader == ours {
		return b.measureKafkasyncCatchUp(ctx, w, end)
	}
	s, err = b.db.(*postgres).runRecvlogical(ctx, end)
	s.rows = w.rows
	return s, err
}

// skipReadersToLogEnd moves the start positions of all readers to the end of the WAL or binlog.
func (b *bench) skipReadersToLogEnd(ctx context.Context) error {
	if err := b.db.vacuumOrRotateLog(ctx); err != nil {
		return err
	}
	target, err := b.db.logEndPosition(ctx)
	if err != nil {
		return err
	}
	run, err := b.startNode(ctx, b.program)
	if err != nil {
		return err
	}
	if err := errors.Join(b.waitUntilRestartPositionPasses(ctx, run, target), run.stop()); err != nil {
		return err
	}
	return b.db.discardOldLog(ctx)
}

// waitUntilRestartPositionPasses waits until the running kafkasync has advanced so far that a
// restart would skip all WAL or binlog before target.
func (b *bench) waitUntilRestartPositionPasses(ctx context.Context, run process, target logPosition) error {
	if _, err := b.awaitReplicationConn(ctx, databaseName, run.checkAlive); err != nil {
		return err
	}
	return pollEvery(ctx, 100*time.Millisecond, func() (bool, error) {
		if err := errors.Join(run.checkAlive(), b.db.commitDummyUpdate(ctx)); err != nil {
			return false, err
		}
		if at, err := b.program.fetchCheckpoint(ctx); err != nil || at < target {
			return false, err
		}
		return b.db.tryAdvanceRestartPosition(ctx, target)
	})
}

// awaitReplicationConn waits until the server streams to a pipeline, and returns the ID of the
// sending process or thread.
func (b *bench) awaitReplicationConn(ctx context.Context, pipeline string, alive func() error) (tid int, err error) {
	err = pollEvery(ctx, 2*time.Millisecond, func() (bool, error) {
		if err := alive(); err != nil {
			return false, err
		}
		tid, err = b.db.replicationSenderThreadID(ctx, pipeline)
		return tid != 0, err
	})
	if err != nil {
		return 0, fmt.Errorf("waiting for a reader of the log: %w", err)
	}
	return tid, nil
}

// measureKafkasyncCatchUp starts kafkasync, and measures the time, CPU and memory that it needs
// until its checkpoint reaches the given log position. The checkpoint lags up to 200 ms behind
// Kafka's acknowledgements.
func (b *bench) measureKafkasyncCatchUp(ctx context.Context, w workload, end logPosition) (sample, error) {
	before, err := countTopicRecords(ctx, b.admin, topic)
	if err != nil {
		return sample{}, err
	}
	run, err := b.startNode(ctx, b.program)
	if err != nil {
		return sample{}, err
	}
	s, err := b.measureUntilCheckpoint(ctx, run, end)
	if err := errors.Join(err, run.stop()); err != nil {
		return s, fmt.Errorf("%w; its log ends with:\n%s", err, run.Tail(30))
	}
	after, err := countTopicRecords(ctx, b.admin, topic)
	if err != nil {
		return s, err
	}
	if after-before < int64(w.rows) {
		return s, fmt.Errorf("kafka has %d more records of %d changed rows", after-before, w.rows)
	}
	s.rows = w.rows
	return s, nil
}

// measureUntilCheckpoint measures a node from the moment it connects until its checkpoint reaches
// the position `end`.
func (b *bench) measureUntilCheckpoint(ctx context.Context, run process, end logPosition) (s sample, err error) {
	server, err := b.awaitReplicationConn(ctx, databaseName, run.checkAlive)
	if err != nil {
		return s, err
	}
	began := time.Now()
	pid := run.PID()
	before, err := readCPUUsage(pid, server)
	if err != nil {
		return s, err
	}
	err = pollEvery(ctx, 10*time.Millisecond, func() (bool, error) {
		if err := run.checkAlive(); err != nil {
			return false, err
		}
		at, err := b.program.fetchCheckpoint(ctx)
		return at >= end, err
	})
	if err != nil {
		return s, err
	}
	s.took = time.Since(began)
	after, err := readCPUUsage(pid, server)
	if err != nil {
		return s, err
	}
	s.setCPUTimes(before, after)
	s.peak, err = peakMemory(pid)
	return s, err
}
