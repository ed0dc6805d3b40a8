package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// countingIndex is a destination that keeps the version of each row, and counts its writes.
type countingIndex struct {
	mu       sync.Mutex
	versions map[int]int64
	writes   int
}

func (x *countingIndex) handler(exists func(id int) bool) consumer.Handler {
	locked := func(do func()) error {
		x.mu.Lock()
		defer x.mu.Unlock()
		do()
		return nil
	}

	return consumer.Sync[int, bool]{
		Table: "public.products",
		Load: func(_ context.Context, ids []int) (map[int]bool, error) {
			rows := map[int]bool{}
			for _, id := range ids {
				rows[id] = true
			}
			maps.DeleteFunc(rows, func(id int, _ bool) bool { return !exists(id) })
			return rows, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int, bool]) error {
			return locked(func() {
				x.writes += len(found)
				for _, row := range found {
					x.versions[row.ID] = max(x.versions[row.ID], row.Version)
				}
			})
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int]) error {
			return locked(func() {
				for _, row := range missing {
					delete(x.versions, row.ID)
				}
			})
		},
		Stale: func(_ context.Context, version int64) (ids []int, err error) {
			err = locked(func() {
				for id, stored := range x.versions {
					if stored < version {
						ids = append(ids, id)
					}
				}
			})
			return ids, err
		},
	}
}

// runUntilStopped returns the function that stops the consumer, and waits for it.
func runUntilStopped(t *testing.T, cfg consumer.Config, h consumer.Handler) (stop func()) {
	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := consumer.New(cfg)
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := c.Run(ctx, h); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v from the consumer, want it to run", err)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

func TestLongBacklog_IsExchangedForRebuildWithoutLoss(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	brokers := devtest.Kafka(t).Brokers()
	topic := devtest.Topic(t)
	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY, n int)", "INSERT INTO products SELECT generate_series(1, 1000), 0")

	s := newSandbox(t, plainBuild, kafkaSection(brokers, 3), defaultProductsPipeline("backlog", url, topic, ", delay: 0"))
	n := s.start(t)
	awaitStatus := func(parts ...string) (out string) {
		t.Helper()
		eventually(t, 2*time.Minute, func() string {
			out, _, _ = s.command(t, "status")
			return missingText("the status", out, parts...)
		})
		return out
	}
	awaitStatus("All is well")

	index := &countingIndex{versions: map[int]int64{}}
	indexer := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic + "-indexer"}
	notifier := indexer
	notifier.Name = topic + "-notifier"

	stopIndexer := runUntilStopped(t, indexer, index.handler(func(int) bool { return true }))
	stopNotifier := runUntilStopped(t, notifier, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil }))
	must(t, errors.Join(consumer.Barrier(t.Context(), indexer), consumer.Barrier(t.Context(), notifier)))
	stopIndexer()
	stopNotifier()

	for range 110 {
		execute(t, url, "UPDATE products SET n = n + 1")
	}
	execute(t, url, "DELETE FROM products WHERE id > 990")

	printed := printedLines(awaitStatus("has 110,010 messages to read for about"), "kafkasync consumer reset")
	if len(printed) != 1 || !strings.Contains(printed[0], indexer.Name) {
		t.Fatalf("got the commands %q, want one for the Sync alone", printed)
	}
	command := strings.Fields(printed[0])[1:]

	refused := strings.Fields(strings.Replace(printed[0], indexer.Name, notifier.Name, 1))[1:]
	if _, errs, code := s.command(t, refused...); code != 1 || !strings.Contains(errs, "nothing was changed") {
		t.Errorf("got exit status %d and %q, want the other handler refused", code, errs)
	}

	// The consumer commits again before any leader has seen the skip.
	s.mustRun(t, command...)
	n.kill(t)
	index.writes = 0
	stopIndexer = runUntilStopped(t, indexer, index.handler(func(id int) bool { return id <= 990 }))
	s.start(t)

	eventually(t, 2*time.Minute, func() string {
		index.mu.Lock()
		defer index.mu.Unlock()
		if len(index.versions) != 990 {
			return fmt.Sprintf("got %d rows, want the skipped deletes made up for", len(index.versions))
		}
		return ""
	})
	must(t, consumer.Barrier(t.Context(), indexer))
	stopIndexer()

	// The sweep may overtake the rows of other partitions, which are then written twice.
	if index.writes < 990 || index.writes > 3000 {
		t.Errorf("got %d writes, want about one for each row", index.writes)
	}
}
