package pipeline_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

const benchBatch = 8192

// endlessSource is a source that has b.N rows waiting.
type endlessSource struct {
	table *source.Table
	left  int
}

func (e *endlessSource) PrepareFirstStart(context.Context, source.PipelineState) (source.Position, error) {
	return "0", nil
}

func (e *endlessSource) Open(context.Context, source.Position, source.PipelineState) (source.Stream, error) {
	return e, nil
}
func (e *endlessSource) Confirm(context.Context, source.Position) error { return nil }
func (e *endlessSource) Close() error                                   { return nil }

// Behind leaves the lag to Batch.Behind.
func (*endlessSource) Behind() (bytes int64, since time.Time) { return -1, time.Time{} }

func (*endlessSource) ClockOffset() time.Duration { return 0 }
func (*endlessSource) Silence() time.Duration     { return 0 }

func (e *endlessSource) Next(ctx context.Context, b *source.Batch) error {
	b.Reset()
	if e.left == 0 {
		<-ctx.Done()
		return context.Cause(ctx)
	}

	id := []byte("123456789")
	now := time.Now()
	for range min(benchBatch, e.left) {
		row := b.AllocRow(1)
		row[0] = source.Value{Kind: source.BigInt, Bytes: b.CopyToArena(id)}
		b.Changes = append(b.Changes, source.Change{
			Table: e.table, Op: kafkasync.Updated, New: row, Committed: now, Place: "0/1",
		})
	}

	e.left -= len(b.Changes)
	b.Pos = "1"
	return nil
}

// minimalRouter is the cheapest possible router.
type minimalRouter struct{ router }

func (minimalRouter) Append(dst []kafkasync.Message, _ *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	return append(dst, kafkasync.Message{
		Topic: "items", Key: c.New[0].Bytes, Value: c.New[0].Bytes, Op: c.Op, Table: c.Table.Name,
		Committed: c.Committed, Pos: c.Place,
	}), nil
}

// BenchmarkRun measures the cost of the loop for each row: by itself, and with real rules.
func BenchmarkRun(b *testing.B) {
	rules, err := route.New("bench", []route.Rule{{Match: "public.items", Delay: 5 * time.Minute}}, route.Encoding{})
	if err != nil {
		b.Fatal(err)
	}
	b.Run("plain", func(b *testing.B) { benchmarkRun(b, minimalRouter{}) })
	b.Run("rules", func(b *testing.B) { benchmarkRun(b, rules) })
}

func benchmarkRun(b *testing.B, router pipeline.Router) {
	table := &source.Table{Name: "public.items", Columns: []string{"id"}, PrimaryKey: []string{"id"}}
	ctx, end := context.WithCancelCause(b.Context())
	published := 0
	out := sinkFunc(func(_ context.Context, msgs []kafkasync.Message) error {
		published += len(msgs)
		if published == b.N {
			end(errDone)
		}
		return nil
	})

	p, err := pipeline.New(pipeline.Config{
		Name: "bench", Source: &endlessSource{table: table, left: b.N}, OpenSink: out.open, Router: router,
		Logger: discardLogger(),
	})
	if err != nil {
		b.Fatal(err)
	}

	b.ReportAllocs()
	if err := p.Run(ctx, newFakeCluster(noCrash).grant()); !errors.Is(err, errDone) {
		b.Fatal(err)
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "rows/s")
}
