package reports

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStoreStatus_UndeletableOldIndexIsOnlyWarningAndKeepsNoOther(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		s.Target.Snapshotting.Store(new(s.Status().Stores[0].Generation))
		s.Deploy(sim.UpperItems)
		s.AwaitStore(2*time.Minute, "a warning, and no error", func(one api.Store) bool {
			return one.State != api.StoreWaiting && len(one.Warnings) == 1 &&
				strings.Contains(one.Warnings[0].What, "snapshotted")
		})

		second := s.Status().Stores[0].Generation
		s.Deploy(sim.AllItems)
		s.AwaitStore(2*time.Minute, "the second index deleted, and a warning of the first", func(one api.Store) bool {
			return one.Generation != second && len(one.Warnings) == 1 && len(s.Target.Hidden()) == 1
		})

		s.Target.Snapshotting.Store(nil)
		s.AwaitStore(time.Minute, "neither a warning nor an old index", func(one api.Store) bool {
			return len(one.Warnings) == 0 && len(s.Target.Hidden()) == 0
		})
	})
}

func TestStatus_LagIgnoresDatabaseClock(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, offset := range []time.Duration{-90 * time.Second, 90 * time.Second} {
		sim.RunStore(t, sim.StoreSetup{Latency: 12 * time.Second}, func(s *sim.StoreCluster) {
			s.DB.ClockOffset.Store(int64(offset))
			sim.Sleep(time.Minute)

			s.Kafka.Latency.Store(int64(6 * time.Second))
			stamped := time.Now().Add(offset)
			s.Insert(1)
			sim.Sleep(4 * time.Second)
			if got := s.Status().Pipelines[0].LagSeconds; got < 2 || got > 5 {
				s.T.Errorf("offset %s: got a pipeline lag of %v s, want about 4", offset, got)
			}

			sim.Sleep(10 * time.Second)
			if got := s.Status().Stores[0].LagSeconds; got < 11 || got > 15 {
				s.T.Errorf("offset %s: got a store lag of %v s, want about 14", offset, got)
			}
			if all := s.Kafka.Records(); all[len(all)-1].Committed.Sub(stamped).Abs() > time.Second {
				s.T.Errorf("got the ts %s, want the database's time %s", all[len(all)-1].Committed, stamped)
			}
		})
	}
}

func TestStoreStatus_SaysWhetherABlockedStoreIsStillUpdated(t *testing.T) {
	waitsAnd := func(want record.Updates) func(api.Store) bool {
		return func(one api.Store) bool { return one.State == api.StoreWaiting && one.Updates == want }
	}

	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		s.Deploy(sim.FewTitles) // it names a column that does not exist
		s.AwaitStore(time.Minute, "a waiting store that is still updated", waitsAnd(record.UpdatesAsBefore))
		s.ChangeRows(6)
		s.AwaitDocuments(time.Minute, sim.AllItems)

		s.Deploy(sim.AllItems)
		s.AwaitFollowing(time.Minute, sim.AllItems)

		s.DB.RenameColumn()
		s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, "teapot"))
		s.AwaitStore(time.Minute, "a waiting store that is not updated", waitsAnd(record.UpdatesStopped))
	})
}
