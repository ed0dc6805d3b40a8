package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStore_LoadsTableAndAppliesChanges(t *testing.T) {
	simulateEach(t, []targetKind{index, cache, receiver}, func(s *simStoreCluster) {
		s.changeRows(6)
		s.awaitDocuments(time.Second, allItems)

		s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
		s.insert(3)
		s.awaitDocuments(time.Second, allItems)
		s.await(10*time.Second, "all to be well", healthy)
	})
}

// At its first start the pipeline sends all rows anyway. A store that requested them again would
// load each row twice.
func TestStore_ReusesInitialSnapshotOfPipeline(t *testing.T) {
	simulateStore(t, storeSetup{rate: 10, loading: true}, func(s *simStoreCluster) {
		s.awaitStore(time.Minute, "a part of the rows", func(one api.Store) bool {
			return one.Loading != nil && one.Documents > 0
		})

		s.changeRows(6)
		s.killProcess()
		s.crashLeader()
		s.startProcess(allItems)
		s.awaitFollowing(2*time.Minute, allItems)

		for _, m := range s.kafka.Records() {
			if m.Op == kafkasync.Refreshed && m.For != "" {
				s.t.Fatalf("got row %s for %s, want only the rows of the first start", m.Key, m.For)
			}
		}
	})
}

func TestReindex_ServesOldIndexUntilComplete(t *testing.T) {
	simulateStore(t, storeSetup{rate: 20}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		s.startReindex()
		s.changeRows(6) // rows that the new index has already
		s.awaitDocuments(time.Second, allItems)
		if s.liveGeneration() != former {
			s.t.Fatal("got the new index served, want the former one while the new one is loading")
		}

		s.awaitSwitchFrom(former)
		s.awaitDocuments(0, allItems)
	})
}

func TestReindex_SurvivesKilledProcessAndFailover(t *testing.T) {
	simulateStore(t, storeSetup{rate: 20, latency: 100 * time.Millisecond}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		s.startReindex()

		s.changeRows(6)
		sleep(50 * time.Millisecond) // the writes are on their way
		s.killProcess()
		s.crashLeader()

		s.changeRows(7)
		s.startProcess(allItems)
		s.startProcess(allItems)
		s.awaitSwitchFrom(former)

		s.changeRows(8)
		s.awaitFollowing(5*time.Second, allItems)
	})
}

func TestStore_ReindexesWipedTarget(t *testing.T) {
	simulateEach(t, []targetKind{index, cache}, func(s *simStoreCluster) {
		s.target.wipe()
		s.awaitFollowing(2*time.Minute, allItems)
		s.changeRows(6)
		s.awaitDocuments(time.Second, allItems)
	})
}

func TestStore_CatchesUpAfterTargetOutage(t *testing.T) {
	simulateStore(t, storeSetup{oneNode: true}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		s.target.down.Store(true)
		for minute := range int64(3) {
			s.changeRows(6 + minute)
			sleep(time.Minute)
			s.awaitStoreError(0, errTargetDown.Error())
		}

		s.target.down.Store(false)
		s.awaitFollowing(10*time.Second, allItems)
		if s.liveGeneration() != generation {
			s.t.Error("got a reindex, want the store to resume at its offsets")
		}
	})
}

func TestStore_AppliesDeletesMissedWhileReplicationSlotWasLost(t *testing.T) {
	simulateEach(t, []targetKind{index, receiver}, func(s *simStoreCluster) {
		s.loseSlotBefore(func() { s.changeRows(6) })
		s.awaitStoreError(time.Second, "no changes reach the store")
		s.awaitFollowing(2*time.Minute, allItems)
	})
}

// A restore that fails leaves empty tables, and no slot.
func TestStore_KeepsDocumentsOfEmptiedSourceTableUntilOperatorConfirmsDeletes(t *testing.T) {
	for name, tt := range map[string]struct {
		left    int64
		resolve func(*simStoreCluster)
	}{
		"an operator confirms": {0, func(s *simStoreCluster) {
			s.mustCommand("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
		}},
		// before the last row that the backfill has sent, and without row 1
		"the rows are restored": {20, func(s *simStoreCluster) {
			s.db.Commit(steps(sourcetest.Insert, 2, storeRows-20, "restored"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simulateStore(t, storeSetup{oneNode: true, kind: cache}, func(s *simStoreCluster) {
				before := s.documents(allItems)
				s.loseSlotBefore(func() { s.db.Commit(steps(sourcetest.Delete, 1, storeRows-tt.left, "")) })
				sleep(time.Minute)
				why := fmt.Sprintf("public.items has shrunk from %d to %d rows; ", storeRows, tt.left)
				s.await(time.Minute, "a backfill that waits: "+why, func(status api.Status) bool {
					return slices.ContainsFunc(status.Backfills, func(b api.Backfill) bool {
						return strings.HasPrefix(b.Error, why)
					})
				})

				s.expectUnchanged(before, 10*time.Second)
				tt.resolve(s)
				s.awaitFollowing(2*time.Minute, allItems)
				s.await(2*time.Minute, "the table as healed", func(status api.Status) bool {
					return slices.ContainsFunc(status.Repairs, func(r api.Repair) bool {
						return r.Table == "public.items" && r.State == api.Healed
					})
				})

				isRepair := func(b api.Backfill) bool {
					return b.Table == "public.items" && b.State == "done" && b.For == "" && !b.FirstFill
				}
				if got := s.status().Backfills; !slices.ContainsFunc(got, isRepair) {
					t.Errorf("got the backfills %+v, want the finished repair among them", got)
				}
			})
		})
	}
}

func TestRecurringBackfill_PublishesChangesThatBypassedTheReplicationLog(t *testing.T) {
	simulateStore(t, storeSetup{kind: cache, rule: ", refresh: 1m"}, func(s *simStoreCluster) {
		before := s.documents(allItems)
		s.db.commitUnlogged(slices.Concat(
			steps(sourcetest.Update, 2, 2, "new"), steps(sourcetest.Delete, 101, 103, ""), steps(sourcetest.Insert,
				999, 999, "new")))
		s.expectUnchanged(before, 10*time.Second)
		s.awaitDocuments(2*time.Minute, allItems)
	})
}

func TestVerify_FindsAndRepairsManualEdits(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.target.edit("1", nil)
		s.target.edit("2", []byte(`{"id":2,"name":"by hand"}`))
		s.target.edit("999", []byte(`{"id":999,"name":"by hand"}`))

		verify := func(id int, repair bool, want record.Counts) {
			s.t.Helper()
			s.mustCommand("stores/search/verify", api.ManageStore{Repair: repair})
			got := s.awaitStore(time.Minute, "the result", func(one api.Store) bool {
				return one.Verification != nil && one.Verification.ID == id && !one.Verification.IsRunning()
			}).Verification.Counts
			if fmt.Sprint(got) != fmt.Sprint(want) {
				s.t.Errorf("verification %d: got %+v, want %+v", id, got, want)
			}
		}

		edited := s.target.visible(true)
		want := record.Counts{
			Checked: storeRows, Missing: 1, Different: 1, Extra: 1, Examples: []string{"1", "2", "999"},
		}
		verify(1, false, want)
		s.expectUnchanged(edited, 0)

		want.Repaired = 3
		verify(2, true, want)
		s.awaitDocuments(0, allItems)
		verify(3, false, record.Counts{Checked: storeRows})
	})
}

func TestStore_ReindexesOnceChangedQueryIsValid(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		former := s.liveGeneration()
		s.deploy(fewTitles) // there is no such column
		s.awaitStoreError(time.Minute, "the query fails")
		s.changeRows(6)
		s.awaitDocuments(time.Second, allItems)

		s.deploy(upperItems)
		s.awaitSwitchFrom(former)
		s.awaitDocuments(0, upperItems)
	})
}

func TestStore_NewQueryThatDropsMostDocumentsWaitsForOperatorApproval(t *testing.T) {
	simulateEach(t, []targetKind{index, cache, receiver}, func(s *simStoreCluster) {
		before := s.documents(allItems)
		s.deploy(fewItems)
		s.awaitStoreError(time.Minute, "kafkasync store adopt search")
		s.expectUnchanged(before, 20*time.Second) // until the leader has forgotten the former process

		if s.target.kind != index {
			refusal := s.command("stores/search/wait", api.WaitForStore{})
			if !strings.Contains(refusal, "cannot catch up automatically") {
				s.t.Errorf("store wait: got %q, want an immediate failure", refusal)
			}
		}

		s.changeRows(6)
		s.awaitDocuments(time.Second, allItems)

		s.mustCommand("stores/search/adopt", api.ManageStore{})
		s.awaitFollowing(time.Minute, fewItems)
	})
}

func TestReindex_KeepsOldIndexCurrentAfterColumnRename(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.db.renameColumn()
		s.db.Commit(steps(sourcetest.Update, 1, 1, "teapot"))
		// the new index is too small to be served, so only the current index can show the change
		s.deploy(fewTitles)
		s.waitUntil(time.Minute, "the change in the current index", func() bool {
			found := s.target.visible(true)
			return len(found) == storeRows && found["1"] == s.documents(fewTitles)["1"]
		})
	})
}

func TestStore_PicksUpMaterializedViewRefresh(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{kind: cache, query: viewedItems}, func(s *simStoreCluster) {
		s.changeRows(6)
		// Drain the topic, so that no pending message can pick up the refresh.
		s.mustCommand("stores/search/wait", api.WaitForStore{})
		s.db.refreshView(storeRows - 10)
		s.awaitDocuments(20*time.Second, viewedItems)

		before := s.documents(viewedItems)
		s.db.refreshView(1)
		s.awaitStore(20*time.Second, "that the deletes are held", func(one api.Store) bool {
			return one.Reconciliation != nil && one.Reconciliation.HeldDeletes == int64(len(before)-1)
		})
		s.expectUnchanged(before, 20*time.Second)
		s.mustCommand("stores/search/verify", api.ManageStore{Repair: true})
		s.awaitDocuments(20*time.Second, viewedItems)

		for range 2 { // one adopt lifts one hold
			s.db.refreshView(storeRows - 10)
			s.awaitDocuments(20*time.Second, viewedItems)
			sleep(2 * record.MinPassPause) // a pass counts the documents
			s.db.refreshView(1)
			s.expectUnchanged(before, 20*time.Second)
			s.mustCommand("stores/search/adopt", api.ManageStore{})
			s.awaitDocuments(20*time.Second, viewedItems)
		}
	})
}

func TestPass_StartsIfChangeCannotBeMappedToDocuments(t *testing.T) {
	for _, kind := range []targetKind{index, receiver} {
		t.Run(kind.name, func(t *testing.T) {
			simulateStore(t, storeSetup{kind: kind, query: itemsAndLine}, func(s *simStoreCluster) {
				s.db.Commit(sourcetest.Tx{{
					Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2, "another line"),
				}})
				s.awaitFollowing(30*time.Second, itemsAndLine)
			})
		})
	}
}
