package stores

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// replicaCluster is a store with "loads: replica". It has neither delay messages nor background
// passes, which would repair a stale document.
type replicaCluster struct {
	*sim.StoreCluster

	replica *sim.Replica
}

func simulateReplica(t *testing.T, scenario func(s replicaCluster)) {
	t.Helper()

	var replica *sim.Replica
	setup := sim.StoreSetup{Keys: "background_share: off", Prepare: func(s *sim.StoreCluster) {
		replica = sim.NewReplica(s.DB)
		s.PrepareProcess = replica.Attach

		s.Plain = strings.Replace(s.Plain, `@db/shop"`, `@db/shop", read_url: "postgres://cdc@replica/shop"`, 1)
		s.Plain += "\n    loads: replica"
		s.Config = s.ConfigWith(sim.AllItems)
	}}
	sim.RunStore(t, setup, func(s *sim.StoreCluster) { scenario(replicaCluster{s, replica}) })
}

// rename changes the first five items in one transaction.
func (s replicaCluster) rename(name string) {
	s.DB.Commit(sim.Steps(sourcetest.Update, 1, 5, name))
}

// awaitStoreWait repeats 'store wait' until it succeeds. The target must then equal the query.
func (s replicaCluster) awaitStoreWait() {
	s.T.Helper()
	want := s.Documents(sim.AllItems)

	s.WaitUntil(5*time.Minute, "a successful store wait", func() bool {
		var result api.Result
		s.Request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &result)
		return result.Done
	})
	if problem := sim.FirstDifference(s.Target.Visible(false), want); problem != "" {
		s.T.Fatalf("after store wait: %s", problem)
	}
}

func (s replicaCluster) awaitFallback(why string) {
	s.T.Helper()
	s.AwaitStore(time.Minute, fmt.Sprintf("the fallback %q", why), func(one api.Store) bool {
		return one.Replica != nil && strings.Contains(one.Replica.Fallback, why) && (why != "" || one.Replica.Fallback == "")
	})
}

func TestReplicaLoads_ShareMarksAndSparePrimary(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		const seconds, perSecond = 2, 250
		marks, fromPrimary := s.replica.Marks.Load(), s.replica.FromPrimary.Load()

		for i := range int64(seconds * perSecond) {
			id := 1 + i%sim.StoreRows
			s.DB.Commit(sim.Steps(sourcetest.Update, id, id, fmt.Sprint("change ", i)))
			sim.Sleep(time.Second / perSecond)
		}
		s.AwaitDocuments(time.Second, sim.AllItems)

		if got := s.replica.Marks.Load() - marks; got > 20*seconds+3 {
			t.Errorf("got %d marks in %d s, want 20 a second", got, seconds)
		}
		if got := s.replica.FromPrimary.Load() - fromPrimary; got != 0 {
			t.Errorf("got %d documents from the primary, want none", got)
		}

		s.AwaitStore(time.Minute, "most of the time of changes on the replica", func(one api.Store) bool {
			return one.Replica != nil && one.Replica.Fallback == "" && one.Cost.Total.Replica > one.Cost.Total.Changes/2
		})
	})
}

func TestReplicaLoads_WaitForLaggingReplica(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		fromPrimary := s.replica.FromPrimary.Load()
		s.replica.SetLag(20 * time.Second)

		s.rename("late")
		s.AwaitStore(15*time.Second, "staleness that is blamed on the replica", func(one api.Store) bool {
			return one.WaitingFor == record.OnReplica && one.StaleSeconds >= 5
		})

		s.awaitStoreWait()
		s.AwaitStore(time.Minute, "the wait in the status", func(one api.Store) bool { return one.Replica.WaitSeconds >= 19 })
		if got := s.replica.FromPrimary.Load() - fromPrimary; got != 0 {
			t.Errorf("got %d documents from the primary, want none", got)
		}
	})
}

// replicaFault makes the replica unusable until it ends.
type replicaFault struct {
	why string // a part of the status
	set func(r *sim.Replica, active bool)
}

func replicaFaults() map[string]replicaFault {
	linkFailing := func(fault sim.LinkFault) func(*sim.Replica, bool) {
		return func(r *sim.Replica, active bool) {
			r.Link.Set(nil)
			if active {
				r.Link.Set(fault)
			}
		}
	}

	return map[string]replicaFault{
		"paused":   {"too far behind", (*sim.Replica).SetPaused},
		"promoted": {"not in the primary's history", (*sim.Replica).SetPromoted},
		"refusing": {"connection refused", linkFailing(sim.Refused)},
		"silent":   {"has not responded", linkFailing(sim.Silent)},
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
					sim.Sleep(20 * time.Second)
					s.rename(fmt.Sprint("round ", round))
					s.AwaitDocuments(8*time.Second, sim.AllItems)
				}

				fault.set(s.replica, false)
				sim.Sleep(time.Minute)
				fromPrimary := s.replica.FromPrimary.Load()

				s.rename("after the fault")
				s.awaitStoreWait()
				s.awaitFallback("")
				if got := s.replica.FromPrimary.Load() - fromPrimary; got != 0 {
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
		s.replica.SetPaused(true)
		s.DB.CommitUnlogged(sim.Steps(sourcetest.Update, 1, 5, "unlogged"))
		s.MustCommand("stores/search/verify", api.ManageStore{Repair: true})
		s.AwaitDocuments(time.Minute, sim.AllItems)

		repaired := s.Documents(sim.AllItems)
		former := s.LiveGeneration()
		s.MustCommand("stores/search/rebuild", api.ManageStore{})
		s.AwaitSwitchFrom(former)
		s.ExpectUnchanged(repaired, time.Second)
	})
}

// The replica has reached the mark, so only the primary can tell that it has writes of its own.
func TestReplicaLoads_RefuseReplicaPromotedBesideIdlePrimary(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateReplica(t, func(s replicaCluster) {
		s.rename("same")
		s.awaitStoreWait()

		s.replica.SetPromoted(true)
		s.rename("same")
		s.awaitStoreWait()
		s.awaitFallback("not in the primary's history")
	})
}

func TestReplicaLoads_SurviveRandomFaults(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, seed := range sim.FreshSeeds(t, 3) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			simulateReplica(t, func(s replicaCluster) {
				s.StartProcess(sim.AllItems)
				random := rand.New(rand.NewPCG(seed, 3))
				writer := sim.NewRandomWriter(s.DB, seed)

				for _, name := range []string{"paused", "promoted", "refusing", "silent"} {
					s.runRandomRound(random, writer, replicaFaults()[name])
				}
			})
		})
	}
}

// runRandomRound changes rows while the replica lags and has a fault, beside a pass or a reindex.
func (s replicaCluster) runRandomRound(random *rand.Rand, writer *sim.RandomWriter, fault replicaFault) {
	s.T.Helper()
	upTo := func(most time.Duration) time.Duration { return time.Duration(random.Int64N(int64(most))) }

	stop := writer.Start(s.T.Context())
	defer stop()

	s.replica.SetLag(upTo(4 * time.Second))
	if random.IntN(2) == 0 {
		s.Command("stores/search/rebuild", api.ManageStore{})
	} else {
		s.Command("stores/search/verify", api.ManageStore{Repair: true})
	}

	sim.Sleep(upTo(5 * time.Second))
	fault.set(s.replica, true)
	sim.Sleep(upTo(40 * time.Second))
	stop()

	s.awaitStoreWait()
	fault.set(s.replica, false)

	sim.Sleep(40 * time.Second) // the store returns to the replica, and a reindex ends
	if got, want := s.Target.Visible(true), s.Documents(sim.AllItems); !maps.Equal(got, want) {
		s.T.Fatal(sim.FirstDifference(got, want))
	}
}
