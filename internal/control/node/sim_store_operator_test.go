package node_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStorePause_SurvivesFailoverAndNeedsNoReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateEach(t, []targetKind{index, receiver}, func(s *simStoreCluster) {
		before := s.documents(allItems)
		generation := s.liveGeneration()

		s.mustCommand("stores/pause", api.PauseStore{})
		s.changeRows(6)
		s.expectUnchanged(before, time.Minute)
		if got := s.command("stores/search/wait", api.WaitForStore{}); !strings.Contains(got, "the store is paused") {
			s.t.Errorf("got %q for a wait, want it refused", got)
		}

		s.crashLeader()
		s.deploy(allItems)
		s.changeRows(7)
		s.expectUnchanged(before, 2*time.Minute)
		s.awaitStore(time.Second, "a paused store that lags", func(one api.Store) bool {
			return one.PausedSince != nil && one.LagSeconds > 60 && strings.Contains(one.Error, "forces a reindex")
		})

		s.mustCommand("stores/search/resume", api.PauseStore{})
		s.awaitFollowing(time.Minute, allItems)
		if s.liveGeneration() != generation {
			s.t.Errorf("got the fill %s, want still %s", s.liveGeneration(), generation)
		}
	})
}

func TestStorePause_HoldsReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{rate: 10}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		s.startReindex()
		s.mustCommand("stores/search/pause", api.PauseStore{})
		sleep(time.Minute)
		all := s.status().Backfills
		if !slices.ContainsFunc(all, func(b api.Backfill) bool { return b.State == "running" && b.Rows < storeRows }) {
			s.t.Errorf("got %+v, want an unfinished backfill", all)
		}
		s.mustCommand("stores/resume", api.PauseStore{})
		s.awaitSwitchFrom(former)
	})
}

// expectExplanation fails the test unless a node gives this reason for document 1.
func (s *simStoreCluster) expectExplanation(node string, want record.Reason) {
	s.t.Helper()
	var result api.Result
	s.request(node, http.MethodPost, "/api/stores/search/explain", api.ExplainDocument{ID: "1"}, &result)
	if result.Explanation == nil || result.Explanation.Reason != want {
		s.t.Errorf("node %s: got %+v, want the reason %s", node, result.Explanation, want)
	}
}

func TestStoreExplain_NamesUnfinishedWork(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{latency: 12 * time.Second}, func(s *simStoreCluster) {
		for _, node := range []string{"a", "b", "c"} {
			s.expectExplanation(node, record.ReasonCurrent)
		}

		s.changeRows(6)
		s.expectExplanation("a", record.ReasonBacklog)
		s.awaitStore(8*time.Second, "a store that waits for its target", func(one api.Store) bool {
			return one.WaitingFor == record.OnTarget
		})
		s.awaitFollowing(time.Minute, allItems)
		s.awaitStore(time.Minute, "the target's cost, and no bottleneck", func(one api.Store) bool {
			return one.WaitingFor == "" && one.Cost.Recent.Target >= 12
		})

		s.mustCommand("stores/pause", api.PauseStore{})
		s.changeRows(7)
		s.expectExplanation("a", record.ReasonPaused)
		s.awaitStore(2*time.Minute, "no recent cost", func(one api.Store) bool {
			return one.Cost.Recent == record.Cost{}
		})
	})
}

func TestStoreExplain_CannotCompareReceiver(t *testing.T) {
	simulateStore(t, storeSetup{kind: receiver}, func(s *simStoreCluster) {
		s.expectExplanation("a", record.ReasonUncompared)
	})
}
