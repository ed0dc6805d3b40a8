package stores

import (
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func runWithGuesser(t *testing.T, scenario func(*sim.StoreCluster, *sim.TypeGuesser)) {
	t.Helper()
	guesser := &sim.TypeGuesser{}
	setup := sim.StoreSetup{Prepare: func(s *sim.StoreCluster) { s.Target.Guesser = guesser }}
	sim.RunStore(t, setup, func(s *sim.StoreCluster) { scenario(s, guesser) })
}

func TestStore_ReindexesOnceForNarrowFields(t *testing.T) {
	runWithGuesser(t, func(s *sim.StoreCluster, guesser *sim.TypeGuesser) {
		requireWideAfter := func(cause func()) {
			former := s.LiveGeneration()
			cause()
			s.AwaitSwitchFrom(former)

			repaired := s.LiveGeneration()
			sim.Sleep(30 * time.Second)
			if !guesser.IsWidened(repaired, "kg") || !guesser.IsWidened(repaired, "due") || s.LiveGeneration() != repaired {
				t.Fatalf("got %s, and then %s, want both fields widened, and no further reindex", repaired, s.LiveGeneration())
			}
			s.AwaitDocuments(time.Second, sim.AllItems)
		}

		const added = sim.StoreRows + 1
		requireWideAfter(func() {
			s.DB.Commit(sim.Steps(sourcetest.Insert, added, added, "kg"+sim.CutValue+" due"+sim.RejectedValue))
		})
		requireWideAfter(func() { s.MustCommand("stores/search/rebuild", api.ManageStore{}) })
	})
}

func TestStore_SpacesOutReindexesForEverNewFields(t *testing.T) {
	runWithGuesser(t, func(s *sim.StoreCluster, guesser *sim.TypeGuesser) {
		const fields = 10
		generations := map[string]bool{}
		for i := range int64(fields) {
			s.DB.Commit(sim.Steps(sourcetest.Update, i+1, i+1, fmt.Sprint("key", i, sim.CutValue)))
			sim.Sleep(10 * time.Second)
			generations[s.LiveGeneration()] = true
		}

		if status := s.Status(); len(generations) > 4 || sim.IsHealthy(status) {
			t.Fatalf("got %d reindexes and %+v, want at most 4, and a warning while the next waits", len(generations), status)
		}

		s.WaitUntil(5*time.Minute, "the last field widened", func() bool {
			sim.Sleep(5 * time.Second)
			return guesser.IsWidened(s.LiveGeneration(), fmt.Sprint("key", fields-1))
		})
	})
}

func TestStore_WidensFieldThatKeepsReindexFromGoingLive(t *testing.T) {
	runWithGuesser(t, func(s *sim.StoreCluster, guesser *sim.TypeGuesser) {
		former := s.LiveGeneration()
		_ = guesser.Widen(t.Context(), former, []string{"due"}) // a lucky guess

		s.DB.Commit(sim.Steps(sourcetest.Update, 1, sim.StoreRows, "due"+sim.RejectedValue))
		s.AwaitDocuments(time.Minute, sim.AllItems)

		s.MustCommand("stores/search/rebuild", api.ManageStore{})
		s.AwaitSwitchFrom(former)
		s.AwaitDocuments(time.Second, sim.AllItems)
	})
}
