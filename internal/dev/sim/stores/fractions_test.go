package stores

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStore_ReindexesOnceForCutFraction(t *testing.T) {
	guesser := &sim.TypeGuesser{}
	setup := sim.StoreSetup{Prepare: func(s *sim.StoreCluster) { s.Target.Guesser = guesser }}

	sim.RunStore(t, setup, func(s *sim.StoreCluster) {
		requireDoubleAfter := func(cause func()) {
			former := s.LiveGeneration()
			cause()
			s.AwaitSwitchFrom(former)

			repaired := s.LiveGeneration()
			sim.Sleep(20 * time.Second)
			if field, _ := guesser.Doubles.Load(repaired); field != "name" || s.LiveGeneration() != repaired {
				t.Fatalf("got the double %v in %s, and then %s, want name, and no further reindex", field, repaired, s.LiveGeneration())
			}
		}

		requireDoubleAfter(func() { s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, "2.5")) })
		requireDoubleAfter(func() { s.MustCommand("stores/search/rebuild", api.ManageStore{}) })
	})
}
