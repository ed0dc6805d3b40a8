package faultloop

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestFaultLoop_StoresConverge(t *testing.T) {
	runFaultLoops(t, 1, 2)
}

func TestFaultLoop_StoresConvergeWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	runFaultLoops(t, sim.FreshSeeds(t, 18)...)
}

// The random faults seldom kill a leader whose checkpoint is due while a lookup still runs.
func TestFailover_RepeatsLookupThatWasRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFaultLoop(t, 1)
		defer l.Shutdown()
		defer l.StopProcesses()
		l.begin()

		l.DB.Lookups.Set(func() (time.Duration, error) { return 5 * time.Second, nil })
		l.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, "changed")}})
		sim.Sleep(time.Second)

		killed := killNode(l, l.leaderAsVictim()[0], nil)
		l.DB.Lookups.Set(sim.UsualLatency)
		killed.end()
		l.awaitConvergence()
	})
}

// runFaultLoops strikes a new cluster with every kind of fault, once for each seed. The seed
// decides the faults and the changes, but not the order in which goroutines run.
func runFaultLoops(t *testing.T, seeds ...uint64) {
	t.Helper()
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newFaultLoop(t, seed)
				defer l.explainFailure()
				defer l.Shutdown()
				defer l.StopProcesses()
				defer l.endFaults()

				l.begin()
				for _, round := range l.rounds {
					l.runRound(round)
					l.correctRefusedRows()
					l.awaitConvergence()
				}
				l.repeatLongOutage()
			})
		})
	}
}

// faultLoop is three nodes and two store processes, with a store in each kind of target. Neither
// delay messages nor background passes are on, because they would repair a lost change.
type faultLoop struct {
	*sim.StoreCluster

	seed   uint64
	rounds [][]*fault
	stores map[string]*loopStore
	writer *sim.RandomWriter
	struck map[string]bool // the victims of the faults that have not ended

	times sim.Times

	widened []string // the fields that have got a value of a wider type
}

type loopStore struct {
	query  string
	target *sim.Target

	generation string // served at the end of the last round
	reindexed  bool   // by a command in this round
}

// fault is an entry of the schedule.
type fault struct {
	faultKind

	after  time.Duration // since the start of its round; longer if it finds no victim then
	lasts  time.Duration // at least; it does not end before it is felt
	delay  time.Duration // of messages, for the kinds that have one
	choice int           // among the victims

	victim       string
	effect       effect
	cause        *sim.Cause
	began, ended time.Time
}

func newFaultLoop(t *testing.T, seed uint64) *faultLoop {
	// A reindex lasts long enough to meet faults, and deferred rows get their turn within seconds.
	const keys = `tables: [{match: public.*, delay: 0}]
    background_share: off
    backfill_rate: 50
    repeat_share: 50%`
	s := &sim.StoreCluster{Cluster: sim.NewCluster(t, keys), Target: sim.NewTarget(sim.Index)}
	s.Others = map[string]*sim.Target{"cache": sim.NewTarget(sim.Cache), "app": sim.NewTarget(sim.Receiver)}

	l := &faultLoop{StoreCluster: s, seed: seed, rounds: planRounds(seed), struck: map[string]bool{}}
	l.stores = map[string]*loopStore{"search": {query: sim.JoinedItems, target: s.Target}}
	for _, name := range slices.Sorted(maps.Keys(s.Others)) {
		kind := s.Others[name].Kind
		s.Others[name].Fences = true
		l.stores[name] = &loopStore{query: sim.AllItems, target: s.Others[name]}
		s.OtherEntries += fmt.Sprintf(", {name: %s, table: public.items, query: %q, %s: %s}",
			name, sim.AllItems, kind.Name, kind.Settings)
	}
	s.Target.Guesser = &sim.TypeGuesser{}
	s.Plain = s.Config
	s.Config = s.ConfigWith(sim.JoinedItems)

	s.Kafka.FromNodes.Set(sim.UsualLatency)
	s.DB.Lookups.Set(sim.UsualLatency)
	for _, store := range l.stores {
		store.target.Latency = sim.UsualRoundTrip
		store.target.Rejects.Store(new(func(d target.Document) bool { return strings.Contains(string(d.Body), sim.RefusedText) }))
	}

	s.Insert(sim.StoreRows - 1)
	l.writer = sim.NewRandomWriter(s.DB, seed)
	return l
}

// planRounds deals out every kind of fault to rounds, within which the faults may overlap.
func planRounds(seed uint64) [][]*fault {
	const faultsPerRound = 6
	random := rand.New(rand.NewPCG(seed, 1))
	between := func(least, most time.Duration) time.Duration {
		return least + time.Duration(random.Int64N(int64(most-least))).Truncate(time.Millisecond)
	}

	var faults []*fault
	for _, kind := range faultKinds() {
		lasts := between(500*time.Millisecond, 5*time.Second)
		if random.IntN(10) == 0 {
			lasts += 10 * time.Second // longer than most timeouts
		}

		faults = append(faults, &fault{
			faultKind: kind,
			after:     between(500*time.Millisecond, 5*time.Second),
			lasts:     lasts,
			delay:     between(500*time.Millisecond, 5*time.Second),
			choice:    random.IntN(1 << 30),
		})
	}

	random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	return slices.Collect(slices.Chunk(faults, faultsPerRound))
}

func (l *faultLoop) begin() {
	l.Start("a", "b", "c")
	l.StartProcess(sim.JoinedItems)
	l.StartProcess(sim.JoinedItems)
	l.AwaitCluster()

	for _, store := range l.stores {
		store.reindexed = true // the initial load
	}
	l.awaitConvergence()
}

// runRound changes rows until each of the faults has begun, was felt, and has ended.
func (l *faultLoop) runRound(faults []*fault) {
	const tick, timeout = 100 * time.Millisecond, 3 * time.Minute
	defer l.writer.Start(l.T.Context())()

	for began, left := time.Now(), slices.Clone(faults); len(left) > 0; sim.Sleep(tick) {
		if time.Since(began) > timeout {
			l.T.Fatalf("got no %s within %s, want every fault to strike and be felt", left[0].name, timeout)
		}

		for _, f := range left {
			switch {
			case f.began.IsZero() && time.Since(began) >= f.after:
				l.beginFault(f)
			case f.isActive() && time.Since(f.began) >= f.lasts && (f.effect.felt == nil || f.effect.felt()):
				l.endFault(f)
			}
		}
		left = slices.DeleteFunc(left, func(f *fault) bool { return !f.ended.IsZero() })
	}
}

func (f *fault) isActive() bool { return !f.began.IsZero() && f.ended.IsZero() }

// beginFault does nothing while there is no victim, as during an election.
func (l *faultLoop) beginFault(f *fault) {
	victims := slices.DeleteFunc(f.victims(l), func(victim string) bool { return l.struck[victim] })
	if len(victims) == 0 {
		return
	}

	began := time.Now()
	f.victim = victims[f.choice%len(victims)]
	l.struck[f.victim] = true
	f.effect = f.strike(l, f.victim, f)
	f.began = began
	f.cause = l.times.Begin(sim.Cause{Keeps: f.effect.keeps})
}

func (l *faultLoop) endFault(f *fault) {
	f.ended = time.Now()
	f.cause.Repair()
	delete(l.struck, f.victim)
	f.effect.end()
}

// endFaults lets a test that has failed in the middle of a round stop its cluster.
func (l *faultLoop) endFaults() {
	for _, f := range slices.Concat(l.rounds...) {
		if f.isActive() {
			l.endFault(f)
		}
	}
}

// correctRefusedRows waits until the targets lack exactly the documents that they refuse, and then
// gives those rows other values.
func (l *faultLoop) correctRefusedRows() {
	for _, store := range l.stores {
		want := l.Documents(store.query)
		maps.DeleteFunc(want, func(_, body string) bool { return strings.Contains(body, sim.RefusedText) })

		l.WaitUntil(2*time.Minute, "no old copy of a refused document", func() bool {
			return maps.Equal(store.target.Visible(true), want)
		})
	}

	for id := range l.writer.Refused {
		l.DB.Commit(sim.Steps(sourcetest.Update, id.Key, id.Key, "corrected"))
	}
	clear(l.writer.Refused)
}

// awaitConvergence waits until every target equals its query and the status is healthy. It runs
// after each round, before a later change or reindex can overwrite a stale document.
func (l *faultLoop) awaitConvergence() {
	const timeout = 2 * time.Minute

	for began := time.Now(); ; sim.Sleep(time.Second) {
		problem := l.divergence()
		if problem == "" {
			break
		}
		if time.Since(began) > timeout {
			l.T.Fatalf("%s after the faults: %s", timeout, problem)
		}
	}

	l.requireNoRepairs()
	l.judgeTimes()
}

// divergence returns what is wrong with the targets or the status, or "".
func (l *faultLoop) divergence() string {
	for _, name := range l.storeNames() {
		store := l.stores[name]
		searched := store.target.Visible(store.target.Kind != sim.Index) // only the store refreshes its index
		if problem := sim.FirstDifference(searched, l.Documents(store.query)); problem != "" {
			return fmt.Sprintf("store %s: %s", name, problem)
		}
	}

	if field := l.narrowField(); field != "" {
		return "got a narrow type for " + field + ", want it widened"
	}

	status := l.Status()
	if !sim.IsHealthy(status) || len(status.Stores) != len(l.stores) {
		return fmt.Sprintf("got %+v, want all to be well", status)
	}

	for _, one := range status.Stores {
		store := l.stores[one.Name]
		if one.State != api.StoreFollowing || one.Loading != nil ||
			store.reindexed && one.Generation == store.generation {
			return fmt.Sprintf("got %+v, want a store that follows, after the reindex if one was ordered", one)
		}
	}
	return ""
}

// requireNoRepairs fails the test if anything but the change stream may have corrected a target.
func (l *faultLoop) requireNoRepairs() {
	status := l.Status()
	if len(status.Gaps) > 0 || len(status.Repairs) > 0 {
		l.T.Fatalf("got the gaps %+v and the repairs %+v, want none", status.Gaps, status.Repairs)
	}

	for _, one := range status.Stores {
		store := l.stores[one.Name]
		if one.Reconciliation != nil {
			l.T.Fatalf("store %s: got the pass %+v, want none", one.Name, *one.Reconciliation)
		}
		if !store.reindexed && one.Generation != store.generation {
			l.T.Fatalf("store %s: got a reindex, want none without a command", one.Name)
		}
		store.generation = one.Generation
		store.reindexed = false
	}
}

// explainFailure logs the faults up to a failure, with times as in the log of the nodes.
func (l *faultLoop) explainFailure() {
	if !l.T.Failed() {
		return
	}

	const clock = "15:04:05.000"
	var schedule strings.Builder
	for number, round := range l.rounds {
		for _, f := range round {
			if !f.began.IsZero() {
				fmt.Fprintf(&schedule, "round %d, %s to %s: %s (%s, delay %s)\n",
					number+1, f.began.Format(clock), f.ended.Format(clock), f.name, f.victim, f.delay)
			}
		}
	}

	l.T.Logf("the faults of seed %d:\n%s", l.seed, &schedule)
	l.T.Logf("to repeat them, with goroutines in other orders:\n"+
		"%s=%d go test -race -count=10 -run '%s' ./internal/dev/sim/faultloop",
		tier.SeedVariable, l.seed, l.T.Name())
}
