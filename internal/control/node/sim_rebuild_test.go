package node_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// simIndexer is a Sync of the table items, in the group indexer.
type simIndexer struct {
	mu     sync.Mutex
	stored map[int64]bool
}

func (x *simIndexer) count() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.stored)
}

func (x *simIndexer) handler() consumer.Handler {
	return consumer.Sync[int64, bool]{
		Table:     "public.items",
		KeepStale: true,
		Load: func(_ context.Context, ids []int64) (map[int64]bool, error) {
			rows := map[int64]bool{}
			for _, id := range ids {
				rows[id] = true
			}
			return rows, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int64, bool]) error {
			x.mu.Lock()
			defer x.mu.Unlock()
			for _, row := range found {
				x.stored[row.ID] = true
			}
			return nil
		},
		Delete: func(context.Context, []consumer.Ref[int64]) error { return nil },
	}
}

// runIndexer runs a consumer until stop is called.
func (s *simCluster) runIndexer(x *simIndexer) (stop func()) {
	s.kafka.mu.Lock()
	s.kafka.groups["indexer"] = true
	s.kafka.mu.Unlock()

	cfg := consumer.Config{Name: "indexer", Topics: []string{"items"}, Logger: slog.New(slog.DiscardHandler)}
	c, err := consumer.NewOn(cfg, simBroker{group: s.kafka.topics.Group(cfg.Name), alive: func() error { return nil }})
	if err != nil {
		s.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx, x.handler()) })
	return func() {
		cancel()
		running.Wait()
	}
}

// insertAndExpire adds rows to the table's one, and lets the retention delete all messages.
func (s *simCluster) insertAndExpire(rows int) {
	s.await(time.Minute, "the initial snapshot", healthy)
	s.insert(rows)
	s.awaitPublished(time.Minute)
	for _, p := range s.kafka.lag("indexer", "items") {
		s.kafka.topics.DeleteRecordsBefore("items", p.Partition, p.End)
	}
}

func (s *simCluster) rebuiltRows() (rows int) {
	for _, m := range s.kafka.Records() {
		if m.For == "indexer" && m.Op == kafkasync.Refreshed && m.Sweep == 0 {
			rows++
		}
	}
	return rows
}

func TestNewConsumer_GetsOldRowsWithoutCommand(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.insertAndExpire(49)
		x := &simIndexer{stored: map[int64]bool{}}
		defer s.runIndexer(x)()

		s.await(time.Minute, "all old rows in the new consumer", func(status api.Status) bool {
			if slices.ContainsFunc(status.ExpiredConsumers, func(c api.ExpiredConsumer) bool { return !c.Rebuilding }) {
				s.t.Errorf("got %+v, want no problem", status.ExpiredConsumers)
			}
			return x.count() == 50 && len(status.ExpiredConsumers) == 0
		})

		s.kill(s.status().Cluster.Leader)
		sleep(30 * time.Second)
		if got := s.rebuiltRows(); got != 50 {
			s.t.Errorf("got %d rows sent to the group, want one rebuild of 50", got)
		}
	})
}

func TestConsumer_IsRebuiltAfterItsUnreadMessagesAreDeleted(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		x := &simIndexer{stored: map[int64]bool{}}
		stop := s.runIndexer(x)
		sleep(20 * time.Second)
		stop()

		s.insertAndExpire(9)
		s.await(time.Minute, "a problem", func(status api.Status) bool { return !healthy(status) })

		defer s.runIndexer(x)()
		s.await(time.Minute, "all rows, and no report", func(status api.Status) bool {
			return x.count() == 10 && len(status.ExpiredConsumers) == 0
		})
	})
}

func TestForgetConsumer_CancelsItsRebuild(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.insertAndExpire(49)
		s.kafka.latency.Store(int64(5 * time.Second))
		defer s.runIndexer(&simIndexer{stored: map[int64]bool{}})()

		isRebuild := func(state string) func(api.Backfill) bool {
			return func(b api.Backfill) bool { return b.Why == api.WhyRebuild && b.For == "indexer" && b.State == state }
		}
		s.await(time.Minute, "a rebuild", func(status api.Status) bool { return slices.ContainsFunc(status.Backfills, isRebuild("running")) })

		if refusal := s.command("consumers/forget", api.ForgetConsumer{Group: "indexer"}); refusal != "" {
			s.t.Fatal(refusal)
		}
		sleep(30 * time.Second)

		status := s.status()
		if !slices.ContainsFunc(status.Backfills, isRebuild("canceled")) || len(status.ExpiredConsumers) > 0 {
			s.t.Errorf("got %+v and %+v, want the rebuild canceled, and no report", status.Backfills, status.ExpiredConsumers)
		}
	})
}
