package stores

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStoreWait_ReturnsOnceEarlierCommitsAreSearchable(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Latency: 2 * time.Second, Loading: true}, func(s *sim.StoreCluster) {
		for round := range int64(6) { // the first one waits for the initial load
			if round == 3 { // the process in charge no longer has all partitions
				s.StartProcess(sim.AllItems)
			}
			s.ChangeRows(6 + round)
			want := s.Documents(sim.AllItems)

			var callers sync.WaitGroup
			for _, id := range []string{"a", "b", "c"}[:1+round%3] {
				callers.Go(func() {
					var result api.Result
					s.Request(id, http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &result)
					if found := s.Target.Visible(false); !result.Done || !maps.Equal(found, want) {
						s.T.Errorf("round %d: got %+v, and then %s among %d documents, want %s among %d",
							round, result, found["1"], len(found), want["1"], len(want))
					}
				})
			}
			callers.Wait()
		}
	})
}

func TestStoreWait_WaitsForPassIfChangeCannotBeMappedToDocuments(t *testing.T) {
	for _, query := range []string{sim.ItemsAndLine, sim.ViewedItems} {
		sim.RunStore(t, sim.StoreSetup{Query: query}, func(s *sim.StoreCluster) {
			for round := range int64(3) {
				s.DB.Commit(sourcetest.Tx{{
					Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2+round, fmt.Sprint("line ", round)),
				}})
				s.DB.RefreshView(sim.StoreRows - 1 - round)
				began := time.Now()
				except := s.RunStoreWait(api.WaitForStore{})
				took := time.Since(began)
				if !maps.Equal(s.Target.Visible(false), s.Documents(query)) || took > time.Second {
					s.T.Errorf("%s: got stale documents or a wait of %s, want current documents at once", query, took)
				}
				if (len(except) == 1) != (query == sim.ViewedItems) {
					s.T.Errorf("%s: got %q, want an exception only for results that change without a logged write",
						query, except)
				}
			}
		})
	}
}

func TestStoreWait_StrictModeWaitsForPass(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Receiver, Query: sim.ItemsAndLine}, func(s *sim.StoreCluster) {
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2, "another line")}})
		if got := s.RunStoreWait(api.WaitForStore{}); len(got) != 1 {
			s.T.Errorf("got %q, want the pass as an exception", got)
		}

		if got := s.RunStoreWait(api.WaitForStore{Strict: true}); len(got) != 0 {
			s.T.Errorf("got %q from a strict wait, want no exception", got)
		}
		s.AwaitDocuments(0, sim.ItemsAndLine)
	})
}

func TestStoreWait_RetryReusesRunningPass(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{
		Kind: sim.Cache, Query: sim.ViewedItems, Latency: 30 * time.Second, Loading: true,
	}, func(s *sim.StoreCluster) {
		s.AwaitFollowing(10*time.Minute, sim.ViewedItems)
		s.DB.RefreshView(sim.StoreRows - 1)

		began := time.Now()
		got := s.Command("stores/search/wait", api.WaitForStore{Strict: true})
		if !strings.Contains(got, "still waiting for a reconciliation pass") {
			s.T.Fatalf("got %q, want a timeout", got)
		}

		s.DB.RefreshView(sim.StoreRows - 2) // another pass would take another 30 s
		s.RunStoreWait(api.WaitForStore{Strict: true, WaitedSeconds: time.Since(began).Seconds() + 0.001})
		if got := len(s.Target.Visible(true)); got != sim.StoreRows-1 {
			s.T.Errorf("got %d documents, want those at the time of the first attempt", got)
		}
	})
}

func TestStoreWait_WaitsForRunningReindex(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 20}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		s.MustCommand("stores/search/rebuild", api.ManageStore{})
		s.RunStoreWait(api.WaitForStore{})
		if s.LiveGeneration() == former {
			s.T.Error("got the former index, want the new one")
		}
	})
}

func TestStoreWait_FailsWhileMassDeleteAwaitsConfirmation(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, Query: sim.ViewedItems}, func(s *sim.StoreCluster) {
		s.DB.RefreshView(1)
		got := s.Command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "no longer returns 199 documents") {
			s.T.Errorf("got %q, want the delete guard's message", got)
		}

		s.MustCommand("stores/search/adopt", api.ManageStore{})
		s.RunStoreWait(api.WaitForStore{})
		s.AwaitDocuments(0, sim.ViewedItems)
	})
}

func TestDeleteGuard_NamesTruncatedTable(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, Query: sim.ItemsAndLine}, func(s *sim.StoreCluster) {
		s.DB.CommitUnlogged(sim.Steps(sourcetest.Delete, 2, sim.StoreRows, "")) // as if the query needed a line
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.OrderLineRow(0, 0, "")}})
		sim.Sleep(time.Minute) // the pass repeats

		got := s.Command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "no longer returns 199 documents") || !strings.Contains(got, "public.order_lines") {
			t.Errorf("got %q, want the delete guard's message, with the table", got)
		}
	})
}

func TestStoreWait_ReportsPausedPipelineDuringInitialLoad(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 1, Loading: true}, func(s *sim.StoreCluster) {
		s.MustCommand("pipelines/shop/pause", api.Pause{})
		got := s.Command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "cannot catch up automatically: pipeline shop is paused") {
			s.T.Errorf("got %q, want the pipeline named at once", got)
		}
	})
}

func TestBackgroundPass_RepairsUnloggedChange(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Cache}, func(s *sim.StoreCluster) {
		s.DB.CommitUnlogged(sim.Steps(sourcetest.Update, 1, 2, "unseen"))
		s.AwaitDocuments(90*time.Second, sim.AllItems)
		s.AwaitStore(time.Second, "drift", func(one api.Store) bool {
			return one.Drift != nil && one.Drift.Documents == 2 && one.Drift.Recent
		})

		s.DB.CommitUnlogged(sim.Steps(sourcetest.Update, 3, 3, "unseen"))
		s.RunStoreWait(api.WaitForStore{}) // a wait no longer trusts the messages
		s.AwaitDocuments(0, sim.AllItems)
	})
}
