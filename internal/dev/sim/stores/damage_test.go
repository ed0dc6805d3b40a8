package stores

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// awaitDamageCount waits until the store has found damage so many times.
func awaitDamageCount(s *sim.StoreCluster, times int) {
	s.T.Helper()
	s.AwaitStore(sim.NoticeWithin, fmt.Sprint("damage number ", times), func(one api.Store) bool {
		return one.SpotChecks != nil && one.SpotChecks.DamageFound == times
	})
}

// awaitRecovery waits until the damage has ended. The same index must then be whole, without drift.
func awaitRecovery(s *sim.StoreCluster, timeout time.Duration, generation string) {
	s.T.Helper()
	one := s.AwaitStore(timeout, "no damage", func(one api.Store) bool {
		return one.Damage == nil && !one.MayBeDamaged()
	})
	s.AwaitDocuments(0, sim.AllItems)

	if one.Generation != generation || one.Drift != nil {
		s.T.Errorf("got fill %s and the drift %+v, want fill %s and no drift", one.Generation, one.Drift, generation)
	}
}

func TestSpotCheck_ReportsAndRepairsDeletedDocuments(t *testing.T) {
	for which, kind := range map[string]sim.TargetKind{"oldest": sim.Index, "newest": sim.Cache, "random": sim.Index} {
		t.Run(which, func(t *testing.T) {
			sim.RunSpotChecks(t, sim.StoreSetup{
				OneNode: true, Kind: kind, Keys: sim.NoBackgroundPasses, Latency: time.Second,
			}, func(s *sim.StoreCluster) {
				generation := s.LiveGeneration()
				s.DeleteDocuments(sim.FifthOfIDs(which, 1)...)

				damage := s.AwaitDamage(sim.NoticeWithin, api.DamageRepairing)
				if damage.Sampled != record.SampleSize || damage.Missing < 3 || damage.Missing > record.SampleSize/2 {
					t.Errorf("got %+v, want about a fifth of the sample missing", damage)
				}

				awaitRecovery(s, time.Minute, generation)
			})
		})
	}
}

func TestSpotCheck_NoticesDeletesWhileStoreWasDown(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, which := range []string{"oldest", "newest"} {
		t.Run(which, func(t *testing.T) {
			sim.RunSpotChecks(t, sim.StoreSetup{Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
				generation := s.LiveGeneration()
				s.KillProcess()
				s.DeleteDocuments(sim.FifthOfIDs(which, 0)...)
				s.StartProcess(sim.AllItems)

				awaitDamageCount(s, 1)
				awaitRecovery(s, time.Minute, generation)
			})
		})
	}
}

func TestSpotCheck_SamplesWritesOfAllProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Keys: sim.NoBackgroundPasses, Loading: true}, func(s *sim.StoreCluster) {
		s.StartProcess(sim.AllItems)
		s.AwaitFollowing(time.Minute, sim.AllItems)
		sim.Sleep(time.Minute)

		s.DB.Commit(sim.Steps(sourcetest.Insert, s.LastID+1, sim.SpotRows, "an item"))
		s.AwaitDocuments(time.Minute, sim.AllItems)
		sim.Sleep(2 * record.IdleReportEvery)

		generation := s.LiveGeneration()
		s.DeleteDocuments(sim.FifthOfIDs("newest", 0)...)
		awaitDamageCount(s, 1)
		awaitRecovery(s, time.Minute, generation)
	})
}

// The first pass ends while documents are still being deleted, and the last few deletes are too few
// for the sample.
func TestSpotCheck_RepairsSlowDeletionCompletely(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunSpotChecks(t, sim.StoreSetup{Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		ids := sim.FifthOfIDs("random", 2)

		for i, id := range ids {
			s.DeleteDocuments(id)
			sim.Sleep(time.Minute / time.Duration(len(ids)))

			if i == len(ids)/2 && s.Status().Stores[0].SpotChecks.DamageFound == 0 {
				t.Errorf("got no damage after %s, want it reported", sim.NoticeWithin)
			}
		}

		awaitRecovery(s, 5*time.Minute, generation)
	})
}

func TestDamage_IsNoProblemOnceDocumentsAreBack(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		for range 2 { // the second finding may be part of a deletion that continues
			s.DeleteDocuments(sim.FifthOfIDs("oldest", 0)...)
			s.AwaitDocuments(time.Minute, sim.AllItems)
		}

		one := s.AwaitStore(2*time.Second, "no damage", func(one api.Store) bool { return one.Damage == nil })
		if !one.MayBeDamaged() {
			t.Errorf("got %+v, want spot checks that do not vouch for the target yet", one.SpotChecks)
		}

		s.DeleteDocuments(unsampledID()) // the last delete of that deletion
		s.RunStoreWait(api.WaitForStore{Strict: true})
		s.AwaitDocuments(0, sim.AllItems)
		s.Await(2*time.Second, "all to be well", sim.IsHealthy)
	})
}

// unsampledID returns a row whose document no spot check looks for.
func unsampledID() int {
	return slices.MaxFunc(sim.FifthOfIDs("oldest", 0), func(a, b int) int {
		return record.CompareRanks(strconv.Itoa(a), strconv.Itoa(b))
	})
}

func TestSpotCheck_BacksOffIfDamageReturns(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunSpotChecks(t, sim.StoreSetup{Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()

		var repairs []time.Time
		for range 4 {
			s.DeleteDocuments(sim.FifthOfIDs("oldest", 0)...)
			if len(repairs) > 0 {
				s.AwaitDamage(sim.NoticeWithin, api.DamageWaiting)
			}

			s.AwaitDocuments(5*time.Minute, sim.AllItems)
			repairs = append(repairs, time.Now())
		}

		for i, want := range []time.Duration{15 * time.Second, 30 * time.Second, time.Minute} {
			if got := repairs[i+1].Sub(repairs[i]); (got - want).Abs() > 3*time.Second {
				t.Errorf("got %s between the repairs %d and %d, want %s", got, i+1, i+2, want)
			}
		}

		awaitRecovery(s, time.Minute, generation)
		s.DeleteDocuments(sim.FifthOfIDs("oldest", 0)...)
		s.AwaitDamage(sim.NoticeWithin, api.DamageWaiting)

		leader := s.Status().Cluster.Leader
		s.Kill(leader)
		s.Revive(leader)
		s.AwaitDamage(time.Minute, api.DamageWaiting)

		s.RunStoreWait(api.WaitForStore{Strict: true}) // need not wait for the backoff
		s.AwaitDocuments(0, sim.AllItems)
		awaitRecovery(s, 10*time.Minute, generation)
	})
}

func TestSpotCheck_OnlyReportsDocumentsThatTargetDrops(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{OneNode: true, Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		s.Target.Drops.Store(new(func(d target.Document) bool { return bytes.Contains(d.Body, []byte("dropped")) }))
		s.DB.Commit(sim.Steps(sourcetest.Insert, sim.SpotRows+1, sim.SpotRows+400, "dropped"))
		s.AwaitDamage(sim.NoticeWithin, api.DamageUnrepairable)

		sim.Sleep(time.Minute)
		if one := s.Status().Stores[0]; one.Reconciliation != nil || one.Damage == nil {
			t.Errorf("got the passes %+v and the damage %+v, want no pass, and the damage still reported",
				one.Reconciliation, one.Damage)
		}

		refusal := s.Command("stores/search/wait", api.WaitForStore{Strict: true})
		if !strings.Contains(refusal, "does not keep") {
			t.Errorf("got %q from a strict wait, want a refusal that names the dropped documents", refusal)
		}

		s.Target.Drops.Store(nil)
		s.RunStoreWait(api.WaitForStore{Strict: true})
		awaitRecovery(s, sim.NoticeWithin, generation)
	})
}

func TestStrictWait_RepairsTargetThatWasJustEmptied(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Index, sim.Cache} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
				for range 3 { // the later rounds would have to back off
					for id := range sim.StoreRows {
						s.DeleteDocuments(id + 1)
					}

					s.RunStoreWait(api.WaitForStore{Strict: true})
					if got := s.Target.Visible(false); !maps.Equal(got, s.Documents(sim.AllItems)) {
						t.Fatalf("got %d documents after a strict wait, want %d", len(got), sim.StoreRows)
					}
				}
			})
		})
	}
}

func TestSpotCheck_ReportsDamageBeforeBackgroundPassCallsItDrift(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunSpotChecks(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		s.KillProcess()
		sim.Sleep(2 * time.Minute) // a background pass is due at the start
		s.DeleteDocuments(sim.FifthOfIDs("random", 3)...)
		s.StartProcess(sim.AllItems)

		awaitDamageCount(s, 1)
		awaitRecovery(s, time.Minute, generation)
	})
}

// The rows of a bulk insert are in the table before their documents are in the target.
func TestSpotCheck_DoesNotMistakeLagForDamage(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{OneNode: true, Keys: sim.NoBackgroundPasses, Latency: 8 * time.Second}, func(s *sim.StoreCluster) {
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.ItemRow(0, "")}})
		s.DB.Commit(sim.Steps(sourcetest.Insert, 1, sim.SpotRows, "again"))
		s.AwaitDocuments(time.Minute, sim.AllItems)

		sim.Sleep(sim.NoticeWithin)
		if one := s.Status().Stores[0]; one.Damage != nil || one.SpotChecks.DamageFound != 0 {
			t.Errorf("got the damage %+v and %+v, want none", one.Damage, one.SpotChecks)
		}
	})
}

func TestSpotCheck_FindsNoDamageUnderChangesRejectionsAndReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Latency: 300 * time.Millisecond}, churnForTenMinutes)
}

// churnForTenMinutes deletes and inserts random ranges of rows. It also adds a reindex, a second
// process and rejected documents, in the end more than a store lists.
func churnForTenMinutes(s *sim.StoreCluster) {
	random := rand.New(rand.NewPCG(4, 0))
	first := s.LiveGeneration()
	s.Target.Rejects.Store(new(func(d target.Document) bool { return bytes.Contains(d.Body, []byte("bad")) }))

	const rounds, batch = 60, 40
	for round := range rounds {
		switch round {
		case rounds / 4:
			s.MustCommand("stores/search/rebuild", api.ManageStore{})
		case rounds * 3 / 4:
			s.StartProcess(sim.AllItems)
		}

		from := 1 + random.Int64N(sim.StoreRows-batch)
		pause := time.Duration(random.Int64N(int64(8 * time.Second)))
		s.DB.Commit(sim.Steps(sourcetest.Delete, from, from+batch, ""))
		sim.Sleep(pause)
		s.DB.Commit(sim.Steps(sourcetest.Insert, from, from+batch-2, "good"))
		s.DB.Commit(sim.Steps(sourcetest.Insert, from+batch-1, from+batch, "bad"))
		s.Insert(2)

		if round == rounds-4 {
			s.DB.Commit(sim.Steps(sourcetest.Insert, sim.SpotRows, sim.SpotRows+2*record.MaxListedRejections, "bad"))
		}
		sim.Sleep(10*time.Second - pause)

		if one := s.Status().Stores[0]; one.Damage != nil || one.SpotChecks != nil && one.SpotChecks.DamageFound > 0 {
			s.T.Fatalf("round %d: got the damage %+v and %+v, want none", round, one.Damage, one.SpotChecks)
		}
	}

	one := s.Status().Stores[0]
	checks := one.SpotChecks
	if one.Generation == first || !one.MoreRejected || checks.Sampled < 32 ||
		checks.AgeSeconds > sim.NoticeWithin.Seconds() {
		s.T.Errorf("got %+v with %+v, want a new fill with many rejections, whose spot checks are running", one, checks)
	}
}

func TestSpotCheck_CostsIdleStoreNoRequest(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{OneNode: true, Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		sim.Sleep(sim.NoticeWithin)
		before := s.Target.Requests.Load()
		sim.Sleep(2 * time.Minute)

		// Every five seconds, one request reads the mark, and another the count or the sample.
		if got, want := s.Target.Requests.Load()-before, int64(2*24); got > want {
			t.Errorf("got %d requests in two minutes, want at most %d", got, want)
		}

		one := s.Status().Stores[0]
		if one.Documents != sim.SpotRows || one.SpotChecks.AgeSeconds > sim.NoticeWithin.Seconds() {
			t.Errorf("got %d documents and %+v, want %d and a recent spot check",
				one.Documents, one.SpotChecks, sim.SpotRows)
		}
	})
}
