package node_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// What the status promises about a commit that the documents lack.
const (
	maxInSyncWhileMissing = 30 * time.Second
	maxUnderestimate      = 10 * time.Second
	maxUnknown            = 45 * time.Second
)

// staleCluster is a cluster whose test knows the true staleness of each store.
type staleCluster struct {
	*simStoreCluster

	random  *rand.Rand
	truths  map[string]*truth // by store
	changes int
}

// truth holds every version of the documents of one store. No document has the same text twice.
type truth struct {
	query    string
	target   *simTarget
	versions map[string][]version // by document

	known time.Time // when the status last had a staleness
}

type version struct {
	committed time.Time
	body      string
}

// record adds the results of the query after a commit.
func (tr *truth) record(documents map[string]string) {
	for id, body := range documents {
		if all := tr.versions[id]; len(all) == 0 || all[len(all)-1].body != body {
			tr.versions[id] = append(all, version{time.Now(), body})
		}
	}
}

// staleness returns the age of the oldest commit that the target lacks.
func (tr *truth) staleness() (age time.Duration) {
	visible := tr.target.visible(true)
	for id, all := range tr.versions {
		next := 1 + slices.IndexFunc(all, func(v version) bool { return v.body == visible[id] })
		if next < len(all) {
			age = max(age, time.Since(all[next].committed))
		}
	}
	return age
}

// simulateStaleness runs a scenario on the stores search, whose query has a lookup, and passes,
// whose query needs passes. Nothing repairs them in the background.
func simulateStaleness(t *testing.T, seed uint64, scenario func(c *staleCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		const keys = "tables: [{match: public.*, delay: 0}]\n    background_share: off\n    backfill_rate: 20"
		s := &simStoreCluster{simCluster: newSimCluster(t, keys), target: newSimTarget(index)}
		s.others = map[string]*simTarget{"passes": newSimTarget(cache)}
		s.otherEntries = fmt.Sprintf(", {name: passes, table: public.items, query: %q, redis: %s}",
			itemsAndLine, cache.settings)
		s.plain = s.config
		s.config = s.configWith(joinedItems)
		s.insert(staleRows - 1)

		defer s.close()
		defer s.stopProcesses()
		s.start("a", "b", "c")
		s.startProcess(joinedItems)
		s.awaitCluster()
		s.await(time.Minute, "two stores in sync", saysInSync)

		c := &staleCluster{simStoreCluster: s, random: rand.New(rand.NewPCG(seed, 3))}
		c.truths = map[string]*truth{
			"search": {query: joinedItems, target: s.target, versions: map[string][]version{}, known: time.Now()},
			"passes": {
				query: itemsAndLine, target: s.others["passes"],
				versions: map[string][]version{}, known: time.Now(),
			},
		}
		c.commit(nil)

		scenario(c)
	})
}

const staleRows = 40

func saysInSync(status api.Status) bool {
	return strings.HasSuffix(health.Evaluate(&status, time.Now()).Text, "in sync")
}

func (c *staleCluster) commit(tx sourcetest.Tx) {
	if len(tx) > 0 {
		c.db.Commit(tx)
	}
	for _, tr := range c.truths {
		tr.record(c.documents(tr.query))
	}
}

func (c *staleCluster) newText() string {
	c.changes++
	return fmt.Sprint("change ", c.changes)
}

func (c *staleCluster) changeItem() {
	id := 1 + c.random.Int64N(staleRows)
	c.commit(steps(sourcetest.Update, id, id, c.newText()))
}

// changeLine changes the order line that two documents of search read, and all of passes.
func (c *staleCluster) changeLine() {
	c.commit(sourcetest.Tx{{Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, c.newText())}})
}

func (c *staleCluster) changeAnything() {
	if c.random.IntN(4) == 0 {
		c.changeLine()
		return
	}
	c.changeItem()
}

// check compares a status with the truth.
func (c *staleCluster) check() api.Status {
	c.t.Helper()
	status := c.status()

	for i := range status.Stores {
		one := &status.Stores[i]
		tr := c.truths[one.Name]
		want := tr.staleness()
		got := time.Duration(one.StaleSeconds * float64(time.Second))

		switch {
		case want > maxInSyncWhileMissing && (saysInSync(status) || one.Freshness() == api.InSync):
			c.t.Fatalf("store %s: got in sync, but a commit is missing since %s", one.Name, want)
		case got >= 0 && got < want-maxUnderestimate:
			c.t.Fatalf("store %s: got a staleness of %s (%s), but a commit is missing since %s",
				one.Name, got, one.StaleStage, want)
		case one.Freshness() == api.BeyondBound && len(health.SingleStoreProblems(one)) == 0:
			c.t.Fatalf("store %s: got no problem at a staleness of %s, want one beyond the bound", one.Name, got)
		case got >= 0:
			tr.known = time.Now()
		case time.Since(tr.known) > maxUnknown:
			c.t.Fatalf("store %s: got an unknown staleness for %s, want at most %s",
				one.Name, time.Since(tr.known), maxUnknown)
		}
	}
	return status
}

// watch commits changes and checks the status for a while. It returns the stages that the status
// has named for each store that was not in sync.
func (c *staleCluster) watch(d time.Duration, change func()) (named map[string][]api.StaleStage) {
	c.t.Helper()
	named = map[string][]api.StaleStage{}

	for began := time.Now(); time.Since(began) < d; {
		change()
		sleep(c.between(time.Second, 3*time.Second))

		for _, one := range c.check().Stores {
			if one.Freshness() != api.InSync && !slices.Contains(named[one.Name], one.StaleStage) {
				named[one.Name] = append(named[one.Name], one.StaleStage)
			}
		}
	}
	return named
}

func (c *staleCluster) between(least, most time.Duration) time.Duration {
	return least + time.Duration(c.random.Int64N(int64(most-least)))
}

func (c *staleCluster) awaitInSync() {
	c.t.Helper()
	for began := time.Now(); !saysInSync(c.check()); sleep(time.Second) {
		if time.Since(began) > 3*time.Minute {
			c.t.Fatalf("got %+v, want all stores in sync", c.status().Stores)
		}
	}
}

// blockage stops one stage.
type blockage struct {
	store  string
	stage  api.StaleStage
	change func(*staleCluster)
	block  func(*staleCluster) (release func())
}

func blockLink(path *link, fault linkFault) (release func()) {
	path.set(fault)
	return func() { path.set(nil) }
}

func timesOut() (time.Duration, error) { return time.Second, errInjected }

func stopTargets(targets ...*simTarget) (release func()) {
	for _, target := range targets {
		target.down.Store(true)
	}

	return func() {
		for _, target := range targets {
			target.down.Store(false)
		}
	}
}

func blockages() []blockage {
	item, line, anything := (*staleCluster).changeItem, (*staleCluster).changeLine, (*staleCluster).changeAnything

	return []blockage{
		{
			"search", api.StageLog, anything,
			func(c *staleCluster) func() { return blockLink(&c.kafka.fromNodes, timesOut) },
		},
		{"search", api.StageLookup, line, func(c *staleCluster) func() { return blockLink(&c.db.lookups, timesOut) }},
		{"search", api.StageDeferred, line, func(c *staleCluster) func() { // slow lookups use up repeat_share
			return blockLink(&c.db.lookups, func() (time.Duration, error) { return time.Second, nil })
		}},
		{
			"search", api.StageKafka, item,
			func(c *staleCluster) func() { return c.processes[len(c.processes)-1].freeze() },
		},
		{"search", api.StageBacklog, item, func(c *staleCluster) func() { return stopTargets(c.target) }},
		{"passes", api.StagePass, line, func(c *staleCluster) func() { return stopTargets(c.others["passes"]) }},
		{"search", api.StagePaused, anything, func(c *staleCluster) func() {
			c.mustCommand("stores/pause", api.PauseStore{})
			return func() { c.mustCommand("stores/resume", api.PauseStore{}) }
		}},
		{"search", api.StageProcess, anything, func(c *staleCluster) func() {
			c.killProcess()
			return func() { c.startProcess(joinedItems) }
		}},
		{"search", api.StageGap, item, func(c *staleCluster) func() {
			release := stopTargets(c.target)
			c.loseSlotBefore(c.changeItem)
			c.await(2*time.Minute, "a new slot", func(api.Status) bool { return isStreaming(c.check()) })
			return release
		}},
	}
}

// run blocks the stage, and then lets its work move on to stores that cannot write it. The leader
// may crash during either step.
func (b blockage) run(c *staleCluster) {
	change := func() { b.change(c) }

	release := b.block(c)
	defer func() { release() }()

	named := c.watch(c.between(35*time.Second, 70*time.Second), change)
	if !slices.Contains(named[b.store], b.stage) {
		c.t.Errorf("got the stages %v, want %s for store %s", named, b.stage, b.store)
	}
	c.mayReplaceLeader(change)

	release()
	release = stopTargets(c.target, c.others["passes"])
	c.watch(15*time.Second, change)
	c.mayReplaceLeader(change)

	release()
	c.awaitInSync()
}

func (c *staleCluster) mayReplaceLeader(change func()) {
	if c.random.IntN(3) > 0 {
		return
	}

	leader := c.status().Cluster.Leader
	c.kill(leader)
	c.watch(10*time.Second, change)
	c.revive(leader)
	c.watch(5*time.Second, change)
}

// blockEachStage has the seed in its subtests' names. See tier.Seed.
func blockEachStage(t *testing.T, seed uint64) {
	t.Helper()
	for i, b := range blockages() {
		t.Run(fmt.Sprint("seed_", seed, "_", b.stage), func(t *testing.T) {
			simulateStaleness(t, seed+uint64(i), b.run)
		})
	}
}

func TestStaleness_KeepsAgeOfCommitsAfterKafkaOutage(t *testing.T) {
	simulateStaleness(t, 1, blockages()[0].run)
}

func TestStaleness_CoversEachBlockedStage(t *testing.T) {
	tier.Set(t, tier.Simulation)
	blockEachStage(t, tier.Seed(t))
}

func TestStaleness_HealthyStoresStayInSync(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStaleness(t, 1, func(c *staleCluster) {
		c.target.latency = usualRoundTrip

		for _, change := range []func(){func() {}, c.changeItem} {
			if named := c.watch(70*time.Second, change); len(named) > 0 {
				c.t.Errorf("got %v out of sync, want no store", named)
			}
		}
	})
}

func TestStaleness_SurvivesRestartOfAllNodesAndProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStaleness(t, 1, func(c *staleCluster) {
		release := stopTargets(c.target)
		c.changeItem()
		sleep(90 * time.Second)

		c.killProcess()
		for _, id := range slices.Sorted(maps.Keys(c.running)) {
			c.kill(id)
		}
		c.revive("a", "b", "c")
		c.startProcess(joinedItems)
		c.awaitCluster()

		for _, tr := range c.truths {
			tr.known = time.Now()
		}
		if search := c.check().Stores[1]; search.Freshness() != api.BeyondBound {
			c.t.Errorf("got a staleness of %v s, want the 90 s from before the restart", search.StaleSeconds)
		}

		release()
		c.awaitInSync()
	})
}

func TestStaleness_BlockedLookupHoldsUpNoOtherStore(t *testing.T) {
	simulateStaleness(t, 1, func(c *staleCluster) {
		defer blockLink(&c.db.lookups, silent)()
		c.changeLine()

		var result api.Result
		c.request("a", http.MethodPost, "/api/stores/passes/wait", api.WaitForStore{TimeoutSeconds: 5}, &result)
		if stale := c.truths["passes"].staleness(); !result.Done || stale > 0 {
			c.t.Errorf("got %+v and a staleness of %s, want the other store's wait done", result, stale)
		}

		got := c.command("stores/search/wait", api.WaitForStore{TimeoutSeconds: 5})
		if !strings.Contains(got, "still waiting") {
			c.t.Errorf("got %q for the blocked store's wait, want a timeout", got)
		}

		named := c.watch(30*time.Second, c.changeItem)
		if want := []api.StaleStage{api.StageLookup}; len(named) != 1 || !slices.Equal(named["search"], want) {
			c.t.Errorf("got %v out of sync, want only search, with its lookup", named)
		}
	})
}

func TestStaleness_IncludesStoreWhoseTargetTheQueryReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &simStoreCluster{
			simCluster: newSimCluster(t, "tables: [{match: public.*, delay: 0}]"), target: newSimTarget(index),
		}
		lines := newSimTarget(cache)
		lines.place = "table public.order_lines"
		s.others = map[string]*simTarget{"upstream": lines}
		s.otherEntries = fmt.Sprintf(", {name: upstream, table: public.items, query: %q, redis: %s}",
			allItems, cache.settings)
		s.plain = s.config
		s.config = s.configWith(joinedItems)
		s.insert(staleRows - 1)

		defer s.close()
		defer s.stopProcesses()
		s.start("a", "b", "c")
		s.startProcess(joinedItems)
		s.awaitCluster()
		s.await(time.Minute, "two stores in sync", saysInSync)

		// The upstream store's writes reach the database.
		lines.writeFault.Store(new(func(docs int) (int, error) {
			s.db.Commit(sourcetest.Tx{{
				Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, "written upstream"),
			}})
			return docs, nil
		}))

		release := stopTargets(lines)
		s.insert(1)
		sleep(40 * time.Second)
		if got := s.status().Stores[0]; got.StaleSeconds < 40 || got.StaleStage != api.StageUpstream {
			t.Errorf("got %v s in the stage %q, want the 40 s of the other store", got.StaleSeconds, got.StaleStage)
		}

		release()
		release = stopTargets(s.target)
		sleep(15 * time.Second)
		if got := s.status().Stores; got[0].StaleSeconds < 55 || got[1].Freshness() != api.InSync {
			t.Errorf("got %v s behind a store with %v s, want the commit's 55 s kept",
				got[0].StaleSeconds, got[1].StaleSeconds)
		}

		release()
		s.await(20*time.Second, "two stores in sync", saysInSync)
	})
}
