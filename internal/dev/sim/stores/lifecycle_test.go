package stores

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStore_LoadsTableAndAppliesChanges(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Cache, sim.Receiver}, func(s *sim.StoreCluster) {
		s.ChangeRows(6)
		s.AwaitDocuments(time.Second, sim.AllItems)

		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
		s.Insert(3)
		s.AwaitDocuments(time.Second, sim.AllItems)
		s.Await(10*time.Second, "all to be well", sim.IsHealthy)
	})
}

// At its first start the pipeline sends all rows anyway. A store that requested them again would
// load each row twice.
func TestStore_ReusesInitialSnapshotOfPipeline(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 10, Loading: true}, func(s *sim.StoreCluster) {
		s.AwaitStore(time.Minute, "a part of the rows", func(one api.Store) bool {
			return one.Loading != nil && one.Documents > 0
		})

		s.ChangeRows(6)
		s.KillProcess()
		s.CrashLeader()
		s.StartProcess(sim.AllItems)
		s.AwaitFollowing(2*time.Minute, sim.AllItems)

		for _, m := range s.Kafka.Records() {
			if m.Op == kafkasync.Refreshed && m.For != "" {
				s.T.Fatalf("got row %s for %s, want only the rows of the first start", m.Key, m.For)
			}
		}
	})
}

func TestReindex_ServesOldIndexUntilComplete(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 20}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		s.StartReindex()
		s.ChangeRows(6) // rows that the new index has already
		s.AwaitDocuments(time.Second, sim.AllItems)
		if s.LiveGeneration() != former {
			s.T.Fatal("got the new index served, want the former one while the new one is loading")
		}

		s.AwaitSwitchFrom(former)
		s.AwaitDocuments(0, sim.AllItems)
	})
}

func TestReindex_SurvivesKilledProcessAndFailover(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 20, Latency: 100 * time.Millisecond}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		s.StartReindex()

		s.ChangeRows(6)
		sim.Sleep(50 * time.Millisecond) // the writes are on their way
		s.KillProcess()
		s.CrashLeader()

		s.ChangeRows(7)
		s.StartProcess(sim.AllItems)
		s.StartProcess(sim.AllItems)
		s.AwaitSwitchFrom(former)

		s.ChangeRows(8)
		s.AwaitFollowing(5*time.Second, sim.AllItems)
	})
}

func TestStore_ReindexesWipedTarget(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Cache}, func(s *sim.StoreCluster) {
		s.Target.Wipe()
		s.AwaitFollowing(2*time.Minute, sim.AllItems)
		s.ChangeRows(6)
		s.AwaitDocuments(time.Second, sim.AllItems)
	})
}

func TestStore_CatchesUpAfterTargetOutage(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		s.Target.Down.Store(true)
		for minute := range int64(3) {
			s.ChangeRows(6 + minute)
			sim.Sleep(time.Minute)
			s.AwaitStoreError(0, sim.ErrTargetDown.Error())
		}

		s.Target.Down.Store(false)
		s.AwaitFollowing(10*time.Second, sim.AllItems)
		if s.LiveGeneration() != generation {
			s.T.Error("got a reindex, want the store to resume at its offsets")
		}
	})
}

func TestStore_AppliesDeletesMissedWhileReplicationSlotWasLost(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Receiver}, func(s *sim.StoreCluster) {
		s.LoseSlotBefore(func() { s.ChangeRows(6) })
		s.AwaitStoreError(time.Second, "no changes reach the store")
		s.AwaitFollowing(2*time.Minute, sim.AllItems)
	})
}

// A restore that fails leaves empty tables, and no slot.
func TestStore_KeepsDocumentsOfEmptiedSourceTableUntilOperatorConfirmsDeletes(t *testing.T) {
	for name, tt := range map[string]struct {
		left    int64
		resolve func(*sim.StoreCluster)
	}{
		"an operator confirms": {0, func(s *sim.StoreCluster) {
			s.MustCommand("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
		}},
		// before the last row that the backfill has sent, and without row 1
		"the rows are restored": {20, func(s *sim.StoreCluster) {
			s.DB.Commit(sim.Steps(sourcetest.Insert, 2, sim.StoreRows-20, "restored"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{OneNode: true, Kind: sim.Cache}, func(s *sim.StoreCluster) {
				before := s.Documents(sim.AllItems)
				s.LoseSlotBefore(func() { s.DB.Commit(sim.Steps(sourcetest.Delete, 1, sim.StoreRows-tt.left, "")) })
				sim.Sleep(time.Minute)
				why := fmt.Sprintf("public.items has shrunk from %d to %d rows; ", sim.StoreRows, tt.left)
				s.Await(time.Minute, "a backfill that waits: "+why, func(status api.Status) bool {
					return slices.ContainsFunc(status.Backfills, func(b api.Backfill) bool {
						return strings.HasPrefix(b.Error, why)
					})
				})

				s.ExpectUnchanged(before, 10*time.Second)
				tt.resolve(s)
				s.AwaitFollowing(2*time.Minute, sim.AllItems)
				s.Await(2*time.Minute, "the table as healed", func(status api.Status) bool {
					return slices.ContainsFunc(status.Repairs, func(r api.Repair) bool {
						return r.Table == "public.items" && r.State == api.Healed
					})
				})

				isRepair := func(b api.Backfill) bool {
					return b.Table == "public.items" && b.State == "done" && b.For == "" && !b.FirstFill
				}
				if got := s.Status().Backfills; !slices.ContainsFunc(got, isRepair) {
					t.Errorf("got the backfills %+v, want the finished repair among them", got)
				}
			})
		})
	}
}

func TestRecurringBackfill_PublishesChangesThatBypassedTheReplicationLog(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, Rule: ", refresh: 1m"}, func(s *sim.StoreCluster) {
		before := s.Documents(sim.AllItems)
		s.DB.CommitUnlogged(slices.Concat(
			sim.Steps(sourcetest.Update, 2, 2, "new"), sim.Steps(sourcetest.Delete, 101, 103, ""), sim.Steps(sourcetest.Insert,
				999, 999, "new")))
		s.ExpectUnchanged(before, 10*time.Second)
		s.AwaitDocuments(2*time.Minute, sim.AllItems)
	})
}

func TestVerify_FindsAndRepairsManualEdits(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		s.Target.Edit("1", nil)
		s.Target.Edit("2", []byte(`{"id":2,"name":"by hand"}`))
		s.Target.Edit("999", []byte(`{"id":999,"name":"by hand"}`))

		verify := func(id int, repair bool, want record.Counts) {
			s.T.Helper()
			s.MustCommand("stores/search/verify", api.ManageStore{Repair: repair})
			got := s.AwaitStore(time.Minute, "the result", func(one api.Store) bool {
				return one.Verification != nil && one.Verification.ID == id && !one.Verification.IsRunning()
			}).Verification.Counts
			if fmt.Sprint(got) != fmt.Sprint(want) {
				s.T.Errorf("verification %d: got %+v, want %+v", id, got, want)
			}
		}

		edited := s.Target.Visible(true)
		want := record.Counts{
			Checked: sim.StoreRows, Missing: 1, Different: 1, Extra: 1, Examples: []string{"1", "2", "999"},
		}
		verify(1, false, want)
		s.ExpectUnchanged(edited, 0)

		want.Repaired = 3
		verify(2, true, want)
		s.AwaitDocuments(0, sim.AllItems)
		verify(3, false, record.Counts{Checked: sim.StoreRows})
	})
}

// 'store wait' cannot end in this state, so a verification may need only a part of that wait.
func TestVerify_EndsWhileReindexAwaitsApproval(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Cache}, func(s *sim.StoreCluster) {
		s.Deploy(sim.FewItems)
		s.AwaitStoreError(time.Minute, "kafkasync deletes")

		s.Target.Edit("20", []byte(`{"id":20,"name":"by hand"}`))
		s.MustCommand("stores/search/verify", api.ManageStore{})
		s.ChangeRows(6)

		got := s.AwaitStore(time.Minute, "the result", func(one api.Store) bool {
			return one.Verification != nil && !one.Verification.IsRunning()
		}).Verification.Counts
		if got.Differences() != 1 || got.Examples[0] != "20" {
			s.T.Errorf("got %+v, want only the edited document", got)
		}
	})
}

func TestStore_ReindexesOnceChangedQueryIsValid(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		former := s.LiveGeneration()
		s.Deploy(sim.FewTitles) // there is no such column
		s.AwaitStoreError(time.Minute, "the query fails")
		s.ChangeRows(6)
		s.AwaitDocuments(time.Second, sim.AllItems)

		s.Deploy(sim.UpperItems)
		s.AwaitSwitchFrom(former)
		s.AwaitDocuments(0, sim.UpperItems)
	})
}

func TestStore_NewQueryThatDropsMostDocumentsWaitsForOperatorApproval(t *testing.T) {
	sim.RunEachTarget(t, []sim.TargetKind{sim.Index, sim.Cache, sim.Receiver}, func(s *sim.StoreCluster) {
		before := s.Documents(sim.AllItems)
		s.Deploy(sim.FewItems)
		s.AwaitStoreError(time.Minute, "kafkasync deletes")
		s.ExpectUnchanged(before, 20*time.Second) // until the leader has forgotten the former process

		if s.Target.Kind != sim.Index {
			refusal := s.Command("stores/search/wait", api.WaitForStore{})
			if !strings.Contains(refusal, "cannot catch up automatically") {
				s.T.Errorf("store wait: got %q, want an immediate failure", refusal)
			}
		}

		s.ChangeRows(6)
		s.AwaitDocuments(time.Second, sim.AllItems)

		s.MustCommand("stores/search/adopt", api.ManageStore{})
		s.AwaitFollowing(time.Minute, sim.FewItems)
	})
}

func TestReindex_KeepsOldIndexCurrentAfterColumnRename(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		s.DB.RenameColumn()
		s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, "teapot"))
		// the new index is too small to be served, so only the current index can show the change
		s.Deploy(sim.FewTitles)
		s.WaitUntil(time.Minute, "the change in the current index", func() bool {
			found := s.Target.Visible(true)
			return len(found) == sim.StoreRows && found["1"] == s.Documents(sim.FewTitles)["1"]
		})
	})
}

func TestStore_PicksUpMaterializedViewRefresh(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache, Query: sim.ViewedItems}, func(s *sim.StoreCluster) {
		s.ChangeRows(6)
		// Drain the topic, so that no pending message can pick up the refresh.
		s.MustCommand("stores/search/wait", api.WaitForStore{})
		s.DB.RefreshView(sim.StoreRows - 10)
		s.AwaitDocuments(20*time.Second, sim.ViewedItems)

		before := s.Documents(sim.ViewedItems)
		s.DB.RefreshView(1)
		s.AwaitStore(20*time.Second, "that the deletes are held", func(one api.Store) bool {
			return one.Reconciliation != nil && one.Reconciliation.HeldDeletes == int64(len(before)-1)
		})
		s.ExpectUnchanged(before, 20*time.Second)
		s.MustCommand("stores/search/verify", api.ManageStore{Repair: true})
		s.AwaitDocuments(20*time.Second, sim.ViewedItems)

		for range 2 { // one adopt lifts one hold
			s.DB.RefreshView(sim.StoreRows - 10)
			s.AwaitDocuments(20*time.Second, sim.ViewedItems)
			sim.Sleep(2 * record.MinPassPause) // a pass counts the documents
			s.DB.RefreshView(1)
			s.ExpectUnchanged(before, 20*time.Second)
			s.MustCommand("stores/search/adopt", api.ManageStore{})
			s.AwaitDocuments(20*time.Second, sim.ViewedItems)
		}
	})
}

func TestPass_StartsIfChangeCannotBeMappedToDocuments(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Index, sim.Receiver} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, Query: sim.ItemsAndLine}, func(s *sim.StoreCluster) {
				s.DB.Commit(sourcetest.Tx{{
					Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 2, "another line"),
				}})
				s.AwaitFollowing(30*time.Second, sim.ItemsAndLine)
			})
		})
	}
}
