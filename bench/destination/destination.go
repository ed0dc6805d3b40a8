// Package destination compares the Go library's destination for OpenSearch with a plain script, and
// consumer.Verify with that load.
package destination

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
)

const (
	table    = "public.products"
	settings = `{"settings": {"number_of_replicas": 0}}`
	workers  = 4 // of the script and the consumer
)

// The rows of the report.
const (
	scriptTime   = "a plain script, s"
	backfillTime = "a backfill and the consumer together, s"
	consumerTime = "the consumer, once Kafka has the ids, s"
	verifyTime   = "`Verify`, s"
	earlyHeap    = "`Verify`'s highest live heap in the first tenth of the rows, MB"
	lateHeap     = "the same in the other rows, MB"
)

// Load is the benchmark.
type Load struct{}

// Measure runs the rounds. Round 0 only warms up the JVMs, on fewer rows.
func (Load) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	all := map[string][]float64{}
	for round := range r.Rounds + 1 {
		t := &trial{Shop: shop.New(r, fmt.Sprint("destination", round)), got: map[string]float64{}}
		if round == 0 {
			t.Products = max(t.Products/10, rig.MinProducts)
		}
		if err := t.WithProducts(ctx, func() error { return t.run(ctx) }); err != nil {
			return "", fmt.Errorf("round %d: %w", round, err)
		}

		r.Progressf("round %d: destination: %v", round, t.got)
		if round == 0 {
			continue
		}
		for name, value := range t.got {
			all[name] = append(all[name], value)
		}
	}

	var text strings.Builder
	text.WriteString("\n" + report.Header(fmt.Sprintf("%d products into OpenSearch", r.Products), "median", "divided by the script's"))
	for _, name := range []string{scriptTime, backfillTime, consumerTime, verifyTime} {
		fmt.Fprintf(&text, "| %s | %.1f | %.2f |\n", name, report.Median(all[name]), report.Median(report.Ratios(all[name], all[scriptTime])))
	}
	for _, name := range []string{earlyHeap, lateHeap} {
		fmt.Fprintf(&text, "| %s | %.1f | |\n", name, report.Median(all[name]))
	}
	return text.String(), nil
}

// trial is one round, on a new shop.
type trial struct {
	*shop.Shop

	pool chan *pgx.Conn // one for each worker, beside the shop's own
	got  map[string]float64
}

func (t *trial) run(ctx context.Context) (err error) {
	t.pool = make(chan *pgx.Conn, workers)
	for range workers {
		conn, err := pgx.Connect(ctx, t.DatabaseURL())
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }() // it has only read
		t.pool <- conn
	}

	if err := t.timeLoad(ctx, scriptTime, "script", t.runScript); err != nil {
		return err
	}

	if err := t.startNode(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Node.Stop()) }()

	backfill := func(ctx context.Context) error { return t.Node.Run(ctx, "backfill", "start", t.Name, "--table", table) }
	withBackfill := func(ctx context.Context, index string) error { return t.consume(ctx, index, backfill) }
	if err := t.timeLoad(ctx, backfillTime, "backfill", withBackfill); err != nil {
		return err
	}

	alone := func(ctx context.Context, index string) error {
		return t.consume(ctx, index, func(context.Context) error { return nil })
	}
	if err := t.timeLoad(ctx, consumerTime, "consumer", alone); err != nil {
		return err
	}
	return t.timeVerify(ctx, t.Name+"-consumer")
}

func (t *trial) startNode(ctx context.Context) error {
	if err := t.Admin.CreateTopics(ctx, t.Name); err != nil {
		return err
	}

	rule := program.Keys{"match": table, "topic": t.Name, "delay": program.LongDelay.String()}
	pipeline := program.Keys{"tables": []program.Keys{rule}, "backfill": "gaps", "backfill_rate": "max"}
	if err := t.Configure(ctx, program.Config{Pipeline: pipeline}); err != nil {
		return err
	}
	if err := t.Node.Start(ctx, "run"); err != nil {
		return err
	}

	return t.Node.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		status, err := t.Node.Status(ctx)
		return err == nil && len(status.Pipelines) == 1 && status.Pipelines[0].State == "streaming", nil
	})
}

// timeLoad times the filling of a new index, until all products are searchable.
func (t *trial) timeLoad(ctx context.Context, row, suffix string, fill func(ctx context.Context, index string) error) error {
	if err := t.AwaitIdle(ctx); err != nil {
		return err
	}

	index := t.Named(t.Name + "-" + suffix)
	began := time.Now()
	if err := fill(ctx, index.Name); err != nil {
		return fmt.Errorf("filling %s: %w", index.Name, err)
	}

	err := index.CheckCount(ctx, "*", t.Products)
	t.got[row] = time.Since(began).Seconds()
	return err
}

// consumerConfig names the consumer after its index.
func (t *trial) consumerConfig(index string) consumer.Config {
	return consumer.Config{
		Brokers:     []string{t.Kafka.Brokers()},
		Topics:      []string{t.Name},
		Name:        index,
		Concurrency: workers,
		Logger:      slog.New(slog.DiscardHandler),
	}
}

// consume runs a new consumer until it has handled a message for each product.
func (t *trial) consume(ctx context.Context, name string, publish func(context.Context) error) error {
	index, err := opensearch.New[int64, product](opensearch.Config{URL: t.URL, Index: name, Settings: settings})
	if err != nil {
		return err
	}

	cfg := t.consumerConfig(name)
	ctx, stop, err := rig.Consume(ctx, cfg, index.Sync(table, t.load))
	if err != nil {
		return err
	}
	defer stop()

	if err := publish(ctx); err != nil {
		return err
	}
	err = t.Node.Await(ctx, 200*time.Millisecond, func() (bool, error) {
		published, err := t.Admin.Count(ctx, t.Name)
		return published > t.Products, err // the sweep is one more
	})
	if err != nil {
		return err
	}
	return consumer.Barrier(ctx, cfg)
}

func (t *trial) timeVerify(ctx context.Context, name string) error {
	index, err := opensearch.New[int64, product](opensearch.Config{URL: t.URL, Index: name})
	if err != nil {
		return err
	}
	if err := t.AwaitIdle(ctx); err != nil {
		return err
	}

	loaded := 0
	load := func(ctx context.Context, ids []int64) (map[int64]product, error) {
		row := earlyHeap
		if loaded > t.Products/10 {
			row = lateHeap
		}
		t.got[row] = max(t.got[row], liveHeapMB())

		loaded += len(ids)
		return t.load(ctx, ids)
	}
	t.got[lateHeap] = 0 // if there is only one page

	runtime.GC()
	began := time.Now()
	result, err := consumer.Verify(ctx, index.Sync(table, load), index, consumer.Verification[int64]{
		IDs:       t.listIDs,
		Consumer:  t.consumerConfig(name),
		Publisher: consumer.Publisher{Nodes: []string{t.Node.Address()}, Pipeline: t.Name},
		Position: func(ctx context.Context) (pos string, err error) {
			err = t.Conn.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - 1)::text").Scan(&pos)
			return pos, err
		},
	})
	t.got[verifyTime] = time.Since(began).Seconds()

	if err == nil && (result.Wrong() > 0 || result.Stored != int64(t.Products)) {
		err = fmt.Errorf("got %s, want %d equal documents", result, t.Products)
	}
	return err
}

func liveHeapMB() float64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return report.Megabytes(int64(sample[0].Value.Uint64()))
}
