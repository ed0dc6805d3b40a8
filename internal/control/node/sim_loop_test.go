package node_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestFaultLoop_StoresConverge(t *testing.T) {
	runFaultLoops(t, 1, 2)
}

func TestFaultLoop_StoresConvergeWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	runFaultLoops(t, freshSeeds(t, 18)...)
}

// freshSeeds returns so many seeds, or the one that tier.SeedVariable repeats.
func freshSeeds(t *testing.T, count int) (seeds []uint64) {
	t.Helper()
	for range count {
		seeds = append(seeds, tier.Seed(t))
	}
	return slices.Compact(seeds)
}

// The random faults seldom kill a leader whose checkpoint is due while a lookup still runs.
func TestFailover_RepeatsLookupThatWasRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFaultLoop(t, 1)
		defer l.close()
		defer l.stopProcesses()
		l.begin()

		l.db.lookups.set(func() (time.Duration, error) { return 5 * time.Second, nil })
		l.db.Commit(sourcetest.Tx{{Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, "changed")}})
		sleep(time.Second)

		killed := killNode(l, l.leaderAsVictim()[0], nil)
		l.db.lookups.set(usualLatency)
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
				defer l.close()
				defer l.stopProcesses()
				defer l.endFaults()

				l.begin()
				for _, round := range l.rounds {
					l.runRound(round)
					l.correctRefusedRows()
					l.awaitConvergence()
				}
			})
		})
	}
}

// faultLoop is three nodes and two store processes, with a store in each kind of target. Neither
// delay messages nor background passes are on, because they would repair a lost change.
type faultLoop struct {
	*simStoreCluster

	seed   uint64
	rounds [][]*fault
	stores map[string]*loopStore
	writer *randomWriter
	struck map[string]bool // the victims of the faults that have not ended
}

type loopStore struct {
	query  string
	target *simTarget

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
	began, ended time.Time
}

// usualRoundTrip to a server keeps some work in flight at any moment.
const usualRoundTrip = 100 * time.Millisecond

func usualLatency() (time.Duration, error) { return usualRoundTrip, nil }

func newFaultLoop(t *testing.T, seed uint64) *faultLoop {
	// A reindex lasts long enough to meet faults, and deferred rows get their turn within seconds.
	const keys = `tables: [{match: public.*, delay: 0}]
    background_share: off
    backfill_rate: 50
    repeat_share: 50%`
	s := &simStoreCluster{simCluster: newSimCluster(t, keys), target: newSimTarget(index)}
	s.others = map[string]*simTarget{"cache": newSimTarget(cache), "app": newSimTarget(receiver)}

	l := &faultLoop{simStoreCluster: s, seed: seed, rounds: planRounds(seed), struck: map[string]bool{}}
	l.stores = map[string]*loopStore{"search": {query: joinedItems, target: s.target}}
	for _, name := range slices.Sorted(maps.Keys(s.others)) {
		kind := s.others[name].kind
		s.others[name].fences = true
		l.stores[name] = &loopStore{query: allItems, target: s.others[name]}
		s.otherEntries += fmt.Sprintf(", {name: %s, table: public.items, query: %q, %s: %s}",
			name, allItems, kind.name, kind.settings)
	}
	s.plain = s.config
	s.config = s.configWith(joinedItems)

	s.kafka.fromNodes.set(usualLatency)
	s.db.lookups.set(usualLatency)
	for _, store := range l.stores {
		store.target.latency = usualRoundTrip
		store.target.rejects.Store(new(func(d target.Document) bool { return strings.Contains(string(d.Body), refusedText) }))
	}

	s.insert(storeRows - 1)
	l.writer = newRandomWriter(s.db, seed)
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
	l.start("a", "b", "c")
	l.startProcess(joinedItems)
	l.startProcess(joinedItems)
	l.awaitCluster()

	for _, store := range l.stores {
		store.reindexed = true // the initial load
	}
	l.awaitConvergence()
}

// runRound changes rows until each of the faults has begun, was felt, and has ended.
func (l *faultLoop) runRound(faults []*fault) {
	const tick, timeout = 100 * time.Millisecond, 3 * time.Minute
	defer l.writer.start(l.t.Context())()

	for began, left := time.Now(), slices.Clone(faults); len(left) > 0; sleep(tick) {
		if time.Since(began) > timeout {
			l.t.Fatalf("got no %s within %s, want every fault to strike and be felt", left[0].name, timeout)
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
}

func (l *faultLoop) endFault(f *fault) {
	f.ended = time.Now()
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

// refusedText is in the values that the targets refuse.
const refusedText = "refused"

// correctRefusedRows waits until the targets lack exactly the documents that they refuse, and then
// gives those rows other values.
func (l *faultLoop) correctRefusedRows() {
	for _, store := range l.stores {
		want := l.documents(store.query)
		maps.DeleteFunc(want, func(_, body string) bool { return strings.Contains(body, refusedText) })

		l.waitUntil(2*time.Minute, "no old copy of a refused document", func() bool {
			return maps.Equal(store.target.visible(true), want)
		})
	}

	for id := range l.writer.refused {
		l.db.Commit(steps(sourcetest.Update, id.key, id.key, "corrected"))
	}
	clear(l.writer.refused)
}

// awaitConvergence waits until every target equals its query and the status is healthy. It runs
// after each round, before a later change or reindex can overwrite a stale document.
func (l *faultLoop) awaitConvergence() {
	const timeout = 2 * time.Minute

	for began := time.Now(); ; sleep(time.Second) {
		problem := l.divergence()
		if problem == "" {
			break
		}
		if time.Since(began) > timeout {
			l.t.Fatalf("%s after the faults: %s", timeout, problem)
		}
	}

	l.requireNoRepairs()
}

// divergence returns what is wrong with the targets or the status, or "".
func (l *faultLoop) divergence() string {
	for _, name := range l.storeNames() {
		store := l.stores[name]
		if problem := firstDifference(store.target.visible(true), l.documents(store.query)); problem != "" {
			return fmt.Sprintf("store %s: %s", name, problem)
		}
	}

	status := l.status()
	if !healthy(status) || len(status.Stores) != len(l.stores) {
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

func firstDifference(got, want map[string]string) string {
	ids := slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want)))
	ids = slices.DeleteFunc(ids, func(id string) bool { return got[id] == want[id] })
	if len(ids) == 0 {
		return ""
	}

	id := slices.Min(ids)
	return fmt.Sprintf("got %#q as document %s, want %#q", got[id], id, want[id])
}

// requireNoRepairs fails the test if anything but the change stream may have corrected a target.
func (l *faultLoop) requireNoRepairs() {
	status := l.status()
	if len(status.Gaps) > 0 || len(status.Repairs) > 0 {
		l.t.Fatalf("got the gaps %+v and the repairs %+v, want none", status.Gaps, status.Repairs)
	}

	for _, one := range status.Stores {
		store := l.stores[one.Name]
		if one.Reconciliation != nil {
			l.t.Fatalf("store %s: got the pass %+v, want none", one.Name, *one.Reconciliation)
		}
		if !store.reindexed && one.Generation != store.generation {
			l.t.Fatalf("store %s: got a reindex, want none without a command", one.Name)
		}
		store.generation = one.Generation
		store.reindexed = false
	}
}

// explainFailure logs the faults up to a failure, with times as in the log of the nodes.
func (l *faultLoop) explainFailure() {
	if !l.t.Failed() {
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

	l.t.Logf("the faults of seed %d:\n%s", l.seed, &schedule)
	l.t.Logf("to repeat them, with goroutines in other orders:\n"+
		"%s=%d go test -race -count=10 -run '%s' ./internal/control/node",
		tier.SeedVariable, l.seed, l.t.Name())
}

// randomWriter inserts, updates and deletes items and order lines. It often returns to a row that
// it has just changed, so that writes race. It seldom does so later, which would hide a loss.
type randomWriter struct {
	db     *simDatabase
	random *rand.Rand

	changes int
	recent  []rowID
	exists  map[rowID]bool
	refused map[rowID]bool // the items whose name has refusedText
}

type rowID struct {
	table string
	key   int64
}

func newRandomWriter(db *simDatabase, seed uint64) *randomWriter {
	w := &randomWriter{db: db, random: rand.New(rand.NewPCG(seed, 2)), refused: map[rowID]bool{}}

	w.exists = map[rowID]bool{{sourcetest.Lines, 1}: true}
	for id := range int64(storeRows) {
		w.exists[rowID{sourcetest.Items, id + 1}] = true
	}
	return w
}

// start commits about five transactions a second.
func (w *randomWriter) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var running sync.WaitGroup
	running.Go(func() {
		for wait.For(ctx, time.Duration(1+w.random.IntN(400))*time.Millisecond) {
			var tx sourcetest.Tx
			for range 1 + w.random.IntN(2) {
				tx = append(tx, w.stepFor(w.pickRow()))
			}
			w.db.Commit(tx)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

func (w *randomWriter) pickRow() rowID {
	const items, recentRows = storeRows * 3 / 2, 8
	if len(w.recent) > 0 && w.random.IntN(2) == 0 {
		return w.recent[w.random.IntN(len(w.recent))]
	}

	id := rowID{sourcetest.Items, 1 + w.random.Int64N(items)}
	if w.random.IntN(3) == 0 {
		id = rowID{sourcetest.Lines, id.key / 2}
	}

	w.recent = append(w.recent, id)
	w.recent = w.recent[max(0, len(w.recent)-recentRows):]
	return id
}

func (w *randomWriter) stepFor(id rowID) sourcetest.Step {
	w.changes++
	kind, text := sourcetest.Update, fmt.Sprint("change ", w.changes)
	if !w.exists[id] {
		kind = sourcetest.Insert
	} else if w.random.IntN(4) == 0 {
		kind, text = sourcetest.Delete, ""
	}
	w.exists[id] = kind != sourcetest.Delete

	if id.table == sourcetest.Lines {
		return sourcetest.Step{Kind: kind, Row: sourcetest.OrderLineRow(id.key, 1, text)}
	}

	delete(w.refused, id)
	if kind != sourcetest.Delete && w.random.IntN(8) == 0 {
		w.refused[id] = true
		text += " " + refusedText
	}
	return sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id.key, text)}
}
