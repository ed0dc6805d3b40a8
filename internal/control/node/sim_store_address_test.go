package node_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// simAddress is a target's address with two writable servers behind it.
type simAddress struct {
	reached, other *simTarget
	moves          atomic.Int64
}

// move exchanges the servers' contents, so that all connections reach the other server.
func (a *simAddress) move() {
	t, o := a.reached, a.other
	t.mu.Lock()
	defer t.mu.Unlock()

	t.indexes, o.indexes = o.indexes, t.indexes
	t.marks, o.marks = o.marks, t.marks
	t.live, o.live = o.live, t.live
	a.moves.Add(1)
}

// expectStillWaiting changes rows, and requires that status names the address, and that no reindex runs.
func (s *simStoreCluster) expectStillWaiting(d time.Duration, generation string) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < d; sleep(10 * time.Second) {
		s.insert(1)
		s.awaitStoreError(0, "alternates between servers")
		if s.liveGeneration() != generation {
			s.t.Fatalf("got the fill %s, want no reindex after %s", s.liveGeneration(), generation)
		}
	}
}

func TestStore_ReindexesOnceAfterRoundRobinEnds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for last, kind := range []targetKind{index, cache} {
		t.Run(fmt.Sprint(kind.name, " on server ", last), func(t *testing.T) {
			simulateStore(t, storeSetup{kind: kind}, func(s *simStoreCluster) {
				a := &simAddress{reached: s.target, other: newSimTarget(s.target.kind)}
				first := s.liveGeneration()

				s.target.beforeCheck.Store(new(a.move))
				s.awaitStoreError(15*time.Second, "alternates between servers")
				s.changeRows(6)
				s.expectStillWaiting(2*time.Minute, first)

				s.killProcess()
				s.crashLeader()
				s.startProcess(allItems)
				s.awaitStoreError(30*time.Second, "alternates between servers")
				s.expectStillWaiting(2*time.Minute, first)

				s.target.beforeCheck.Store(nil)
				sleep(time.Second)
				if a.moves.Load()%2 != int64(last) {
					a.move()
				}
				s.awaitFollowing(2*time.Minute, allItems)
			})
		})
	}
}

// Each of the first moves looks like a switchover, or like its rollback.
func TestStore_StopsReindexingIfAddressKeepsMoving(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{kind: cache}, func(s *simStoreCluster) {
		const stay = 70 * time.Second
		a := &simAddress{reached: s.target, other: newSimTarget(s.target.kind)}

		for n := range int64(7) {
			a.move()
			s.changeRows(6 + n)
			sleep(stay)
			if n < 2 || s.status().Stores[0].State == api.StoreFollowing {
				s.awaitFollowing(0, allItems)
			}
		}

		last := s.liveGeneration()
		for range 4 {
			a.move()
			s.expectStillWaiting(stay, last)
		}
		s.awaitFollowing(5*time.Minute, allItems)
	})
}

func TestStore_ReindexesIfProcessesDisagreeAboutOneServer(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{kind: cache}, func(s *simStoreCluster) {
		s.startProcess(allItems)
		s.target.wipe() // the next loss has its reindex delayed
		sleep(10 * time.Second)
		s.awaitFollowing(time.Minute, allItems)

		var unlucky atomic.Pointer[targetClient]
		for range 3 {
			lost := s.liveGeneration()
			s.target.missesWrites.Store(new(func(c *targetClient, generation string) bool {
				unlucky.CompareAndSwap(nil, c)
				return generation == lost && unlucky.Load() == c
			}))
			s.awaitStore(4*time.Minute, "a reindex", func(api.Store) bool { return s.liveGeneration() != lost })
			s.awaitFollowing(time.Minute, allItems)
		}
	})
}
