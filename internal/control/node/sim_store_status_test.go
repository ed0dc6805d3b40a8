package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStoreStatus_UndeletableOldIndexIsOnlyWarningAndKeepsNoOther(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.target.snapshotting.Store(new(s.status().Stores[0].Generation))
		s.deploy(upperItems)
		s.awaitStore(2*time.Minute, "a warning, and no error", func(one api.Store) bool {
			return one.State != api.StoreWaiting && len(one.Warnings) == 1 &&
				strings.Contains(one.Warnings[0].What, "snapshotted")
		})

		second := s.status().Stores[0].Generation
		s.deploy(allItems)
		s.awaitStore(2*time.Minute, "the second index deleted, and a warning of the first", func(one api.Store) bool {
			return one.Generation != second && len(one.Warnings) == 1 && len(s.target.hidden()) == 1
		})

		s.target.snapshotting.Store(nil)
		s.awaitStore(time.Minute, "neither a warning nor an old index", func(one api.Store) bool {
			return len(one.Warnings) == 0 && len(s.target.hidden()) == 0
		})
	})
}

func TestStatus_LagIgnoresDatabaseClock(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, offset := range []time.Duration{-90 * time.Second, 90 * time.Second} {
		simulateStore(t, storeSetup{latency: 12 * time.Second}, func(s *simStoreCluster) {
			s.db.clockOffset.Store(int64(offset))
			sleep(time.Minute)

			s.kafka.latency.Store(int64(6 * time.Second))
			stamped := time.Now().Add(offset)
			s.insert(1)
			sleep(4 * time.Second)
			if got := s.status().Pipelines[0].LagSeconds; got < 2 || got > 5 {
				s.t.Errorf("offset %s: got a pipeline lag of %v s, want about 4", offset, got)
			}

			sleep(10 * time.Second)
			if got := s.status().Stores[0].LagSeconds; got < 11 || got > 15 {
				s.t.Errorf("offset %s: got a store lag of %v s, want about 14", offset, got)
			}
			if all := s.kafka.Records(); all[len(all)-1].Committed.Sub(stamped).Abs() > time.Second {
				s.t.Errorf("got the ts %s, want the database's time %s", all[len(all)-1].Committed, stamped)
			}
		})
	}
}

func TestStoreStatus_SaysWhetherABlockedStoreIsStillUpdated(t *testing.T) {
	waitsAnd := func(want record.Updates) func(api.Store) bool {
		return func(one api.Store) bool { return one.State == api.StoreWaiting && one.Updates == want }
	}

	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.deploy(fewTitles) // it names a column that does not exist
		s.awaitStore(time.Minute, "a waiting store that is still updated", waitsAnd(record.UpdatesAsBefore))
		s.changeRows(6)
		s.awaitDocuments(time.Minute, allItems)

		s.deploy(allItems)
		s.awaitFollowing(time.Minute, allItems)

		s.db.renameColumn()
		s.db.Commit(steps(sourcetest.Update, 1, 1, "teapot"))
		s.awaitStore(time.Minute, "a waiting store that is not updated", waitsAnd(record.UpdatesStopped))
	})
}
