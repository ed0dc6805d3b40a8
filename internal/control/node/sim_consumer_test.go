package node_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestExpiredOffsets_AreReportedUntilOperatorActs(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulate(t, "", func(s *simCluster) {
		check := func(err error) {
			if err != nil {
				s.t.Fatal(err)
			}
		}
		commit := func(name string) {
			_, err := s.kafka.Reset(s.t.Context(), name, "items", consumer.Latest())
			check(err)
		}
		order := func(path string, command api.Command) {
			if refusal := s.command(path, command); refusal != "" {
				s.t.Fatal(refusal)
			}
		}

		commit("indexer")
		commit("retired")
		sleep(30 * time.Second)

		// The leader that has seen the groups does not see them go.
		former := s.status().Cluster.Leader
		s.kill(former)
		check(s.kafka.Delete(s.t.Context(), "indexer"))
		check(s.kafka.Delete(s.t.Context(), "retired"))
		s.await(time.Minute, "both groups reported", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 2
		})

		s.revive(former)
		for _, id := range []string{"a", "b", "c"} {
			check(s.stop(id))
		}
		commit("indexer")
		s.start("a", "b", "c")
		s.awaitCluster()

		order("consumers/forget", api.ForgetConsumer{Group: "retired"})
		s.await(time.Minute, "only the group that has returned", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 1 && status.ExpiredConsumers[0].Returned && !healthy(status)
		})

		order("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items", For: "indexer"})
		s.await(time.Minute, "that all is well", healthy)
	})
}

func TestDeletedMessages_AreReportedUntilRebuild(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulate(t, "", func(s *simCluster) {
		reset := func(to consumer.Start) {
			if _, err := s.kafka.Reset(s.t.Context(), "indexer", "items", to); err != nil {
				s.t.Fatal(err)
			}
		}

		reset(consumer.Latest())
		s.insert(10)
		sleep(30 * time.Second)

		for _, p := range s.kafka.lag("indexer", "items") {
			s.kafka.topics.DeleteRecordsBefore("items", p.Partition, p.End)
		}
		s.await(time.Minute, "the loss", func(status api.Status) bool {
			return len(status.ExpiredConsumers) == 1 && status.ExpiredConsumers[0].Cause == api.MessagesDeleted &&
				!healthy(status)
		})

		reset(consumer.Earliest())
		refusal := s.command("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items", For: "indexer"})
		if refusal != "" {
			s.t.Fatal(refusal)
		}
		s.await(time.Minute, "no report", func(status api.Status) bool { return len(status.ExpiredConsumers) == 0 })
	})
}

func TestStore_ReindexesIfOffsetOfOnePartitionHasExpired(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		name := s.kafka.groupNames()[0]

		s.stopProcesses()
		s.insert(10)
		sleep(time.Second)

		lags := s.kafka.lag(name, "items")
		s.kafka.topics.DeleteRecordsBefore("items", 1, lags[1].End)
		s.kafka.topics.Group(name).ExpireOffsets()
		s.kafka.topics.Group(name).SetCommitted(rdkafka.Position{Topic: "items", Offset: lags[0].Done})

		s.startProcess(allItems)
		s.awaitStore(2*time.Minute, "another fill", func(one api.Store) bool { return one.Generation != former })
		s.awaitDocuments(time.Minute, allItems)
	})
}
