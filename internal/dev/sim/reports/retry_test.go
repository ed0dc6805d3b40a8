package reports

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestRetry_KeepsProblemUntilDocumentsAreWritten(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Cache, sim.Receiver} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, OneNode: true, Rate: 100}, func(s *sim.StoreCluster) {
				s.DB.RowFault.Store(new(sim.RowFault(func(id string) error {
					if len(id) == 3 || len(id) == 2 && id >= "50" {
						return sim.ErrInjected
					}
					return nil
				})))
				s.DB.Commit(sim.Steps(sourcetest.Update, 1, sim.StoreRows, "changed"))

				isOverflowing := func(one api.Store) bool { return one.MoreRejected && len(one.Rejected) > 0 }
				s.AwaitStore(time.Minute, "more rejections than are listed", isOverflowing)
				sim.Sleep(10 * time.Second)

				s.MustCommand("stores/search/retry", api.ManageStore{})
				s.AwaitStore(time.Minute, "the same rejections", func(one api.Store) bool {
					if one.Conditions.OfKind(condition.Rejected) == nil {
						t.Fatalf("got %+v during the retry, want the rejected documents reported", one)
					}
					return isOverflowing(one)
				})
				sim.Sleep(10 * time.Second)

				s.DB.RowFault.Store(nil)
				s.MustCommand("stores/search/retry", api.ManageStore{})
				s.Await(time.Minute, "all to be well", sim.IsHealthy)
				s.AwaitDocuments(0, sim.AllItems)
			})
		})
	}
}
