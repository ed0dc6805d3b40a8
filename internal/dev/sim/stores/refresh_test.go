package stores

import (
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The simulated index never refreshes itself.
func TestStore_MakesEachChangeSearchable(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		sim.Sleep(20 * time.Second) // the first pass refreshes the index too

		for id := range int64(3) {
			s.DB.Commit(sim.Steps(sourcetest.Delete, id+1, id+1, ""))
			sim.Sleep(10 * time.Second)

			if got, want := s.Target.Visible(false), s.Documents(sim.AllItems); !maps.Equal(got, want) {
				t.Fatalf("got a search with %d documents, want %d", len(got), len(want))
			}
		}
	})
}
