package node_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// replicaCluster is a store with "loads: replica". It has neither delay messages nor background
// passes, which would repair a stale document.
type replicaCluster struct {
	*simStoreCluster

	replica *simReplica
}

func simulateReplica(t *testing.T, scenario func(s replicaCluster)) {
	t.Helper()

	var replica *simReplica
	setup := storeSetup{keys: "background_share: off", prepare: func(s *simStoreCluster) {
		replica = newSimReplica(s.db)
		s.prepareProcess = replica.attach

		s.plain = strings.Replace(s.plain, `@db/shop"`, `@db/shop", read_url: "postgres://cdc@replica/shop"`, 1)
		s.plain += "\n    loads: replica"
		s.config = s.configWith(allItems)
	}}
	simulateStore(t, setup, func(s *simStoreCluster) { scenario(replicaCluster{s, replica}) })
}

// rename changes the first five items in one transaction.
func (s replicaCluster) rename(name string) {
	s.db.Commit(steps(sourcetest.Update, 1, 5, name))
}

// awaitStoreWait repeats 'store wait' until it succeeds. The target must then equal the query.
func (s replicaCluster) awaitStoreWait() {
	s.t.Helper()
	want := s.documents(allItems)

	s.waitUntil(5*time.Minute, "a successful store wait", func() bool {
		var result api.Result
		s.request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &result)
		return result.Done
	})
	if problem := firstDifference(s.target.visible(false), want); problem != "" {
		s.t.Fatalf("after store wait: %s", problem)
	}
}

func (s replicaCluster) awaitFallback(why string) {
	s.t.Helper()
	s.awaitStore(time.Minute, fmt.Sprintf("the fallback %q", why), func(one api.Store) bool {
		return one.Replica != nil && strings.Contains(one.Replica.Fallback, why) && (why != "" || one.Replica.Fallback == "")
	})
}

func TestReplicaLoads_ShareMarksAndSparePrimary(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		const seconds, perSecond = 2, 250
		marks, fromPrimary := s.replica.marks.Load(), s.replica.fromPrimary.Load()

		for i := range int64(seconds * perSecond) {
			id := 1 + i%storeRows
			s.db.Commit(steps(sourcetest.Update, id, id, fmt.Sprint("change ", i)))
			sleep(time.Second / perSecond)
		}
		s.awaitDocuments(time.Second, allItems)

		if got := s.replica.marks.Load() - marks; got > 20*seconds+3 {
			t.Errorf("got %d marks in %d s, want 20 a second", got, seconds)
		}
		if got := s.replica.fromPrimary.Load() - fromPrimary; got != 0 {
			t.Errorf("got %d documents from the primary, want none", got)
		}

		s.awaitStore(time.Minute, "most of the time of changes on the replica", func(one api.Store) bool {
			return one.Replica != nil && one.Replica.Fallback == "" && one.Cost.Total.Replica > one.Cost.Total.Changes/2
		})
	})
}

func TestReplicaLoads_WaitForLaggingReplica(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		fromPrimary := s.replica.fromPrimary.Load()
		s.replica.setLag(20 * time.Second)

		s.rename("late")
		s.awaitStore(15*time.Second, "staleness that is blamed on the replica", func(one api.Store) bool {
			return one.WaitingFor == record.OnReplica && one.StaleSeconds >= 5
		})

		s.awaitStoreWait()
		s.awaitStore(time.Minute, "the wait in the status", func(one api.Store) bool { return one.Replica.WaitSeconds >= 19 })
		if got := s.replica.fromPrimary.Load() - fromPrimary; got != 0 {
			t.Errorf("got %d documents from the primary, want none", got)
		}
	})
}

// replicaFault makes the replica unusable until it ends.
type replicaFault struct {
	why string // a part of the status
	set func(r *simReplica, active bool)
}

func replicaFaults() map[string]replicaFault {
	linkFailing := func(fault linkFault) func(*simReplica, bool) {
		return func(r *simReplica, active bool) {
			r.link.set(nil)
			if active {
				r.link.set(fault)
			}
		}
	}

	return map[string]replicaFault{
		"paused":   {"too far behind", (*simReplica).setPaused},
		"promoted": {"not in the primary's history", (*simReplica).setPromoted},
		"refusing": {"connection refused", linkFailing(refused)},
		"silent":   {"has not responded", linkFailing(silent)},
	}
}

func TestReplicaLoads_UsePrimaryUntilReplicaWorksAgain(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for name, fault := range replicaFaults() {
		t.Run(name, func(t *testing.T) {
			simulateReplica(t, func(s replicaCluster) {
				fault.set(s.replica, true)
				s.rename("during the fault")
				s.awaitStoreWait()
				s.awaitFallback(fault.why)

				// No edit waits for 30 s again, also when the replica is tried.
				for round := range 4 {
					sleep(20 * time.Second)
					s.rename(fmt.Sprint("round ", round))
					s.awaitDocuments(8*time.Second, allItems)
				}

				fault.set(s.replica, false)
				sleep(time.Minute)
				fromPrimary := s.replica.fromPrimary.Load()

				s.rename("after the fault")
				s.awaitStoreWait()
				s.awaitFallback("")
				if got := s.replica.fromPrimary.Load() - fromPrimary; got != 0 {
					t.Errorf("got %d documents from the primary after the fault, want none", got)
				}
			})
		})
	}
}

// The replica has reached every earlier mark, and the messages of a reindex name no commit.
func TestReplicaLoads_DoNotUndoRepair(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		s.replica.setPaused(true)
		s.db.commitUnlogged(steps(sourcetest.Update, 1, 5, "unlogged"))
		s.mustCommand("stores/search/verify", api.ManageStore{Repair: true})
		s.awaitDocuments(time.Minute, allItems)

		repaired := s.documents(allItems)
		former := s.liveGeneration()
		s.mustCommand("stores/search/rebuild", api.ManageStore{})
		s.awaitSwitchFrom(former)
		s.expectUnchanged(repaired, time.Second)
	})
}

// The replica has reached the mark, so only the primary can tell that it has writes of its own.
func TestReplicaLoads_RefuseReplicaPromotedBesideIdlePrimary(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		s.rename("same")
		s.awaitStoreWait()

		s.replica.setPromoted(true)
		s.rename("same")
		s.awaitStoreWait()
		s.awaitFallback("not in the primary's history")
	})
}

func TestReplicaLoads_SurviveRandomFaults(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, seed := range freshSeeds(t, 3) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			simulateReplica(t, func(s replicaCluster) {
				s.startProcess(allItems)
				random := rand.New(rand.NewPCG(seed, 3))
				writer := newRandomWriter(s.db, seed)

				for _, name := range []string{"paused", "promoted", "refusing", "silent"} {
					s.runRandomRound(random, writer, replicaFaults()[name])
				}
			})
		})
	}
}

// runRandomRound changes rows while the replica lags and has a fault, beside a pass or a reindex.
func (s replicaCluster) runRandomRound(random *rand.Rand, writer *randomWriter, fault replicaFault) {
	s.t.Helper()
	upTo := func(most time.Duration) time.Duration { return time.Duration(random.Int64N(int64(most))) }

	stop := writer.start(s.t.Context())
	defer stop()

	s.replica.setLag(upTo(4 * time.Second))
	if random.IntN(2) == 0 {
		s.command("stores/search/rebuild", api.ManageStore{})
	} else {
		s.command("stores/search/verify", api.ManageStore{Repair: true})
	}

	sleep(upTo(5 * time.Second))
	fault.set(s.replica, true)
	sleep(upTo(40 * time.Second))
	stop()

	s.awaitStoreWait()
	fault.set(s.replica, false)

	sleep(40 * time.Second) // the store returns to the replica, and a reindex ends
	if got, want := s.target.visible(true), s.documents(allItems); !maps.Equal(got, want) {
		s.t.Fatal(firstDifference(got, want))
	}
}
