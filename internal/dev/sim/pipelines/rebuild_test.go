package pipelines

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
	"github.com/kafkasync/kafkasync/internal/dev/sim"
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
func runIndexer(s *sim.Cluster, x *simIndexer) (stop func()) {
	s.Kafka.Mu.Lock()
	s.Kafka.Groups["indexer"] = true
	s.Kafka.Mu.Unlock()

	cfg := consumer.Config{Name: "indexer", Topics: []string{"items"}, Logger: slog.New(slog.DiscardHandler)}
	c, err := consumer.NewOn(cfg, sim.Broker{Kafka: s.Kafka, Group: s.Kafka.Topics.Group(cfg.Name), Alive: func() error { return nil }})
	if err != nil {
		s.T.Fatal(err)
	}

	ctx, cancel := context.WithCancel(s.T.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx, x.handler()) })
	return func() {
		cancel()
		running.Wait()
	}
}

// insertAndExpire adds rows to the table's one, and lets the retention delete all messages.
func insertAndExpire(s *sim.Cluster, rows int) {
	s.Await(time.Minute, "the initial snapshot", sim.IsHealthy)
	s.Insert(rows)
	s.AwaitPublished(time.Minute)
	for _, p := range s.Kafka.Lag("indexer", "items") {
		s.Kafka.Topics.DeleteRecordsBefore("items", p.Partition, p.End)
	}
}

func rebuiltRows(s *sim.Cluster) (rows int) {
	for _, m := range s.Kafka.Records() {
		if m.For == "indexer" && m.Op == kafkasync.Refreshed && m.Sweep == 0 {
			rows++
		}
	}
	return rows
}

func TestNewConsumer_GetsOldRowsWithoutCommand(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		insertAndExpire(s, 49)
		x := &simIndexer{stored: map[int64]bool{}}
		defer runIndexer(s, x)()

		s.Await(time.Minute, "all old rows in the new consumer", func(status api.Status) bool {
			if slices.ContainsFunc(status.ExpiredConsumers, func(c api.ExpiredConsumer) bool { return !c.Rebuilding }) {
				s.T.Errorf("got %+v, want no problem", status.ExpiredConsumers)
			}
			return x.count() == 50 && len(status.ExpiredConsumers) == 0
		})

		s.Kill(s.Status().Cluster.Leader)
		sim.Sleep(30 * time.Second)
		if got := rebuiltRows(s); got != 50 {
			s.T.Errorf("got %d rows sent to the group, want one rebuild of 50", got)
		}
	})
}

func TestConsumer_IsRebuiltAfterItsUnreadMessagesAreDeleted(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		x := &simIndexer{stored: map[int64]bool{}}
		stop := runIndexer(s, x)
		sim.Sleep(20 * time.Second)
		stop()

		insertAndExpire(s, 9)
		s.Await(time.Minute, "a problem", func(status api.Status) bool { return !sim.IsHealthy(status) })

		defer runIndexer(s, x)()
		s.Await(time.Minute, "all rows, and no report", func(status api.Status) bool {
			return x.count() == 10 && len(status.ExpiredConsumers) == 0
		})
	})
}

func TestForgetConsumer_CancelsItsRebuild(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		insertAndExpire(s, 49)
		s.Kafka.Latency.Store(int64(5 * time.Second))
		defer runIndexer(s, &simIndexer{stored: map[int64]bool{}})()

		isRebuild := func(state string) func(api.Backfill) bool {
			return func(b api.Backfill) bool { return b.Why == api.WhyRebuild && b.For == "indexer" && b.State == state }
		}
		s.Await(time.Minute, "a rebuild", func(status api.Status) bool { return slices.ContainsFunc(status.Backfills, isRebuild("running")) })

		if refusal := s.Command("consumers/forget", api.ForgetConsumer{Group: "indexer"}); refusal != "" {
			s.T.Fatal(refusal)
		}
		sim.Sleep(30 * time.Second)

		status := s.Status()
		if !slices.ContainsFunc(status.Backfills, isRebuild("canceled")) || len(status.ExpiredConsumers) > 0 {
			s.T.Errorf("got %+v and %+v, want the rebuild canceled, and no report", status.Backfills, status.ExpiredConsumers)
		}
	})
}
