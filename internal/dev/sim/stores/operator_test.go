package stores

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStorePause_SurvivesFailoverAndNeedsNoReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Receiver}, func(s *sim.StoreCluster) {
		before := s.Documents(sim.AllItems)
		generation := s.LiveGeneration()

		s.MustCommand("stores/pause", api.PauseStore{})
		s.ChangeRows(6)
		s.ExpectUnchanged(before, time.Minute)
		if got := s.Command("stores/search/wait", api.WaitForStore{}); !strings.Contains(got, "the store is paused") {
			s.T.Errorf("got %q for a wait, want it refused", got)
		}

		s.CrashLeader()
		s.Deploy(sim.AllItems)
		s.ChangeRows(7)
		s.ExpectUnchanged(before, 2*time.Minute)
		s.AwaitStore(time.Second, "a paused store that lags", func(one api.Store) bool {
			return one.PausedSince != nil && one.LagSeconds > 60 && strings.Contains(one.Error, "forces a reindex")
		})

		s.MustCommand("stores/search/resume", api.PauseStore{})
		s.AwaitFollowing(time.Minute, sim.AllItems)
		if s.LiveGeneration() != generation {
			s.T.Errorf("got the fill %s, want still %s", s.LiveGeneration(), generation)
		}
	})
}

func TestStorePause_HoldsReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Rate: 10}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		s.StartReindex()
		s.MustCommand("stores/search/pause", api.PauseStore{})
		sim.Sleep(time.Minute)
		all := s.Status().Backfills
		if !slices.ContainsFunc(all, func(b api.Backfill) bool { return b.State == "running" && b.Rows < sim.StoreRows }) {
			s.T.Errorf("got %+v, want an unfinished backfill", all)
		}
		s.MustCommand("stores/resume", api.PauseStore{})
		s.AwaitSwitchFrom(former)
	})
}

// expectExplanation fails the test unless a node gives this reason for document 1.
func expectExplanation(s *sim.StoreCluster, node string, want record.Reason) {
	s.T.Helper()
	var result api.Result
	s.Request(node, http.MethodPost, "/api/stores/search/explain", api.ExplainDocument{ID: "1"}, &result)
	if result.Explanation == nil || result.Explanation.Reason != want {
		s.T.Errorf("node %s: got %+v, want the reason %s", node, result.Explanation, want)
	}
}

func TestStoreExplain_NamesUnfinishedWork(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Latency: 12 * time.Second}, func(s *sim.StoreCluster) {
		for _, node := range []string{"a", "b", "c"} {
			expectExplanation(s, node, record.ReasonCurrent)
		}

		s.ChangeRows(6)
		expectExplanation(s, "a", record.ReasonBacklog)
		s.AwaitStore(8*time.Second, "a store that waits for its target", func(one api.Store) bool {
			return one.WaitingFor == record.OnTarget
		})
		s.AwaitFollowing(time.Minute, sim.AllItems)
		s.AwaitStore(time.Minute, "the target's cost, and no bottleneck", func(one api.Store) bool {
			return one.WaitingFor == "" && one.Cost.Recent.Target >= 12
		})

		s.MustCommand("stores/pause", api.PauseStore{})
		s.ChangeRows(7)
		expectExplanation(s, "a", record.ReasonPaused)
		s.AwaitStore(2*time.Minute, "no recent cost", func(one api.Store) bool {
			return one.Cost.Recent == record.Cost{}
		})
	})
}

func TestStoreExplain_CannotCompareReceiver(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Receiver}, func(s *sim.StoreCluster) {
		expectExplanation(s, "a", record.ReasonUncompared)
	})
}
