package cascades

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	deletes        = 100
	deleteInterval = 100 * time.Millisecond
)

// measureDeletes deletes one parent at a time. The clock runs from the statement's start until a
// consumer has the messages of all its children.
func (t *trial) measureDeletes(ctx context.Context) (row string, err error) {
	arrivals := make(chan time.Time, deletes*childrenPerParent)
	handle := func(_ context.Context, batch []kafkasync.Message) error {
		for range batch {
			arrivals <- time.Now()
		}
		return nil
	}

	cfg := consumer.Config{Brokers: []string{t.rig.Kafka.Brokers()}, Topics: []string{topic}, Name: topic, Logger: slog.New(slog.DiscardHandler)}
	ctx, stop, err := rig.Consume(ctx, cfg, consumer.HandlerFunc(handle))
	if err != nil {
		return "", err
	}
	defer stop()

	err = t.withNode(ctx, "follow", func(node *program.Kafkasync) error {
		var latencies []time.Duration
		for parent := 1; parent <= deletes; parent++ {
			took, err := t.deleteParent(ctx, parent, arrivals)
			if err != nil {
				return err
			}
			latencies = append(latencies, took)
		}

		p, err := awaitPipeline(ctx, node, func(p *api.Pipeline) bool { return p.Cascades.Followed >= deletes })
		if err != nil {
			return err
		}

		row = report.Row("delete a parent with ten children", fmt.Sprintf("%.1f rows read; messages after %.0f ms at p50, %.0f ms at p99",
			float64(p.Cascades.RowsRead)/deletes, report.PercentileMillis(latencies, 50), report.PercentileMillis(latencies, 99)))
		return nil
	})
	return row, err
}

func (t *trial) deleteParent(ctx context.Context, parent int, arrivals <-chan time.Time) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	began := time.Now()
	if err := t.db.Exec(ctx, fmt.Sprint("DELETE FROM parents WHERE id = ", parent)); err != nil {
		return 0, err
	}

	var last time.Time
	for range childrenPerParent {
		select {
		case last = <-arrivals:
		case <-ctx.Done():
			return 0, fmt.Errorf("waiting for the children of parent %d: %w", parent, context.Cause(ctx))
		}
	}

	return last.Sub(began), wait.Sleep(ctx, deleteInterval)
}
