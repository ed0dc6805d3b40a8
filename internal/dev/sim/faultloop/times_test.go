package faultloop

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/events"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

// The last stage of the fault loop, without its rounds.
func TestTimes_OutlastLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFaultLoop(t, 1)
		defer l.Shutdown()
		defer l.StopProcesses()

		l.begin()
		l.repeatLongOutage()
	})
}

// repeatLongOutage stops one target twice, with a healthy time in between. The leader changes in
// each of the three periods. The faults of the rounds are too short to be told apart in the events.
func (l *faultLoop) repeatLongOutage() {
	random := rand.New(rand.NewPCG(l.seed, 2))
	store := l.storeNames()[random.IntN(len(l.stores))]
	changes := []func(){l.killAndReviveLeader, l.restartAllNodes}
	random.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })

	l.stopTargetDuring(store, changes[0])

	l.watchFor(time.Duration(2+random.IntN(20)) * time.Second)
	l.MustCommand("transfer", api.Transfer{})
	l.watchFor(events.SettleTime + 2*sim.TimeSlack)

	l.stopTargetDuring(store, changes[1])
}

func (l *faultLoop) stopTargetDuring(store string, changeLeader func()) {
	headline := api.StoreSubject(store) + " is waiting"
	outage := stopTarget(l, store, nil)
	cause := l.times.Begin(sim.Cause{Keeps: headline})
	l.Insert(1)

	l.watchFor(sim.TimeSlack + 4*time.Second)
	changeLeader()
	l.watchFor(sim.TimeSlack)

	cause.Repair()
	outage.end()
	l.awaitConvergence()
}

func (l *faultLoop) killAndReviveLeader() {
	leader, _ := l.Roles()
	l.Kill(leader)
	cause := l.times.Begin(sim.Cause{Keeps: "Node " + leader + " does not respond"})

	l.watchFor(sim.TimeSlack + 4*time.Second)
	cause.Repair()
	l.Revive(leader)
}

func (l *faultLoop) restartAllNodes() {
	all := slices.Sorted(maps.Keys(l.Running))
	for _, id := range all {
		l.Kill(id)
	}
	l.Revive(all...)
}

// watchFor looks at the status every second, as the status page does.
func (l *faultLoop) watchFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); sim.Sleep(time.Second) {
		if err := l.times.Judge(new(l.Status())); err != nil {
			l.T.Fatal(err)
		}
	}
}

func (l *faultLoop) judgeTimes() {
	if err := l.times.Judge(new(l.Status())); err != nil {
		l.T.Fatal(err)
	}
	if err := l.times.JudgeEvents(l.Events()); err != nil {
		l.T.Fatal(err)
	}
}
