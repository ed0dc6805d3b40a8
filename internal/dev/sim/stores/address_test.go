package stores

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// simAddress is a target's address with two writable servers behind it.
type simAddress struct {
	reached, other *sim.Target
	moves          atomic.Int64
}

// move exchanges the servers' contents, so that all connections reach the other server.
func (a *simAddress) move() {
	t, o := a.reached, a.other
	t.Mu.Lock()
	defer t.Mu.Unlock()

	t.Indexes, o.Indexes = o.Indexes, t.Indexes
	t.Marks, o.Marks = o.Marks, t.Marks
	t.Live, o.Live = o.Live, t.Live
	a.moves.Add(1)
}

// expectStillWaiting changes rows, and requires that status names the address, and that no reindex
// runs.
func expectStillWaiting(s *sim.StoreCluster, d time.Duration, generation string) {
	s.T.Helper()
	for began := time.Now(); time.Since(began) < d; sim.Sleep(10 * time.Second) {
		s.Insert(1)
		s.AwaitStoreError(0, "alternates between servers")
		if s.LiveGeneration() != generation {
			s.T.Fatalf("got the fill %s, want no reindex after %s", s.LiveGeneration(), generation)
		}
	}
}

func TestStore_ReindexesOnceAfterRoundRobinEnds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for last, kind := range []sim.TargetKind{sim.Index, sim.Cache} {
		t.Run(fmt.Sprint(kind.Name, " on server ", last), func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind}, func(s *sim.StoreCluster) {
				a := &simAddress{reached: s.Target, other: sim.NewTarget(s.Target.Kind)}
				first := s.LiveGeneration()

				s.Target.BeforeCheck.Store(new(a.move))
				s.AwaitStoreError(15*time.Second, "alternates between servers")
				s.ChangeRows(6)
				expectStillWaiting(s, 2*time.Minute, first)

				s.KillProcess()
				s.CrashLeader()
				s.StartProcess(sim.AllItems)
				s.AwaitStoreError(30*time.Second, "alternates between servers")
				expectStillWaiting(s, 2*time.Minute, first)

				s.Target.BeforeCheck.Store(nil)
				sim.Sleep(time.Second)
				if a.moves.Load()%2 != int64(last) {
					a.move()
				}
				s.AwaitFollowing(2*time.Minute, sim.AllItems)
			})
		})
	}
}

// Each of the first moves looks like a switchover, or like its rollback.
func TestStore_StopsReindexingIfAddressKeepsMoving(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache}, func(s *sim.StoreCluster) {
		const stay = 70 * time.Second
		a := &simAddress{reached: s.Target, other: sim.NewTarget(s.Target.Kind)}

		for n := range int64(7) {
			a.move()
			s.ChangeRows(6 + n)
			sim.Sleep(stay)
			if n < 2 || s.Status().Stores[0].State == api.StoreFollowing {
				s.AwaitFollowing(0, sim.AllItems)
			}
		}

		last := s.LiveGeneration()
		for range 4 {
			a.move()
			expectStillWaiting(s, stay, last)
		}
		s.AwaitFollowing(5*time.Minute, sim.AllItems)
	})
}

func TestStore_ReindexesIfProcessesDisagreeAboutOneServer(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache}, func(s *sim.StoreCluster) {
		s.StartProcess(sim.AllItems)
		s.Target.Wipe() // the next loss has its reindex delayed
		sim.Sleep(10 * time.Second)
		s.AwaitFollowing(time.Minute, sim.AllItems)

		var unlucky atomic.Pointer[sim.TargetClient]
		for range 3 {
			lost := s.LiveGeneration()
			s.Target.MissesWrites.Store(new(func(c *sim.TargetClient, generation string) bool {
				unlucky.CompareAndSwap(nil, c)
				return generation == lost && unlucky.Load() == c
			}))
			s.AwaitStore(4*time.Minute, "a reindex", func(api.Store) bool { return s.LiveGeneration() != lost })
			s.AwaitFollowing(time.Minute, sim.AllItems)
		}
	})
}
