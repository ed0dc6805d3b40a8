package stores

import (
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// awaitWithheld waits until the list has one entry, of this size.
func awaitWithheld(s *sim.StoreCluster, kind api.DeletesKind, deletes int64) (found api.WithheldDeletes) {
	s.T.Helper()
	s.Await(5*time.Minute, "withheld deletes of the kind "+string(kind), func(status api.Status) bool {
		if len(status.WithheldDeletes) != 1 {
			return false
		}
		found = status.WithheldDeletes[0]
		return found.Kind == kind && found.Deletes == deletes
	})
	return found
}

func approval(d *api.WithheldDeletes) api.DecideDeletes {
	return api.DecideDeletes{Approve: []string{d.ID}}
}

func TestDeletes_OfStoreAreApprovedOnlyAsShown(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, Query: sim.ViewedItems, OneNode: true}, func(s *sim.StoreCluster) {
		before := s.Documents(sim.ViewedItems)
		s.DB.RefreshView(80)
		shown := awaitWithheld(s, api.DeletesOfStore, 120)
		s.ExpectText("the entry", shown.What(), "120 of 200 documents of store search")

		// No pass has seen this loss yet, so the leader accepts the approval.
		s.DB.RefreshView(0)
		s.MustCommand("deletes", approval(&shown))
		s.ExpectText("a second approval", s.Command("deletes", approval(&shown)), "no deletes with the ID")

		grown := awaitWithheld(s, api.DeletesOfStore, 200)
		s.ExpectText("an outdated approval", s.Command("deletes", approval(&shown)), "have grown from 120 to 200 of 200")
		s.ExpectUnchanged(before, 10*time.Second)

		s.MustCommand("deletes", approval(&grown))
		s.AwaitFollowing(2*time.Minute, sim.ViewedItems)
		s.Await(2*time.Minute, "an empty list", func(status api.Status) bool { return len(status.WithheldDeletes) == 0 })
	})
}

func TestDeletes_OfSweepAreApprovedOnlyAsShown(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, OneNode: true}, func(s *sim.StoreCluster) {
		before := s.Documents(sim.AllItems)
		s.LoseSlotBefore(func() { s.DB.Commit(sim.Steps(sourcetest.Delete, 81, sim.StoreRows, "")) })
		shown := awaitWithheld(s, api.DeletesOfSweep, 120)

		guarded := api.StartBackfill{Pipeline: "shop", Table: "public.items", Guarded: true}
		s.ExpectText("the page's backfill", s.Command("backfills", guarded), "would carry them out")
		s.ExpectText("a decline", s.Command("deletes", api.DecideDeletes{Decline: []string{shown.ID}}), "only the deletes of a dropped table")

		// The approval precedes the gap of the second loss, and its backfill follows it.
		s.MustCommand("pipelines/shop/pause", api.Pause{})
		s.DB.LoseSlot()
		s.DB.Commit(sim.Steps(sourcetest.Delete, 11, 80, ""))
		s.MustCommand("deletes", approval(&shown))
		s.MustCommand("pipelines/shop/resume", api.Resume{})

		grown := awaitWithheld(s, api.DeletesOfSweep, 190)
		s.ExpectUnchanged(before, 10*time.Second)
		if s.Command("deletes", approval(&shown)) == "" {
			s.T.Fatal("got the outdated approval accepted, want a refusal")
		}

		s.MustCommand("deletes", approval(&grown))
		s.AwaitFollowing(3*time.Minute, sim.AllItems)
		s.Await(3*time.Minute, "all to be well", sim.IsHealthy)
	})
}

func TestStoreRebuild_SaysThatItStartsOver(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 5, OneNode: true}, func(s *sim.StoreCluster) {
		texts := []string{
			s.Execute("a", "stores/search/rebuild", api.ManageStore{}).Text,
			s.Execute("a", "stores/search/rebuild", api.ManageStore{}).Text,
		}

		s.ExpectText("the second rebuild", texts[1], "the load starts over", texts[0])
		if texts[0] == texts[1] {
			s.T.Errorf("got %q twice, want only the second to start over", texts[0])
		}
	})
}

func TestBackfill_CountsOnlyWorkingTimeAndStartsOverIfRepeated(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		s.Insert(3000)
		s.AwaitPublished(time.Minute)

		start := api.StartBackfill{Pipeline: "shop", Table: "public.items", Rate: 50}
		id := s.Execute("a", "backfills", start).Backfills[0].ID
		after := func(d time.Duration) (b api.Backfill) {
			for range d / time.Second { // as a page that is open
				sim.Sleep(time.Second)
				all := s.Status().Backfills
				b = all[slices.IndexFunc(all, func(b api.Backfill) bool { return b.ID == id })]
			}
			return b
		}

		after(5 * time.Second)
		s.MustCommand("pipelines/shop/pause", api.Pause{})
		if b := after(2 * time.Minute); b.Shown() != "waiting" || b.RowsPerSecond != 0 {
			s.T.Errorf("in a paused pipeline: got %+v, want it waiting, without a rate", b)
		}

		s.MustCommand("pipelines/shop/resume", api.Resume{})
		resumed := after(20 * time.Second)
		if resumed.RowsPerSecond < 40 || resumed.RowsPerSecond > 60 {
			s.T.Errorf("after the pause: got %+v, want about 50 rows a second", resumed)
		}

		again := s.Execute("a", "backfills", start)
		s.ExpectText("the second start", again.Text, "starts over")
		if b := after(2 * time.Second); again.Backfills[0].ID != id || b.Rows >= resumed.Rows {
			s.T.Errorf("got %+v and then %+v, want backfill %d from its first row", again.Backfills, b, id)
		}
		if b := after(90 * time.Second); b.State != "done" || b.Rows != sim.StoreRows+3000 {
			s.T.Errorf("got %+v, want it done, with each row once", b)
		}
	})
}
