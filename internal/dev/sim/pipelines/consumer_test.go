package pipelines

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestExpiredOffsets_AreReportedUntilOperatorActs(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.Run(t, "", func(s *sim.Cluster) {
		check := func(err error) {
			if err != nil {
				s.T.Fatal(err)
			}
		}
		commit := func(name string) {
			_, err := s.Kafka.Reset(s.T.Context(), name, "items", consumer.Latest())
			check(err)
		}
		order := func(path string, command api.Command) {
			if refusal := s.Command(path, command); refusal != "" {
				s.T.Fatal(refusal)
			}
		}

		commit("indexer")
		commit("retired")
		sim.Sleep(30 * time.Second)

		// The leader that has seen the groups does not see them go.
		former := s.Status().Cluster.Leader
		s.Kill(former)
		check(s.Kafka.Delete(s.T.Context(), "indexer"))
		check(s.Kafka.Delete(s.T.Context(), "retired"))
		s.Await(time.Minute, "both groups reported", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 2
		})

		s.Revive(former)
		for _, id := range []string{"a", "b", "c"} {
			check(s.Stop(id))
		}
		commit("indexer")
		s.Start("a", "b", "c")
		s.AwaitCluster()

		order("consumers/forget", api.ForgetConsumer{Group: "retired"})
		s.Await(time.Minute, "only the group that has returned", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 1 && status.ExpiredConsumers[0].Returned && !sim.IsHealthy(status)
		})

		order("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items", For: "indexer"})
		s.Await(time.Minute, "that all is well", sim.IsHealthy)
	})
}

func TestDeletedMessages_AreReportedUntilRebuild(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.Run(t, "", func(s *sim.Cluster) {
		reset := func(to consumer.Start) {
			if _, err := s.Kafka.Reset(s.T.Context(), "indexer", "items", to); err != nil {
				s.T.Fatal(err)
			}
		}

		reset(consumer.Latest())
		s.Insert(10)
		sim.Sleep(30 * time.Second)

		for _, p := range s.Kafka.Lag("indexer", "items") {
			s.Kafka.Topics.DeleteRecordsBefore("items", p.Partition, p.End)
		}
		s.Await(time.Minute, "the loss", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 1 && status.ExpiredConsumers[0].Cause == api.MessagesDeleted &&
				!sim.IsHealthy(status)
		})

		reset(consumer.Earliest())
		refusal := s.Command("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items", For: "indexer"})
		if refusal != "" {
			s.T.Fatal(refusal)
		}
		s.Await(time.Minute, "no report", func(status api.Status) bool { return len(status.ExpiredConsumers) == 0 })
	})
}

func TestStore_ReindexesIfOffsetOfOnePartitionHasExpired(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		name := s.Kafka.GroupNames()[0]

		s.StopProcesses()
		s.Insert(10)
		sim.Sleep(time.Second)

		lags := s.Kafka.Lag(name, "items")
		s.Kafka.Topics.DeleteRecordsBefore("items", 1, lags[1].End)
		s.Kafka.Topics.Group(name).ExpireOffsets()
		s.Kafka.Topics.Group(name).SetCommitted(rdkafka.Position{Topic: "items", Offset: lags[0].Done})

		s.StartProcess(sim.AllItems)
		s.AwaitStore(2*time.Minute, "another fill", func(one api.Store) bool { return one.Generation != former })
		s.AwaitDocuments(time.Minute, sim.AllItems)
	})
}
