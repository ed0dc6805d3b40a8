package reports

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

func TestStatus_KeepsDocumentCountDuringPause(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		sim.Sleep(10 * time.Second)
		s.MustCommand("stores/search/pause", api.PauseStore{})
		sim.Sleep(time.Minute)

		if got := s.Status().Stores[0]; got.PausedSince == nil || got.Documents != sim.StoreRows {
			t.Errorf("got %+v, want a paused store with %d documents", got, sim.StoreRows)
		}
	})
}

func TestStatus_CountsRestoredDocumentsWhenDamageEnds(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{Kind: sim.Cache, Keys: sim.NoBackgroundPasses, OneNode: true}, func(s *sim.StoreCluster) {
		sim.Sleep(time.Minute)
		all := s.Status().Stores[0].Documents

		s.DeleteDocuments(sim.FifthOfIDs("oldest", 0)...)
		s.AwaitStore(time.Minute, "damage", func(one api.Store) bool { return !one.DamagedAt.IsZero() })

		if got := s.AwaitStore(5*time.Minute, "the repair", func(one api.Store) bool { return one.Damage == nil }); got.Documents != all {
			t.Errorf("got %d documents after the repair, want %d", got.Documents, all)
		}
	})
}

func TestVerify_SaysThatItWaitsForTarget(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		s.Target.Down.Store(true)
		s.AwaitStoreError(time.Minute, sim.ErrTargetDown.Error())

		if got := s.Execute("a", "stores/search/verify", api.ManageStore{}).Text; !strings.Contains(got, "The store is waiting") {
			t.Errorf("got %q, want the wait mentioned", got)
		}
	})
}
