package stores

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The restore leaves as many rows as the initial snapshot has found.
func TestDeleteGuard_KnowsGrownTableAfterLeaderCrash(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache}, func(s *sim.StoreCluster) {
		s.DB.Commit(sim.Steps(sourcetest.Insert, sim.StoreRows+1, 500, "new"))
		s.AwaitDocuments(10*time.Second, sim.AllItems)
		before := s.Documents(sim.AllItems)

		sim.Sleep(time.Second) // for the checkpoint
		s.CrashLeader()
		s.Await(time.Minute, "a new leader that streams", sim.IsStreaming)

		s.LoseSlotBefore(func() { s.DB.Commit(sim.Steps(sourcetest.Delete, sim.StoreRows+1, 500, "")) })
		s.Await(3*time.Minute, "a withheld sweep", func(status api.Status) bool {
			return slices.ContainsFunc(status.Backfills, func(b api.Backfill) bool {
				return strings.HasPrefix(b.Error, "public.items has shrunk from 500 to 200 rows; ")
			})
		})
		s.ExpectUnchanged(before, 10*time.Second)
	})
}

func TestDeleteGuard_OfReceiverForgetsLoggedDeletes(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Receiver, Query: sim.ItemsAndLine, OneNode: true}, func(s *sim.StoreCluster) {
		s.DB.Commit(sim.Steps(sourcetest.Delete, 21, sim.StoreRows, ""))
		s.AwaitFollowing(time.Minute, sim.ItemsAndLine)

		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2, "starts a pass")}})
		s.AwaitStore(time.Minute, "a pass over the remaining rows", func(one api.Store) bool {
			return one.Reconciliation != nil && one.Reconciliation.Checked == 20
		})

		if got := s.Status().Stores[0].Reconciliation.HeldDeletes; got != 0 {
			t.Errorf("got %d withheld deletes, want none", got)
		}
	})
}
