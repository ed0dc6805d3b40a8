package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	partOvertake = "overtake"
	// overtakeRowTime is what the handler takes for a row: 2,000 rows a second on all partitions.
	overtakeRowTime = partitions * time.Second / 2000
	// overtakeEditEvery is the interval between the edits, which change rows outside the backlog.
	overtakeEditEvery = 100 * time.Millisecond
)

// backlogHandler is an application of the library. It notes when it first sees each edit.
type backlogHandler struct {
	bulk atomic.Int64 // rows of the bulk change that are done

	mu    sync.Mutex
	edits map[int64]time.Duration // by seq
}

func (h *backlogHandler) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if !wait.For(ctx, time.Duration(len(batch))*overtakeRowTime) {
		return context.Cause(ctx)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range batch {
		if m := &batch[i]; m.Op == kafkasync.Created {
			h.bulk.Add(1)
		} else if h.edits[m.Seq] == 0 {
			h.edits[m.Seq] = time.Since(m.Committed)
		}
	}
	return nil
}

// measureOvertaking compares a consumer with and without Config.Overtake.
func (b *bench) measureOvertaking(ctx context.Context, brokers string) (string, error) {
	var text strings.Builder
	fmt.Fprintf(&text, "\n| edits behind %d rows in the Go library | p50 ms | p99 ms | the backlog, s | ratio |\n|---|---|---|---|---|\n", b.o.products)
	var base time.Duration
	for _, overtake := range []bool{false, true} {
		edits, took, err := b.measureBacklog(ctx, brokers, overtake)
		if err != nil {
			return "", fmt.Errorf("measuring a backlog with Overtake %t: %w", overtake, err)
		}
		if !overtake {
			base = took
		}
		fmt.Fprintf(&text, "| `Overtake: %t` | %.0f | %.0f | %.1f | %.2f |\n", overtake,
			milliseconds(percentile(edits, 50)), milliseconds(percentile(edits, 99)), took.Seconds(), took.Seconds()/base.Seconds())
	}
	return text.String(), nil
}

// measureBacklog returns the sorted latencies of the edits, and how long the backlog took.
func (b *bench) measureBacklog(ctx context.Context, brokers string, overtake bool) (edits []time.Duration, took time.Duration, err error) {
	name := fmt.Sprint("overtake-", overtake)
	if err := createTopic(ctx, b.admin, name); err != nil {
		return nil, 0, err
	}
	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{name}, Name: name, Overtake: overtake, Logger: slog.New(slog.DiscardHandler)}
	c, err := consumer.New(cfg)
	if err != nil {
		return nil, 0, err
	}
	h := &backlogHandler{edits: map[int64]time.Duration{}}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	running.Go(func() { stop(c.Run(ctx, h)) })
	if !wait.Poll(ctx, 50*time.Millisecond, func() bool { return len(c.Status().Partitions) == partitions }) {
		return nil, 0, context.Cause(ctx)
	}
	began, rows, sent := time.Now(), b.o.products, 0
	err = b.publishTransaction(ctx, name, kafkasync.Created, 1, rows)
	for ; err == nil && (sent == 0 || h.bulk.Load() < int64(rows)); sent++ {
		if err = b.publishTransaction(ctx, name, kafkasync.Updated, rows+1+sent, 1); !wait.For(ctx, overtakeEditEvery) {
			err = context.Cause(ctx)
		}
	}
	if took = time.Since(began); err == nil {
		err = consumer.Barrier(ctx, cfg)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.edits {
		edits = append(edits, d)
	}
	if slices.Sort(edits); err == nil && len(edits) != sent {
		err = errors.New("the handler has not received every edit")
	}
	return edits, took, err
}

// publishTransaction writes the messages of a transaction that changed n rows from the id first on.
func (b *bench) publishTransaction(ctx context.Context, topic string, op kafkasync.Op, first, n int) error {
	m := kafkasync.Message{Op: op, Pipeline: databaseName, Table: "public.products", Pos: fmt.Sprintf("0/%X", first), Committed: time.Now()}
	records := make([]*kgo.Record, n)
	for i := range records {
		m.Seq = int64(first + i)
		records[i] = &kgo.Record{Topic: topic, Key: fmt.Append(nil, m.Seq), Value: fmt.Appendf(nil, `{"id":%d}`, m.Seq)}
		headers, _ := m.AppendHeaders(nil, nil)
		for _, h := range headers {
			records[i].Headers = append(records[i].Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
		}
	}
	return b.admin.ProduceSync(ctx, records...).FirstErr()
}
