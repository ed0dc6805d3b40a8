package stores

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The labels of the rows of Restarts. Each is appended to the name of the signal that stopped the
// node.
const (
	restartStop    = ": until the process has exited, s"
	restartArrived = ": from the start until one change per store has arrived, s"
	restartCurrent = ": from the start until `store wait` has succeeded for all stores, s"
	restartWrites  = ": documents written"
)

// Restarts is the part that measures how a node with many stores resumes.
type Restarts struct{ *Options }

// Measure measures a restart after SIGTERM, and one after SIGKILL.
func (rs Restarts) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	rows := []row{{loadTime, 1}}
	for _, name := range []string{"SIGTERM", "SIGKILL"} {
		rows = append(rows,
			row{name + restartStop, 1},
			row{name + restartArrived, 1},
			row{name + restartCurrent, 1},
			row{name + restartWrites, 0},
		)
	}

	return fleetPart{
		name:         "restarts",
		caption:      "Restarts, with `backfill_rate: max`:",
		rows:         rows,
		sizes:        rs.restartSizes,
		brokers:      rs.brokers,
		backfillRate: "max",
		measure:      (*fleet).measureRestarts,
	}.run(ctx, r)
}

func (f *fleet) measureRestarts(ctx context.Context) error {
	if err := f.awaitAllCurrent(ctx); err != nil {
		return err
	}
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}

	if err := f.measureRestart(ctx, "SIGTERM", syscall.SIGTERM); err != nil {
		return fmt.Errorf("restarting after SIGTERM: %w", err)
	}
	if err := f.measureRestart(ctx, "SIGKILL", syscall.SIGKILL); err != nil {
		return fmt.Errorf("restarting after SIGKILL: %w", err)
	}
	return nil
}

// measureRestart changes one row of each store while the node is down.
func (f *fleet) measureRestart(ctx context.Context, name string, signal syscall.Signal) error {
	all := f.Named(f.Name + "-*")
	before, err := all.Writes(ctx)
	if err != nil {
		return err
	}

	began := time.Now()
	if err := f.Node.End(f.Node.Newest(), signal); err != nil {
		return err
	}
	f.got[name+restartStop] = time.Since(began).Seconds()

	for i := range f.stores {
		if err := f.Exec(ctx, fmt.Sprintf("UPDATE t%d SET title = 'after %s' WHERE id = %d", i, name, f.rows)); err != nil {
			return err
		}
	}

	if err := f.Node.Start(ctx, "run"); err != nil {
		return err
	}
	if err := f.awaitTextInAll(ctx, f.rows, "after "+name); err != nil {
		return err
	}
	f.got[name+restartArrived] = time.Since(f.Node.Began).Seconds()

	if err := f.awaitAllCurrent(ctx); err != nil {
		return err
	}
	f.got[name+restartCurrent] = time.Since(f.Node.Began).Seconds()

	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}
	after, err := all.Writes(ctx)
	f.got[name+restartWrites] = float64(after - before)
	return err
}
