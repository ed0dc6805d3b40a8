package stores

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The seeds 298616096 and 78245487 of the fault loop left a corrected row listed for ten minutes.
func TestRejection_IsRetriedOnceSoonAfterItIsListed(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		var isFixed atomic.Bool
		var refusals atomic.Int64 // of the row that is never accepted
		s.Target.Rejects.Store(new(func(d target.Document) bool {
			if bytes.Contains(d.Body, []byte("never")) {
				refusals.Add(1)
				return true
			}
			return bytes.Contains(d.Body, []byte("odd")) && !isFixed.Load()
		}))

		s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, "odd"))
		s.DB.Commit(sim.Steps(sourcetest.Update, 2, 2, "never"))
		s.AwaitStore(time.Minute, "two rejections", func(one api.Store) bool { return len(one.Rejected) == 2 })

		sim.Sleep(10 * time.Second)
		isFixed.Store(true)
		s.AwaitStore(90*time.Second, "one rejection", func(one api.Store) bool { return len(one.Rejected) == 1 })

		before := refusals.Load()
		sim.Sleep(3 * time.Minute)
		if more := refusals.Load() - before; more > 0 {
			t.Errorf("got %d more writes of the rejected document, want none until the regular retry", more)
		}
	})
}
