package stream

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
)

// readers is the part that measures how fast a backlog in the WAL or binlog is read.
type readers struct {
	*pipeline

	txs int
}

// workload is a statement that changes rows.
type workload struct {
	name string
	rows int
	sql  string
}

// measure writes each workload once, and measures kafkasync on it. On Postgres, pg_recvlogical
// reads the same WAL, and the two alternate in going first.
func (rd readers) measure(ctx context.Context, r round) error {
	workloads := []workload{{fmt.Sprintf("one UPDATE of %d rows", rd.Rows), rd.Rows, database.UpdateProducts}}
	if rd.txs > 0 {
		name := fmt.Sprint(rd.txs, " transactions of one row")
		workloads = append(workloads, workload{name, rd.txs, fmt.Sprintf("CALL one_by_one(%d)", rd.txs)})
	}

	names := []string{ours}
	pg, isPostgres := rd.DB.(*database.Postgres)
	if isPostgres {
		names = slices.Insert(names, r.number%2, recvlogicalLabel)
	}

	for _, w := range workloads {
		end, err := rd.write(ctx, w)
		if err != nil {
			return err
		}

		for _, name := range names {
			err := r.measureSample(ctx, w.name, name, func() (sample, error) {
				if name == ours {
					return rd.measureCatchUp(ctx, w.rows, end)
				}
				return measureRecvlogical(ctx, pg, w.rows, end)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// write makes a workload the whole backlog, and returns its end. It adds a transaction after that
// position, because a reader may notice that it has reached the end only at the next transaction.
func (rd readers) write(ctx context.Context, w workload) (database.Position, error) {
	if err := rd.skipToLogEnd(ctx); err != nil {
		return 0, err
	}

	began := time.Now()
	if err := rd.DB.Exec(ctx, w.sql); err != nil {
		return 0, err
	}
	rd.Progressf("%s written in %.1f s", w.name, time.Since(began).Seconds())

	end, err := rd.DB.LogEnd(ctx)
	if err != nil {
		return 0, err
	}
	return end, rd.DB.CommitDummyUpdate(ctx)
}

// measureCatchUp starts the node, and measures it from the moment it connects until its checkpoint
// reaches end. The checkpoint lags up to 200 ms behind Kafka's acknowledgements.
func (rd readers) measureCatchUp(ctx context.Context, rows int, end database.Position) (s sample, err error) {
	before, err := rd.Admin.Count(ctx, rd.topic)
	if err != nil {
		return s, err
	}

	err = rd.run(ctx, func(running *Publisher) error {
		sender, err := running.awaitSender(ctx)
		if err != nil {
			return err
		}

		s, err = meter{running.PID(), sender}.measure(rows, func() error {
			return running.Await(ctx, 10*time.Millisecond, func() (bool, error) { return rd.hasReached(ctx, end) })
		})
		return err
	})
	if err != nil {
		return s, err
	}

	after, err := rd.Admin.Count(ctx, rd.topic)
	if err == nil && after-before < rows {
		err = fmt.Errorf("kafka has %d more records of %d changed rows", after-before, rows)
	}
	return s, err
}

// measureRecvlogical measures the time, CPU and memory that pg_recvlogical needs to read the WAL up
// to end. It exits only when it sees a later position.
func measureRecvlogical(ctx context.Context, pg *database.Postgres, rows int, end database.Position) (s sample, err error) {
	ctx, kill := context.WithCancel(ctx)
	defer kill()

	var output bytes.Buffer
	cmd := pg.Server.Command(ctx, "pg_recvlogical", "-d", pg.Server.URL(database.Name), "--slot", database.RecvlogicalSlot,
		"--start", "--no-loop", "--endpos", end.LSN(), "-f", "/dev/null",
		"-o", "proto_version=1", "-o", "publication_names="+database.SlotName(database.Name))
	cmd.Stdout = &output
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		return s, fmt.Errorf("starting: %w", err)
	}

	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()

	var sender int
	err = poll.Every(ctx, 2*time.Millisecond, func() (bool, error) {
		sender, err = pg.Walsender(ctx, database.RecvlogicalSlot)
		return sender != 0, err
	})
	if err != nil {
		return s, err
	}

	began := time.Now()
	senderBefore := machine.ThreadCPUTime(sender)
	busyBefore, err := machine.BusyTime()
	if err != nil {
		return s, err
	}

	for tick := time.Tick(10 * time.Millisecond); ; {
		select {
		case err := <-done:
			s.took = time.Since(began)
			if err != nil {
				return s, fmt.Errorf("reading: %w: %s", err, output.String())
			}

			busy, err := machine.BusyTime()
			s.rows = rows
			s.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			s.others = busy - busyBefore - s.cpu - s.sender
			return s, err

		case <-tick:
			// Sample the walsender's CPU time and pg_recvlogical's memory while they run. The peak
			// memory that the kernel reports after the exit would include this process's memory
			// from before the exec.
			s.sender = max(s.sender, machine.ThreadCPUTime(sender)-senderBefore)
			if peak, err := machine.PeakMemory(cmd.Process.Pid); err == nil {
				s.peak = peak
			}
		}
	}
}
