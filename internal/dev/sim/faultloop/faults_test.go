package faultloop

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// faultKind is something that can go wrong with one victim.
type faultKind struct {
	name string
	// victims returns those that the fault can strike now.
	victims func(l *faultLoop) []string
	strike  func(l *faultLoop, victim string, f *fault) effect
}

// effect is a fault that has begun.
type effect struct {
	// felt reports whether the fault has met any work yet. It is nil if that is certain.
	felt func() bool
	end  func()

	keeps string // see sim.Cause.Keeps
}

func faultKinds() []faultKind {
	leader := (*faultLoop).leaderAsVictim
	followers := (*faultLoop).followers
	processes := (*faultLoop).liveProcesses
	stores := (*faultLoop).storeNames
	kafka := func(*faultLoop) []string { return []string{"kafka"} }
	database := func(*faultLoop) []string { return []string{"database"} }

	return []faultKind{
		{"kill of the leader", leader, killNode},
		{"kill of a follower", followers, killNode},
		{"kill of a store process", processes, killStoreProcess},
		{"restart of the leader", leader, restartNode},

		{"freeze of the leader", leader, freezeNode},
		{"freeze of a follower", followers, freezeNode},
		{"freeze of a store process", processes, freezeStoreProcess},

		{"partition of the leader", leader, isolateHost},
		{"partition of a follower", followers, isolateHost},
		{"partition of a store process", processes, isolateHost},
		{"one-way partition from the leader", leader, holdSent},
		{"one-way partition to the leader", leader, holdReceived},

		{"delay at the leader", leader, delayHost},
		{"delay at a follower", followers, delayHost},
		{"delay at a store process", processes, delayHost},

		{"slow publishes", kafka, slowPublishes},
		{"publishes that time out", kafka, failPublishes},
		{"lookups that time out", database, failLookups},
		{"a query that fails for one row", database, failOneRow},
		{"a query that fails for all rows", database, failAllRows},

		{"writes that fail halfway", stores, failWrites},
		{"writes that succeed but report failure", stores, loseWriteResponses},
		{"outage of a target", stores, stopTarget},
		{"reindex", stores, reindex},
		{"values whose type widens", mappingAsVictim, widenValues},
	}
}

// leaderAsVictim returns the leader, once it runs the pipeline and unless a fault has struck it.
func (l *faultLoop) leaderAsVictim() []string {
	for id := range l.Running {
		// The status of every node, at every tick, would cost more than the rest of the loop.
		if !l.struck[id] && l.DB.IsReadBy(l.Hosts[id]) && l.StatusOf(id).Cluster.Leader == id {
			return []string{id}
		}
	}
	return nil
}

func (l *faultLoop) followers() []string {
	leader := l.leaderAsVictim()
	if leader == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.Running)), func(id string) bool { return id == leader[0] })
}

func (l *faultLoop) liveProcesses() (hosts []string) {
	for number, p := range l.Processes {
		if !p.Killed.Load() {
			hosts = append(hosts, sim.ProcessHost(number))
		}
	}
	return hosts
}

func (l *faultLoop) storeNames() []string { return slices.Sorted(maps.Keys(l.stores)) }

func (l *faultLoop) processNumber(host string) int {
	number := 0
	for sim.ProcessHost(number) != host {
		number++
	}
	return number
}

func killNode(l *faultLoop, id string, _ *fault) effect {
	l.Kill(id)
	return effect{end: func() { l.Revive(id) }, keeps: "Node " + id + " does not respond"}
}

func restartNode(l *faultLoop, id string, _ *fault) effect {
	if err := l.Stop(id); err != nil {
		l.T.Fatalf("node %s: %v", id, err)
	}
	return effect{end: func() { l.Start(id) }}
}

func killStoreProcess(l *faultLoop, host string, _ *fault) effect {
	l.KillProcessNumber(l.processNumber(host))
	return effect{end: func() { l.StartProcess(sim.JoinedItems) }}
}

func freezeNode(l *faultLoop, id string, _ *fault) effect { return l.freeze(id, l.Hosts[id]) }

// freezeStoreProcess freezes a process in the middle of its writes, until its peer has taken over.
// The rows are deleted meanwhile, so the late writes must not bring their documents back.
func freezeStoreProcess(l *faultLoop, host string, _ *fault) effect {
	const first, last = 1001, 1008 // of every partition, and out of the random writer's reach
	l.DB.Commit(sim.Steps(sourcetest.Insert, first, last, "late"))
	sim.Sleep(sim.UsualRoundTrip * 3 / 2) // the publish, and half of the write

	frozen := l.freeze(host, &l.Processes[l.processNumber(host)].Host)
	l.DB.Commit(sim.Steps(sourcetest.Delete, first, last, ""))

	takenOver := time.Now().Add(l.Kafka.Topics.Session + time.Second)
	return effect{felt: func() bool { return frozen.felt() && time.Now().After(takenOver) }, end: frozen.end}
}

func (l *faultLoop) freeze(name string, host *sim.Host) effect {
	thaw := host.Freeze()
	silence := l.inject(&simnet.Fault{Host: name, HoldSent: true, HoldReceived: true})

	return effect{felt: silence.felt, end: func() {
		thaw()
		silence.end()
	}}
}

func isolateHost(l *faultLoop, host string, _ *fault) effect {
	l.Network.Isolate(host, true)
	return effect{end: func() { l.Network.Isolate(host, false) }}
}

func holdSent(l *faultLoop, host string, _ *fault) effect {
	return l.inject(&simnet.Fault{Host: host, HoldSent: true})
}

func holdReceived(l *faultLoop, host string, _ *fault) effect {
	return l.inject(&simnet.Fault{Host: host, HoldReceived: true})
}

func delayHost(l *faultLoop, host string, f *fault) effect {
	return l.inject(&simnet.Fault{Host: host, Delay: f.delay})
}

func (l *faultLoop) inject(f *simnet.Fault) effect {
	return effect{felt: func() bool { return f.Hits() > 0 }, end: l.Network.Inject(f)}
}

func slowPublishes(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.Kafka.FromNodes, f.delay, nil)
}

func failPublishes(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.Kafka.FromNodes, f.delay, sim.ErrInjected)
}

func failLookups(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.DB.Lookups, f.delay, sim.ErrInjected)
}

// failOneRow lasts until the other rows of every partition have got past that row.
func failOneRow(l *faultLoop, _ string, f *fault) effect {
	const first, last = 2001, 2020 // out of the random writer's reach
	bad := fmt.Sprint(first + f.choice%(last-first))

	failing := l.failRows(f, func(id string) bool { return id == bad })
	l.DB.Commit(sim.Steps(sourcetest.Insert, first, last, "beside a bad row"))

	othersAreWritten := func() bool {
		visible := l.Target.Visible(true)
		for id := first; id <= last; id++ {
			if key := fmt.Sprint(id); key != bad && visible[key] == "" {
				return false
			}
		}
		return true
	}

	return effect{felt: func() bool { return failing.felt() && othersAreWritten() }, end: func() {
		failing.end()
		l.DB.Commit(sim.Steps(sourcetest.Update, first, last, "corrected"))
	}}
}

func failAllRows(l *faultLoop, _ string, f *fault) effect {
	return l.failRows(f, func(string) bool { return true })
}

// failRows makes the stores' queries fail for some rows, with a random error code.
func (l *faultLoop) failRows(f *fault, fails func(id string) bool) effect {
	var felt atomic.Bool
	l.DB.RowFault.Store(new(sim.RowFault(func(id string) error {
		if !fails(id) {
			return nil
		}
		felt.Store(true)
		return fmt.Errorf("error %05d", f.choice%100_000)
	})))
	return effect{felt: felt.Load, end: func() { l.DB.RowFault.Store(nil) }}
}

// impairLink makes each round trip take a while, and end with err.
func impairLink(path *sim.Link, takes time.Duration, err error) effect {
	var felt atomic.Bool
	path.Set(func() (time.Duration, error) {
		felt.Store(true)
		return takes, err
	})
	return effect{felt: felt.Load, end: func() { path.Set(sim.UsualLatency) }}
}

func failWrites(l *faultLoop, store string, f *fault) effect {
	return impairWrites(l.stores[store].target, f, func(docs int) int { return docs / 2 })
}

func loseWriteResponses(l *faultLoop, store string, f *fault) effect {
	return impairWrites(l.stores[store].target, f, func(docs int) int { return docs })
}

// impairWrites makes two in three writes fail, after they have stored their first documents.
func impairWrites(target *sim.Target, f *fault, stored func(docs int) int) effect {
	var felt atomic.Bool
	random := rand.New(rand.NewPCG(uint64(f.choice), 0)) // guarded by the target's lock

	target.WriteFault.Store(new(func(docs int) (int, error) {
		if random.IntN(3) == 0 {
			return docs, nil
		}
		felt.Store(true)
		return stored(docs), sim.ErrInjected
	}))
	return effect{felt: felt.Load, end: func() { target.WriteFault.Store(nil) }}
}

func stopTarget(l *faultLoop, store string, _ *fault) effect {
	target := l.stores[store].target
	before := target.TurnedAway.Load()
	target.Down.Store(true)

	return effect{
		felt: func() bool { return target.TurnedAway.Load() > before },
		end:  func() { target.Down.Store(false) },
	}
}

// reindex orders a reindex. Another fault may depose the leader before that has stored the order,
// so the operator repeats it until it is accepted.
func reindex(l *faultLoop, store string, _ *fault) effect {
	accepted := false
	order := func() bool {
		if accepted {
			return true
		}

		for _, leader := range l.leaderAsVictim() {
			var failure api.Failure
			l.Request(leader, http.MethodPost,
				fmt.Sprintf("/api/stores/%s/rebuild", store), api.ManageStore{}, &failure)
			accepted = failure.Error == ""
		}
		return accepted
	}

	l.stores[store].reindexed = true
	order()
	return effect{felt: order, end: func() {}}
}
