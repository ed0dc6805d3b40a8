package node_test

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStoreWait_ReturnsOnceEarlierCommitsAreSearchable(t *testing.T) {
	simulateStore(t, storeSetup{latency: 2 * time.Second, loading: true}, func(s *simStoreCluster) {
		for round := range int64(6) { // the first one waits for the initial load
			if round == 3 { // the process in charge no longer has all partitions
				s.startProcess(allItems)
			}
			s.changeRows(6 + round)
			want := s.documents(allItems)

			var callers sync.WaitGroup
			for _, id := range []string{"a", "b", "c"}[:1+round%3] {
				callers.Go(func() {
					var result api.Result
					s.request(id, http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &result)
					if found := s.target.visible(false); !result.Done || !maps.Equal(found, want) {
						s.t.Errorf("round %d: got %+v, and then %s among %d documents, want %s among %d",
							round, result, found["1"], len(found), want["1"], len(want))
					}
				})
			}
			callers.Wait()
		}
	})
}

// runStoreWait sends a wait that must succeed, and returns its exceptions.
func (s *simStoreCluster) runStoreWait(request api.WaitForStore) []string {
	s.t.Helper()
	var result api.Result
	s.request("a", http.MethodPost, "/api/stores/search/wait", request, &result)
	if !result.Done {
		s.t.Fatalf("got %+v, want the wait done", result)
	}
	return result.Except
}

func TestStoreWait_WaitsForPassIfChangeCannotBeMappedToDocuments(t *testing.T) {
	for _, query := range []string{itemsAndLine, viewedItems} {
		simulateStore(t, storeSetup{query: query}, func(s *simStoreCluster) {
			for round := range int64(3) {
				s.db.Commit(sourcetest.Tx{{
					Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2+round, fmt.Sprint("line ", round)),
				}})
				s.db.refreshView(storeRows - 1 - round)
				began := time.Now()
				except := s.runStoreWait(api.WaitForStore{})
				took := time.Since(began)
				if !maps.Equal(s.target.visible(false), s.documents(query)) || took > time.Second {
					s.t.Errorf("%s: got stale documents or a wait of %s, want current documents at once", query, took)
				}
				if (len(except) == 1) != (query == viewedItems) {
					s.t.Errorf("%s: got %q, want an exception only for results that change without a logged write",
						query, except)
				}
			}
		})
	}
}

func TestStoreWait_StrictModeWaitsForPass(t *testing.T) {
	simulateStore(t, storeSetup{kind: receiver, query: itemsAndLine}, func(s *simStoreCluster) {
		s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2, "another line")}})
		if got := s.runStoreWait(api.WaitForStore{}); len(got) != 1 {
			s.t.Errorf("got %q, want the pass as an exception", got)
		}

		if got := s.runStoreWait(api.WaitForStore{Strict: true}); len(got) != 0 {
			s.t.Errorf("got %q from a strict wait, want no exception", got)
		}
		s.awaitDocuments(0, itemsAndLine)
	})
}

func TestStoreWait_RetryReusesRunningPass(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{
		kind: cache, query: viewedItems, latency: 30 * time.Second, loading: true,
	}, func(s *simStoreCluster) {
		s.awaitFollowing(10*time.Minute, viewedItems)
		s.db.refreshView(storeRows - 1)

		began := time.Now()
		got := s.command("stores/search/wait", api.WaitForStore{Strict: true})
		if !strings.Contains(got, "still waiting for a reconciliation pass") {
			s.t.Fatalf("got %q, want a timeout", got)
		}

		s.db.refreshView(storeRows - 2) // another pass would take another 30 s
		s.runStoreWait(api.WaitForStore{Strict: true, WaitedSeconds: time.Since(began).Seconds() + 0.001})
		if got := len(s.target.visible(true)); got != storeRows-1 {
			s.t.Errorf("got %d documents, want those at the time of the first attempt", got)
		}
	})
}

func TestStoreWait_WaitsForRunningReindex(t *testing.T) {
	simulateStore(t, storeSetup{rate: 20}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		s.mustCommand("stores/search/rebuild", api.ManageStore{})
		s.runStoreWait(api.WaitForStore{})
		if s.liveGeneration() == former {
			s.t.Error("got the former index, want the new one")
		}
	})
}

func TestStoreWait_FailsWhileMassDeleteAwaitsConfirmation(t *testing.T) {
	simulateStore(t, storeSetup{kind: cache, query: viewedItems}, func(s *simStoreCluster) {
		s.db.refreshView(1)
		got := s.command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "no longer returns 199 documents") {
			s.t.Errorf("got %q, want the delete guard's message", got)
		}

		s.mustCommand("stores/search/adopt", api.ManageStore{})
		s.runStoreWait(api.WaitForStore{})
		s.awaitDocuments(0, viewedItems)
	})
}

func TestDeleteGuard_NamesTruncatedTable(t *testing.T) {
	simulateStore(t, storeSetup{kind: cache, query: itemsAndLine}, func(s *simStoreCluster) {
		s.db.commitUnlogged(steps(sourcetest.Delete, 2, storeRows, "")) // as if the query needed a line
		s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.OrderLineRow(0, 0, "")}})
		sleep(time.Minute) // the pass repeats

		got := s.command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "no longer returns 199 documents") || !strings.Contains(got, "public.order_lines") {
			t.Errorf("got %q, want the delete guard's message, with the table", got)
		}
	})
}

func TestStoreWait_ReportsPausedPipelineDuringInitialLoad(t *testing.T) {
	simulateStore(t, storeSetup{rate: 1, loading: true}, func(s *simStoreCluster) {
		s.mustCommand("pipelines/shop/pause", api.Pause{})
		got := s.command("stores/search/wait", api.WaitForStore{})
		if !strings.Contains(got, "cannot catch up automatically: pipeline shop is paused") {
			s.t.Errorf("got %q, want the pipeline named at once", got)
		}
	})
}

func TestBackgroundPass_RepairsUnloggedChange(t *testing.T) {
	simulateEach(t, []targetKind{index, cache}, func(s *simStoreCluster) {
		s.db.commitUnlogged(steps(sourcetest.Update, 1, 2, "unseen"))
		s.awaitDocuments(90*time.Second, allItems)
		s.awaitStore(time.Second, "drift", func(one api.Store) bool {
			return one.Drift != nil && one.Drift.Documents == 2 && one.Drift.Recent
		})

		s.db.commitUnlogged(steps(sourcetest.Update, 3, 3, "unseen"))
		s.runStoreWait(api.WaitForStore{}) // a wait no longer trusts the messages
		s.awaitDocuments(0, allItems)
	})
}
