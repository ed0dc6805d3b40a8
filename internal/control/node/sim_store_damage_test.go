package node_test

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
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const (
	// spotRows is the size of a table that is many times larger than the sample.
	spotRows = 1000
	// noticeWithin is the time within which damage must be reported.
	noticeWithin = 30 * time.Second
	// noBackgroundPasses keeps those passes from repairing what a spot check has missed.
	noBackgroundPasses = "background_share: off"
)

// simulateSpotChecks runs a scenario on a store that has grown to spotRows after its initial load.
func simulateSpotChecks(t *testing.T, setup storeSetup, scenario func(s *simStoreCluster)) {
	t.Helper()
	simulateStore(t, setup, func(s *simStoreCluster) {
		s.db.Commit(steps(sourcetest.Insert, s.lastID+1, spotRows, "an item"))
		s.lastID = spotRows
		s.awaitDocuments(time.Minute, allItems)

		sleep(record.IdleReportEvery) // the sample is saved
		scenario(s)
	})
}

// fifthOfIDs returns the IDs of the oldest, the newest or a random fifth of the rows.
func fifthOfIDs(which string, seed uint64) []int {
	ids := make([]int, spotRows)
	for i := range ids {
		ids[i] = i + 1
	}

	switch which {
	case "newest":
		return ids[spotRows*4/5:]
	case "random":
		rand.New(rand.NewPCG(seed, 0)).Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	}
	return ids[:spotRows/5]
}

// deleteDocuments deletes documents as another program would.
func (s *simStoreCluster) deleteDocuments(ids ...int) {
	for _, id := range ids {
		s.target.edit(strconv.Itoa(id), nil)
	}
}

// awaitDamage waits until the store's damage has a state, and is listed as a problem.
func (s *simStoreCluster) awaitDamage(timeout time.Duration, state api.DamageState) *api.Damage {
	s.t.Helper()
	one := s.awaitStore(timeout, "damage that is "+string(state), func(one api.Store) bool {
		return one.Damage != nil && one.Damage.State == state
	})

	if problems := fmt.Sprint(health.SingleStoreProblems(&one)); !strings.Contains(problems, "is damaged") {
		s.t.Errorf("got the problems %s, want the damage", problems)
	}
	return one.Damage
}

// awaitDamageCount waits until the store has found damage so many times.
func (s *simStoreCluster) awaitDamageCount(times int) {
	s.t.Helper()
	s.awaitStore(noticeWithin, fmt.Sprint("damage number ", times), func(one api.Store) bool {
		return one.SpotChecks != nil && one.SpotChecks.DamageFound == times
	})
}

// awaitRecovery waits until the damage has ended. The same index must then be whole, without drift.
func (s *simStoreCluster) awaitRecovery(timeout time.Duration, generation string) {
	s.t.Helper()
	one := s.awaitStore(timeout, "no damage", func(one api.Store) bool {
		return one.Damage == nil && !one.MayBeDamaged()
	})
	s.awaitDocuments(0, allItems)

	if one.Generation != generation || one.Drift != nil {
		s.t.Errorf("got fill %s and the drift %+v, want fill %s and no drift", one.Generation, one.Drift, generation)
	}
}

func TestSpotCheck_ReportsAndRepairsDeletedDocuments(t *testing.T) {
	for which, kind := range map[string]targetKind{"oldest": index, "newest": cache, "random": index} {
		t.Run(which, func(t *testing.T) {
			simulateSpotChecks(t, storeSetup{
				oneNode: true, kind: kind, keys: noBackgroundPasses, latency: time.Second,
			}, func(s *simStoreCluster) {
				generation := s.liveGeneration()
				s.deleteDocuments(fifthOfIDs(which, 1)...)

				damage := s.awaitDamage(noticeWithin, api.DamageRepairing)
				if damage.Sampled != record.SampleSize || damage.Missing < 3 || damage.Missing > record.SampleSize/2 {
					t.Errorf("got %+v, want about a fifth of the sample missing", damage)
				}

				s.awaitRecovery(time.Minute, generation)
			})
		})
	}
}

func TestSpotCheck_NoticesDeletesWhileStoreWasDown(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, which := range []string{"oldest", "newest"} {
		t.Run(which, func(t *testing.T) {
			simulateSpotChecks(t, storeSetup{keys: noBackgroundPasses}, func(s *simStoreCluster) {
				generation := s.liveGeneration()
				s.killProcess()
				s.deleteDocuments(fifthOfIDs(which, 0)...)
				s.startProcess(allItems)

				s.awaitDamageCount(1)
				s.awaitRecovery(time.Minute, generation)
			})
		})
	}
}

func TestSpotCheck_SamplesWritesOfAllProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{keys: noBackgroundPasses, loading: true}, func(s *simStoreCluster) {
		s.startProcess(allItems)
		s.awaitFollowing(time.Minute, allItems)
		sleep(time.Minute)

		s.db.Commit(steps(sourcetest.Insert, s.lastID+1, spotRows, "an item"))
		s.awaitDocuments(time.Minute, allItems)
		sleep(2 * record.IdleReportEvery)

		generation := s.liveGeneration()
		s.deleteDocuments(fifthOfIDs("newest", 0)...)
		s.awaitDamageCount(1)
		s.awaitRecovery(time.Minute, generation)
	})
}

// The first pass ends while documents are still being deleted, and the last few deletes are too few
// for the sample.
func TestSpotCheck_RepairsSlowDeletionCompletely(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateSpotChecks(t, storeSetup{keys: noBackgroundPasses}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		ids := fifthOfIDs("random", 2)

		for i, id := range ids {
			s.deleteDocuments(id)
			sleep(time.Minute / time.Duration(len(ids)))

			if i == len(ids)/2 && s.status().Stores[0].SpotChecks.DamageFound == 0 {
				t.Errorf("got no damage after %s, want it reported", noticeWithin)
			}
		}

		s.awaitRecovery(5*time.Minute, generation)
	})
}

func TestDamage_IsNoProblemOnceDocumentsAreBack(t *testing.T) {
	simulateSpotChecks(t, storeSetup{keys: noBackgroundPasses}, func(s *simStoreCluster) {
		for range 2 { // the second finding may be part of a deletion that continues
			s.deleteDocuments(fifthOfIDs("oldest", 0)...)
			s.awaitDocuments(time.Minute, allItems)
		}

		one := s.awaitStore(2*time.Second, "no damage", func(one api.Store) bool { return one.Damage == nil })
		if !one.MayBeDamaged() {
			t.Errorf("got %+v, want spot checks that do not vouch for the target yet", one.SpotChecks)
		}

		s.deleteDocuments(unsampledID()) // the last delete of that deletion
		s.runStoreWait(api.WaitForStore{Strict: true})
		s.awaitDocuments(0, allItems)
		s.await(2*time.Second, "all to be well", healthy)
	})
}

// unsampledID returns a row whose document no spot check looks for.
func unsampledID() int {
	return slices.MaxFunc(fifthOfIDs("oldest", 0), func(a, b int) int {
		return record.CompareRanks(strconv.Itoa(a), strconv.Itoa(b))
	})
}

func TestSpotCheck_BacksOffIfDamageReturns(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateSpotChecks(t, storeSetup{keys: noBackgroundPasses}, func(s *simStoreCluster) {
		generation := s.liveGeneration()

		var repairs []time.Time
		for range 4 {
			s.deleteDocuments(fifthOfIDs("oldest", 0)...)
			if len(repairs) > 0 {
				s.awaitDamage(noticeWithin, api.DamageWaiting)
			}

			s.awaitDocuments(5*time.Minute, allItems)
			repairs = append(repairs, time.Now())
		}

		for i, want := range []time.Duration{15 * time.Second, 30 * time.Second, time.Minute} {
			if got := repairs[i+1].Sub(repairs[i]); (got - want).Abs() > 3*time.Second {
				t.Errorf("got %s between the repairs %d and %d, want %s", got, i+1, i+2, want)
			}
		}

		s.awaitRecovery(time.Minute, generation)
		s.deleteDocuments(fifthOfIDs("oldest", 0)...)
		s.awaitDamage(noticeWithin, api.DamageWaiting)

		leader := s.status().Cluster.Leader
		s.kill(leader)
		s.revive(leader)
		s.awaitDamage(time.Minute, api.DamageWaiting)

		s.runStoreWait(api.WaitForStore{Strict: true}) // need not wait for the backoff
		s.awaitDocuments(0, allItems)
		s.awaitRecovery(10*time.Minute, generation)
	})
}

func TestSpotCheck_OnlyReportsDocumentsThatTargetDrops(t *testing.T) {
	simulateSpotChecks(t, storeSetup{oneNode: true, keys: noBackgroundPasses}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		s.target.drops.Store(new(func(d target.Document) bool { return bytes.Contains(d.Body, []byte("dropped")) }))
		s.db.Commit(steps(sourcetest.Insert, spotRows+1, spotRows+400, "dropped"))
		s.awaitDamage(noticeWithin, api.DamageUnrepairable)

		sleep(time.Minute)
		if one := s.status().Stores[0]; one.Reconciliation != nil || one.Damage == nil {
			t.Errorf("got the passes %+v and the damage %+v, want no pass, and the damage still reported",
				one.Reconciliation, one.Damage)
		}

		refusal := s.command("stores/search/wait", api.WaitForStore{Strict: true})
		if !strings.Contains(refusal, "does not keep") {
			t.Errorf("got %q from a strict wait, want a refusal that names the dropped documents", refusal)
		}

		s.target.drops.Store(nil)
		s.runStoreWait(api.WaitForStore{Strict: true})
		s.awaitRecovery(noticeWithin, generation)
	})
}

func TestStrictWait_RepairsTargetThatWasJustEmptied(t *testing.T) {
	for _, kind := range []targetKind{index, cache} {
		t.Run(kind.name, func(t *testing.T) {
			simulateStore(t, storeSetup{kind: kind, keys: noBackgroundPasses}, func(s *simStoreCluster) {
				for range 3 { // the later rounds would have to back off
					for id := range storeRows {
						s.deleteDocuments(id + 1)
					}

					s.runStoreWait(api.WaitForStore{Strict: true})
					if got := s.target.visible(false); !maps.Equal(got, s.documents(allItems)) {
						t.Fatalf("got %d documents after a strict wait, want %d", len(got), storeRows)
					}
				}
			})
		})
	}
}

func TestSpotCheck_ReportsDamageBeforeBackgroundPassCallsItDrift(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateSpotChecks(t, storeSetup{}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		s.killProcess()
		sleep(2 * time.Minute) // a background pass is due at the start
		s.deleteDocuments(fifthOfIDs("random", 3)...)
		s.startProcess(allItems)

		s.awaitDamageCount(1)
		s.awaitRecovery(time.Minute, generation)
	})
}

// The rows of a bulk insert are in the table before their documents are in the target.
func TestSpotCheck_DoesNotMistakeLagForDamage(t *testing.T) {
	simulateSpotChecks(t, storeSetup{oneNode: true, keys: noBackgroundPasses, latency: 8 * time.Second}, func(s *simStoreCluster) {
		s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.ItemRow(0, "")}})
		s.db.Commit(steps(sourcetest.Insert, 1, spotRows, "again"))
		s.awaitDocuments(time.Minute, allItems)

		sleep(noticeWithin)
		if one := s.status().Stores[0]; one.Damage != nil || one.SpotChecks.DamageFound != 0 {
			t.Errorf("got the damage %+v and %+v, want none", one.Damage, one.SpotChecks)
		}
	})
}

func TestSpotCheck_FindsNoDamageUnderChangesRejectionsAndReindex(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{latency: 300 * time.Millisecond}, churnForTenMinutes)
}

// churnForTenMinutes deletes and inserts random ranges of rows. It also adds a reindex, a second
// process and rejected documents, in the end more than a store lists.
func churnForTenMinutes(s *simStoreCluster) {
	random := rand.New(rand.NewPCG(4, 0))
	first := s.liveGeneration()
	s.target.rejects.Store(new(func(d target.Document) bool { return bytes.Contains(d.Body, []byte("bad")) }))

	const rounds, batch = 60, 40
	for round := range rounds {
		switch round {
		case rounds / 4:
			s.mustCommand("stores/search/rebuild", api.ManageStore{})
		case rounds * 3 / 4:
			s.startProcess(allItems)
		}

		from := 1 + random.Int64N(storeRows-batch)
		pause := time.Duration(random.Int64N(int64(8 * time.Second)))
		s.db.Commit(steps(sourcetest.Delete, from, from+batch, ""))
		sleep(pause)
		s.db.Commit(steps(sourcetest.Insert, from, from+batch-2, "good"))
		s.db.Commit(steps(sourcetest.Insert, from+batch-1, from+batch, "bad"))
		s.insert(2)

		if round == rounds-4 {
			s.db.Commit(steps(sourcetest.Insert, spotRows, spotRows+2*record.MaxListedRejections, "bad"))
		}
		sleep(10*time.Second - pause)

		if one := s.status().Stores[0]; one.Damage != nil || one.SpotChecks != nil && one.SpotChecks.DamageFound > 0 {
			s.t.Fatalf("round %d: got the damage %+v and %+v, want none", round, one.Damage, one.SpotChecks)
		}
	}

	one := s.status().Stores[0]
	checks := one.SpotChecks
	if one.Generation == first || !one.MoreRejected || checks.Sampled < 32 ||
		checks.AgeSeconds > noticeWithin.Seconds() {
		s.t.Errorf("got %+v with %+v, want a new fill with many rejections, whose spot checks are running", one, checks)
	}
}

func TestSpotCheck_CostsIdleStoreNoRequest(t *testing.T) {
	simulateSpotChecks(t, storeSetup{oneNode: true, keys: noBackgroundPasses}, func(s *simStoreCluster) {
		sleep(noticeWithin)
		before := s.target.requests.Load()
		sleep(2 * time.Minute)

		// Every five seconds, one request reads the mark, and another the count or the sample.
		if got, want := s.target.requests.Load()-before, int64(2*24); got > want {
			t.Errorf("got %d requests in two minutes, want at most %d", got, want)
		}

		one := s.status().Stores[0]
		if one.Documents != spotRows || one.SpotChecks.AgeSeconds > noticeWithin.Seconds() {
			t.Errorf("got %d documents and %+v, want %d and a recent spot check",
				one.Documents, one.SpotChecks, spotRows)
		}
	})
}
