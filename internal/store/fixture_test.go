package store

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// fixture is a store in a memtest.World.
type fixture struct {
	*memtest.World

	t          *testing.T
	generation *generation
	barrier    func()
}

func newFixture(t *testing.T, rows int) *fixture {
	r := &fixture{World: memtest.New(rows), t: t, barrier: func() {}}
	s := New(Config{
		Definition: r.Record.Live.Definition, Documents: func(source.Query) source.Documents { return r },
		Target: target.Target{Writer: r, Reader: r}, Report: r.Report, Logger: slog.New(slog.DiscardHandler),
	})

	s.queryErr = nil
	s.cfg.Client.Barrier = func(context.Context, consumer.Config) error {
		r.barrier()
		return nil
	}
	r.generation = newGeneration(s, r.Record.Live, func() {})
	// Without partitions, a generation falls back to the barrier.
	s.cfg.Client.Ends = func(context.Context, consumer.Config) ([]rdkafka.PartitionOffsets, error) { return nil, nil }
	return r
}

func withFixture(t *testing.T, rows int, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, rows)) })
}

// run calls a task of the generation once, with the leader's response to a new report.
func (f *fixture) run(ctx context.Context, do step) error {
	answer, err := f.generation.store.leader.Poll(ctx)
	if err != nil {
		return err
	}
	return do(ctx, answer, answer.Record.Live)
}
