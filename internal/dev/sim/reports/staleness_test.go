package reports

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
	"github.com/kafkasync/kafkasync/internal/dev/sim"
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
	*sim.StoreCluster

	random  *rand.Rand
	truths  map[string]*truth // by store
	changes int
}

// truth holds every version of the documents of one store. No document has the same text twice.
type truth struct {
	query    string
	target   *sim.Target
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
	visible := tr.target.Visible(true)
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
		s := &sim.StoreCluster{Cluster: sim.NewCluster(t, keys), Target: sim.NewTarget(sim.Index)}
		s.Others = map[string]*sim.Target{"passes": sim.NewTarget(sim.Cache)}
		s.OtherEntries = fmt.Sprintf(", {name: passes, table: public.items, query: %q, redis: %s}",
			sim.ItemsAndLine, sim.Cache.Settings)
		s.Plain = s.Config
		s.Config = s.ConfigWith(sim.JoinedItems)
		s.Insert(staleRows - 1)

		defer s.Shutdown()
		defer s.StopProcesses()
		s.Start("a", "b", "c")
		s.StartProcess(sim.JoinedItems)
		s.AwaitCluster()
		s.Await(time.Minute, "two stores in sync", saysInSync)

		c := &staleCluster{StoreCluster: s, random: rand.New(rand.NewPCG(seed, 3))}
		c.truths = map[string]*truth{
			"search": {query: sim.JoinedItems, target: s.Target, versions: map[string][]version{}, known: time.Now()},
			"passes": {
				query: sim.ItemsAndLine, target: s.Others["passes"],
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
		c.DB.Commit(tx)
	}
	for _, tr := range c.truths {
		tr.record(c.Documents(tr.query))
	}
}

func (c *staleCluster) newText() string {
	c.changes++
	return fmt.Sprint("change ", c.changes)
}

func (c *staleCluster) changeItem() {
	id := 1 + c.random.Int64N(staleRows)
	c.commit(sim.Steps(sourcetest.Update, id, id, c.newText()))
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
	c.T.Helper()
	status := c.Status()

	for i := range status.Stores {
		one := &status.Stores[i]
		tr := c.truths[one.Name]
		want := tr.staleness()
		got := time.Duration(one.StaleSeconds * float64(time.Second))

		switch {
		case want > maxInSyncWhileMissing && (saysInSync(status) || one.Freshness() == api.InSync):
			c.T.Fatalf("store %s: got in sync, but a commit is missing since %s", one.Name, want)
		case got >= 0 && got < want-maxUnderestimate:
			c.T.Fatalf("store %s: got a staleness of %s (%s), but a commit is missing since %s",
				one.Name, got, one.StaleStage, want)
		case one.Freshness() == api.BeyondBound && len(health.SingleStoreProblems(one)) == 0:
			c.T.Fatalf("store %s: got no problem at a staleness of %s, want one beyond the bound", one.Name, got)
		case got >= 0:
			tr.known = time.Now()
		case time.Since(tr.known) > maxUnknown:
			c.T.Fatalf("store %s: got an unknown staleness for %s, want at most %s",
				one.Name, time.Since(tr.known), maxUnknown)
		}
	}
	return status
}

// watch commits changes and checks the status for a while. It returns the stages that the status
// has named for each store that was not in sync.
func (c *staleCluster) watch(d time.Duration, change func()) (named map[string][]api.StaleStage) {
	c.T.Helper()
	named = map[string][]api.StaleStage{}

	for began := time.Now(); time.Since(began) < d; {
		change()
		sim.Sleep(c.between(time.Second, 3*time.Second))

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
	c.T.Helper()
	for began := time.Now(); !saysInSync(c.check()); sim.Sleep(time.Second) {
		if time.Since(began) > 3*time.Minute {
			c.T.Fatalf("got %+v, want all stores in sync", c.Status().Stores)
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

func blockLink(path *sim.Link, fault sim.LinkFault) (release func()) {
	path.Set(fault)
	return func() { path.Set(nil) }
}

func timesOut() (time.Duration, error) { return time.Second, sim.ErrInjected }

func stopTargets(targets ...*sim.Target) (release func()) {
	for _, target := range targets {
		target.Down.Store(true)
	}

	return func() {
		for _, target := range targets {
			target.Down.Store(false)
		}
	}
}

func blockages() []blockage {
	item, line, anything := (*staleCluster).changeItem, (*staleCluster).changeLine, (*staleCluster).changeAnything

	return []blockage{
		{
			"search", api.StageLog, anything,
			func(c *staleCluster) func() { return blockLink(&c.Kafka.FromNodes, timesOut) },
		},
		{"search", api.StageLookup, line, func(c *staleCluster) func() { return blockLink(&c.DB.Lookups, timesOut) }},
		{"search", api.StageDeferred, line, func(c *staleCluster) func() { // slow lookups use up repeat_share
			return blockLink(&c.DB.Lookups, func() (time.Duration, error) { return time.Second, nil })
		}},
		{
			"search", api.StageKafka, item,
			func(c *staleCluster) func() { return c.Processes[len(c.Processes)-1].Freeze() },
		},
		{"search", api.StageBacklog, item, func(c *staleCluster) func() { return stopTargets(c.Target) }},
		{"passes", api.StagePass, line, func(c *staleCluster) func() { return stopTargets(c.Others["passes"]) }},
		{"search", api.StagePaused, anything, func(c *staleCluster) func() {
			c.MustCommand("stores/pause", api.PauseStore{})
			return func() { c.MustCommand("stores/resume", api.PauseStore{}) }
		}},
		{"search", api.StageProcess, anything, func(c *staleCluster) func() {
			c.KillProcess()
			return func() { c.StartProcess(sim.JoinedItems) }
		}},
		{"search", api.StageGap, item, func(c *staleCluster) func() {
			release := stopTargets(c.Target)
			c.LoseSlotBefore(c.changeItem)
			c.Await(2*time.Minute, "a new slot", func(api.Status) bool { return sim.IsStreaming(c.check()) })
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
		c.T.Errorf("got the stages %v, want %s for store %s", named, b.stage, b.store)
	}
	c.mayReplaceLeader(change)

	release()
	release = stopTargets(c.Target, c.Others["passes"])
	c.watch(15*time.Second, change)
	c.mayReplaceLeader(change)

	release()
	c.awaitInSync()
}

func (c *staleCluster) mayReplaceLeader(change func()) {
	if c.random.IntN(3) > 0 {
		return
	}

	leader := c.Status().Cluster.Leader
	c.Kill(leader)
	c.watch(10*time.Second, change)
	c.Revive(leader)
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
		c.Target.Latency = sim.UsualRoundTrip

		for _, change := range []func(){func() {}, c.changeItem} {
			if named := c.watch(70*time.Second, change); len(named) > 0 {
				c.T.Errorf("got %v out of sync, want no store", named)
			}
		}
	})
}

func TestStaleness_SurvivesRestartOfAllNodesAndProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStaleness(t, 1, func(c *staleCluster) {
		release := stopTargets(c.Target)
		c.changeItem()
		sim.Sleep(90 * time.Second)

		c.KillProcess()
		for _, id := range slices.Sorted(maps.Keys(c.Running)) {
			c.Kill(id)
		}
		c.Revive("a", "b", "c")
		c.StartProcess(sim.JoinedItems)
		c.AwaitCluster()

		for _, tr := range c.truths {
			tr.known = time.Now()
		}
		if search := c.check().Stores[1]; search.Freshness() != api.BeyondBound {
			c.T.Errorf("got a staleness of %v s, want the 90 s from before the restart", search.StaleSeconds)
		}

		release()
		c.awaitInSync()
	})
}

func TestStaleness_BlockedLookupHoldsUpNoOtherStore(t *testing.T) {
	simulateStaleness(t, 1, func(c *staleCluster) {
		defer blockLink(&c.DB.Lookups, sim.Silent)()
		c.changeLine()

		var result api.Result
		c.Request("a", http.MethodPost, "/api/stores/passes/wait", api.WaitForStore{TimeoutSeconds: 5}, &result)
		if stale := c.truths["passes"].staleness(); !result.Done || stale > 0 {
			c.T.Errorf("got %+v and a staleness of %s, want the other store's wait done", result, stale)
		}

		got := c.Command("stores/search/wait", api.WaitForStore{TimeoutSeconds: 5})
		if !strings.Contains(got, "still waiting") {
			c.T.Errorf("got %q for the blocked store's wait, want a timeout", got)
		}

		named := c.watch(30*time.Second, c.changeItem)
		if want := []api.StaleStage{api.StageLookup}; len(named) != 1 || !slices.Equal(named["search"], want) {
			c.T.Errorf("got %v out of sync, want only search, with its lookup", named)
		}
	})
}

func TestStaleness_IncludesStoreWhoseTargetTheQueryReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sim.StoreCluster{
			Cluster: sim.NewCluster(t, "tables: [{match: public.*, delay: 0}]"), Target: sim.NewTarget(sim.Index),
		}
		lines := sim.NewTarget(sim.Cache)
		lines.Place = "table public.order_lines"
		s.Others = map[string]*sim.Target{"upstream": lines}
		s.OtherEntries = fmt.Sprintf(", {name: upstream, table: public.items, query: %q, redis: %s}",
			sim.AllItems, sim.Cache.Settings)
		s.Plain = s.Config
		s.Config = s.ConfigWith(sim.JoinedItems)
		s.Insert(staleRows - 1)

		defer s.Shutdown()
		defer s.StopProcesses()
		s.Start("a", "b", "c")
		s.StartProcess(sim.JoinedItems)
		s.AwaitCluster()
		s.Await(time.Minute, "two stores in sync", saysInSync)

		// The upstream store's writes reach the database.
		lines.WriteFault.Store(new(func(docs int) (int, error) {
			s.DB.Commit(sourcetest.Tx{{
				Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, "written upstream"),
			}})
			return docs, nil
		}))

		release := stopTargets(lines)
		s.Insert(1)
		sim.Sleep(40 * time.Second)
		if got := s.Status().Stores[0]; got.StaleSeconds < 40 || got.StaleStage != api.StageUpstream {
			t.Errorf("got %v s in the stage %q, want the 40 s of the other store", got.StaleSeconds, got.StaleStage)
		}

		release()
		release = stopTargets(s.Target)
		sim.Sleep(15 * time.Second)
		if got := s.Status().Stores; got[0].StaleSeconds < 55 || got[1].Freshness() != api.InSync {
			t.Errorf("got %v s behind a store with %v s, want the commit's 55 s kept",
				got[0].StaleSeconds, got[1].StaleSeconds)
		}

		release()
		s.Await(20*time.Second, "two stores in sync", saysInSync)
	})
}
