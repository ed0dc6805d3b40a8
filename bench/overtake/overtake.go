// Package overtake measures edits behind a backlog in the Go library, with and without
// consumer.Config.Overtake.
package overtake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// rowTime is what the handler takes for a row: 2,000 rows a second on all partitions.
	rowTime = rig.Partitions * time.Second / 2000
	// editEvery is the interval between the edits, which change rows outside the backlog.
	editEvery = 100 * time.Millisecond
)

// Edits is the benchmark.
type Edits struct{}

// Measure runs a consumer without Overtake, and then one with it.
func (Edits) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	var text strings.Builder
	title := fmt.Sprintf("edits behind %d rows in the Go library", r.Products)
	text.WriteString("\n" + report.Header(title, "p50 ms", "p99 ms", "the backlog, s", "ratio"))

	var base float64
	for _, overtake := range []bool{false, true} {
		a := &application{Rig: r, topic: fmt.Sprint("overtake-", overtake), edits: map[int64]time.Duration{}}
		took, err := a.measureBacklog(ctx, overtake)
		if err != nil {
			return "", fmt.Errorf("measuring a backlog with Overtake %t: %w", overtake, err)
		}

		base = cmp.Or(base, took.Seconds())
		edits := a.latencies()
		fmt.Fprintf(&text, "| `Overtake: %t` | %.0f | %.0f | %.1f | %.2f |\n", overtake,
			report.PercentileMillis(edits, 50), report.PercentileMillis(edits, 99), took.Seconds(), took.Seconds()/base)
	}
	return text.String(), nil
}

// application consumes a topic through the library. It notes when it first sees each edit.
type application struct {
	*rig.Rig

	topic string
	bulk  atomic.Int64 // rows of the bulk change that are done

	mu    sync.Mutex
	edits map[int64]time.Duration // by seq
}

func (a *application) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if err := wait.Sleep(ctx, time.Duration(len(batch))*rowTime); err != nil {
		return err
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	for i := range batch {
		if m := &batch[i]; m.Op == kafkasync.Created {
			a.bulk.Add(1)
		} else if a.edits[m.Seq] == 0 {
			a.edits[m.Seq] = time.Since(m.Committed)
		}
	}
	return nil
}

func (a *application) latencies() []time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.edits))
}

// measureBacklog publishes a bulk change, and then edits until the bulk change is handled. It
// returns how long that took.
func (a *application) measureBacklog(ctx context.Context, overtake bool) (time.Duration, error) {
	if err := a.Admin.CreateTopics(ctx, a.topic); err != nil {
		return 0, err
	}

	cfg := consumer.Config{
		Brokers:  []string{a.Kafka.Brokers()},
		Topics:   []string{a.topic},
		Name:     a.topic,
		Overtake: overtake,
		Logger:   slog.New(slog.DiscardHandler),
	}
	ctx, stop, err := rig.Consume(ctx, cfg, a)
	if err != nil {
		return 0, err
	}
	defer stop()

	began := time.Now()
	if err := a.publish(ctx, kafkasync.Created, 1, a.Products); err != nil {
		return 0, err
	}

	sent := 0
	for ; sent == 0 || a.bulk.Load() < int64(a.Products); sent++ {
		if err := a.publish(ctx, kafkasync.Updated, a.Products+1+sent, 1); err != nil {
			return 0, err
		}
		if err := wait.Sleep(ctx, editEvery); err != nil {
			return 0, err
		}
	}
	took := time.Since(began)

	err = consumer.Barrier(ctx, cfg)
	if err == nil && len(a.latencies()) != sent {
		err = errors.New("the handler has not received every edit")
	}
	return took, err
}

// publish writes the messages of a transaction that changed n rows from the id first on.
func (a *application) publish(ctx context.Context, op kafkasync.Op, first, n int) error {
	m := kafkasync.Message{
		Op:        op,
		Pipeline:  database.Name,
		Table:     "public.products",
		Pos:       fmt.Sprintf("0/%X", first),
		Committed: time.Now(),
	}

	records := make([]*kgo.Record, n)
	for i := range records {
		m.Seq = int64(first + i)
		records[i] = &kgo.Record{Topic: a.topic, Key: fmt.Append(nil, m.Seq), Value: fmt.Appendf(nil, `{"id":%d}`, m.Seq)}

		headers, _ := m.AppendHeaders(nil, nil)
		for _, h := range headers {
			records[i].Headers = append(records[i].Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
		}
	}
	return a.Admin.ProduceSync(ctx, records...).FirstErr()
}
