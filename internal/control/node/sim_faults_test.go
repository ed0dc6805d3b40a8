package node_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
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

		{"writes that fail halfway", stores, failWrites},
		{"writes that succeed but report failure", stores, loseWriteResponses},
		{"outage of a target", stores, stopTarget},
		{"reindex", stores, reindex},
	}
}

// leaderAsVictim returns the leader, once it runs the pipeline and unless a fault has struck it.
func (l *faultLoop) leaderAsVictim() []string {
	for id := range l.running {
		// The status of every node, at every tick, would cost more than the rest of the loop.
		if !l.struck[id] && l.db.isReadBy(l.hosts[id]) && l.statusOf(id).Cluster.Leader == id {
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
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.running)), func(id string) bool { return id == leader[0] })
}

func (l *faultLoop) liveProcesses() (hosts []string) {
	for number, p := range l.processes {
		if !p.killed.Load() {
			hosts = append(hosts, processHost(number))
		}
	}
	return hosts
}

func (l *faultLoop) storeNames() []string { return slices.Sorted(maps.Keys(l.stores)) }

func (l *faultLoop) processNumber(host string) int {
	number := 0
	for processHost(number) != host {
		number++
	}
	return number
}

func killNode(l *faultLoop, id string, _ *fault) effect {
	l.kill(id)
	return effect{end: func() { l.revive(id) }}
}

func restartNode(l *faultLoop, id string, _ *fault) effect {
	if err := l.stop(id); err != nil {
		l.t.Fatalf("node %s: %v", id, err)
	}
	return effect{end: func() { l.start(id) }}
}

func killStoreProcess(l *faultLoop, host string, _ *fault) effect {
	l.killProcessNumber(l.processNumber(host))
	return effect{end: func() { l.startProcess(joinedItems) }}
}

func freezeNode(l *faultLoop, id string, _ *fault) effect { return l.freeze(id, l.hosts[id]) }

// freezeStoreProcess freezes a process in the middle of its writes, until its peer has taken over.
// The rows are deleted meanwhile, so the late writes must not bring their documents back.
func freezeStoreProcess(l *faultLoop, host string, _ *fault) effect {
	const first, last = 1001, 1008 // of every partition, and out of the random writer's reach
	l.db.Commit(steps(sourcetest.Insert, first, last, "late"))
	sleep(usualRoundTrip * 3 / 2) // the publish, and half of the write

	frozen := l.freeze(host, &l.processes[l.processNumber(host)].simHost)
	l.db.Commit(steps(sourcetest.Delete, first, last, ""))

	takenOver := time.Now().Add(l.kafka.topics.Session + time.Second)
	return effect{felt: func() bool { return frozen.felt() && time.Now().After(takenOver) }, end: frozen.end}
}

func (l *faultLoop) freeze(name string, host *simHost) effect {
	thaw := host.freeze()
	silence := l.inject(&simnet.Fault{Host: name, HoldSent: true, HoldReceived: true})

	return effect{felt: silence.felt, end: func() {
		thaw()
		silence.end()
	}}
}

func isolateHost(l *faultLoop, host string, _ *fault) effect {
	l.network.Isolate(host, true)
	return effect{end: func() { l.network.Isolate(host, false) }}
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
	return effect{felt: func() bool { return f.Hits() > 0 }, end: l.network.Inject(f)}
}

var errInjected = errors.New("an injected failure")

func slowPublishes(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.kafka.fromNodes, f.delay, nil)
}

func failPublishes(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.kafka.fromNodes, f.delay, errInjected)
}

func failLookups(l *faultLoop, _ string, f *fault) effect {
	return impairLink(&l.db.lookups, f.delay, errInjected)
}

// impairLink makes each round trip take a while, and end with err.
func impairLink(path *link, takes time.Duration, err error) effect {
	var felt atomic.Bool
	path.set(func() (time.Duration, error) {
		felt.Store(true)
		return takes, err
	})
	return effect{felt: felt.Load, end: func() { path.set(usualLatency) }}
}

func failWrites(l *faultLoop, store string, f *fault) effect {
	return impairWrites(l.stores[store].target, f, func(docs int) int { return docs / 2 })
}

func loseWriteResponses(l *faultLoop, store string, f *fault) effect {
	return impairWrites(l.stores[store].target, f, func(docs int) int { return docs })
}

// impairWrites makes two in three writes fail, after they have stored their first documents.
func impairWrites(target *simTarget, f *fault, stored func(docs int) int) effect {
	var felt atomic.Bool
	random := rand.New(rand.NewPCG(uint64(f.choice), 0)) // guarded by the target's lock

	target.writeFault.Store(new(func(docs int) (int, error) {
		if random.IntN(3) == 0 {
			return docs, nil
		}
		felt.Store(true)
		return stored(docs), errInjected
	}))
	return effect{felt: felt.Load, end: func() { target.writeFault.Store(nil) }}
}

func stopTarget(l *faultLoop, store string, _ *fault) effect {
	target := l.stores[store].target
	before := target.turnedAway.Load()
	target.down.Store(true)

	return effect{
		felt: func() bool { return target.turnedAway.Load() > before },
		end:  func() { target.down.Store(false) },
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
			l.request(leader, http.MethodPost,
				fmt.Sprintf("/api/stores/%s/rebuild", store), api.ManageStore{}, &failure)
			accepted = failure.Error == ""
		}
		return accepted
	}

	l.stores[store].reindexed = true
	order()
	return effect{felt: order, end: func() {}}
}
