package stream

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"syscall"

	"github.com/kafkasync/kafkasync/bench/program"
)

// latencies is the part that measures how soon a single change reaches a consumer.
type latencies struct{ contenders }

func (l latencies) measure(ctx context.Context, r round) error {
	if err := l.measureTouches(ctx, r); err != nil {
		return err
	}

	return l.takeTurns(r, func(c contender) error {
		if err := r.measureLatency(ctx, c, quiet, Probe{}); err != nil {
			return err
		}
		return r.measureLatency(ctx, c, busyCores, Probe{Load: occupyCores})
	})
}

// measureTouches measures the time from an insert into a child table until the message for its
// parent row, a product. The table has a pipeline and a topic of its own name.
func (latencies) measureTouches(ctx context.Context, r round) error {
	table := fmt.Sprint("notes", r.number)
	if err := r.DB.Exec(ctx, "CREATE TABLE "+table+" (id BIGINT PRIMARY KEY, product_id BIGINT NOT NULL)"); err != nil {
		return err
	}
	if err := r.Admin.CreateTopics(ctx, table); err != nil {
		return err
	}

	p, err := newPipeline(ctx, r.Rig, table, table, program.Keys{
		"match":   r.DB.Labels().Schema + table,
		"publish": false,
		"touches": []program.Keys{{productsTable(r.Rig): program.Keys{"id": "product_id"}}},
	})
	if err != nil {
		return err
	}

	insert := func(id int) string { return fmt.Sprintf("INSERT INTO %s VALUES (%d, %[2]d)", table, id) }
	err = r.measureLatency(ctx, contender{ours, p.start}, touched, Probe{Change: insert})
	return errors.Join(err, r.DB.RemovePipeline(ctx, table), r.DB.Exec(ctx, "DROP TABLE "+table))
}

// occupyCores runs one busy loop per CPU core until ctx ends. Each loop is a separate process. As
// goroutines, the loops would mostly slow down the benchmark's own database writers and Kafka
// consumer, rather than the connector being measured.
func occupyCores(ctx context.Context) error {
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
