package stores

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestBrokenQuery_RemovesOnlyDeletedRowsAndLosesNoChange(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Index, sim.Cache, sim.Receiver} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, OneNode: true}, func(s *sim.StoreCluster) {
				want := s.Documents(sim.AllItems)
				requireErased := func(id string) {
					s.WaitUntil(time.Minute, "no document "+id, func() bool { return s.Target.Visible(true)[id] == "" })
					delete(want, id)
					s.ExpectUnchanged(want, 10*time.Second)
				}

				s.DB.RenameColumn()
				s.DB.Commit(sim.Steps(sourcetest.Update, 1, 20, "changed"))
				s.AwaitStoreError(time.Minute, "the query fails")
				s.DB.Commit(append(sim.Steps(sourcetest.Delete, 7, 8, ""), sim.Steps(sourcetest.Insert, 8, 8, "back")...))
				requireErased("7")

				s.Deploy(sim.AllItems)
				s.DB.Commit(sim.Steps(sourcetest.Delete, 9, 9, ""))
				requireErased("9")

				s.DB.Commit(sim.Steps(sourcetest.Insert, 7, 7, "back"))
				s.DB.RenameColumn()
				s.AwaitFollowing(2*time.Minute, sim.AllItems)
			})
		})
	}
}

func TestBrokenQuery_DeleteGuardKeepsHalfOfTheDocuments(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Index, sim.Receiver} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, OneNode: true}, func(s *sim.StoreCluster) {
				s.DB.RenameColumn()
				for first := int64(1); first < sim.StoreRows; first += 50 {
					s.DB.Commit(sim.Steps(sourcetest.Delete, first, first+49, ""))
					sim.Sleep(10 * time.Second)
				}
				if left := len(s.Target.Visible(true)); left != sim.StoreRows/2 {
					s.T.Fatalf("got %d documents, want %d", left, sim.StoreRows/2)
				}

				s.DB.RenameColumn()
				s.AwaitDocuments(time.Minute, sim.AllItems)
			})
		})
	}
}
