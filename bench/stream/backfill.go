package stream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// defaultBackfillRate is the default of kafkasync's backfill_rate setting, in rows per second.
const defaultBackfillRate = 20000

// backfills is the part that measures a backfill of the whole table, which reads and publishes it
// page by page. Its baselines are the two halves of that work: reading all ids in one statement,
// and producing the same records without a database.
type backfills struct{ *pipeline }

func (b backfills) measure(ctx context.Context, r round) error {
	// Skip the WAL or binlog that was written while other programs were measured, so that the node
	// does not spend time reading it.
	if err := b.skipToLogEnd(ctx); err != nil {
		return err
	}

	workload := fmt.Sprintf("all %d rows that exist", b.Rows)
	err := r.measureSample(ctx, workload, idScanLabel, func() (sample, error) {
		return measureBaseline(b.Rows, func() error { return b.DB.ScanIDs(ctx) })
	})
	if err != nil {
		return err
	}

	err = r.measureSample(ctx, workload, backfillLabel, func() (sample, error) { return b.measureOne(ctx) })
	if err != nil || b.Latency == 0 {
		return err
	}

	node := contender{ours, b.startCaughtUp}
	if err := r.measureLatency(ctx, node, duringBackfills, b.probeBeside(defaultBackfillRate)); err != nil {
		return err
	}
	return r.measureLatency(ctx, node, duringUnlimitedBackfills, b.probeBeside(0))
}

// measureOne makes the node publish the whole table, and measures from the first row to the
// end-of-backfill message that follows the last row.
func (b backfills) measureOne(ctx context.Context) (s sample, err error) {
	err = b.run(ctx, func(running *Publisher) error {
		if _, err := running.awaitSender(ctx); err != nil {
			return err
		}

		var done api.Backfill
		s, err = meter{pid: running.PID()}.measure(b.Rows, func() (err error) {
			done, err = b.backfill(ctx, 0)
			return err
		})
		if err != nil {
			return err
		}

		if done.Rows < int64(b.Rows) {
			return fmt.Errorf("%d rows were published, want %d", done.Rows, b.Rows)
		}
		s.took = done.Ended.Sub(*done.Began)
		return nil
	})
	return s, err
}

// probeBeside returns a probe during which one backfill follows the other.
func (b backfills) probeBeside(rate int) Probe {
	return Probe{Load: func(ctx context.Context) (err error) {
		for err == nil && ctx.Err() == nil {
			_, err = b.backfill(ctx, rate)
		}
		return err
	}}
}

// backfill runs a backfill at up to rate rows per second (0 means unlimited), and returns its final
// status.
func (b backfills) backfill(ctx context.Context, rate int) (done api.Backfill, err error) {
	// Retry until the node knows the table.
	var started api.Result
	request := api.StartBackfill{Pipeline: b.name, Table: productsTable(b.Rig), Rate: rate}
	err = b.node.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		code, err := b.node.Call(ctx, http.MethodPost, "/api/backfills", request, &started)
		return code == http.StatusOK, err
	})
	if err != nil || len(started.Backfills) != 1 {
		return done, fmt.Errorf("starting a backfill: got %+v, want one: %w", started, err)
	}

	id := started.Backfills[0].ID
	err = b.node.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		var all []api.Backfill
		if _, err := b.node.Call(ctx, http.MethodGet, "/api/backfills", nil, &all); err != nil {
			return false, err
		}

		for _, done = range all {
			if done.ID == id {
				return done.State == "done", nil
			}
		}
		return false, fmt.Errorf("backfill %d is gone", id)
	})

	if ctx.Err() != nil { // cancel the backfill, or it would resume in the next measurement
		_, cancelErr := b.node.Call(context.WithoutCancel(ctx), http.MethodPost, fmt.Sprintf("/api/backfills/%d/cancel", id), nil, &started)
		err = errors.Join(err, cancelErr)
	}
	return done, err
}
