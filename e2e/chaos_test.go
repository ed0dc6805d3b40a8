package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// chaos injects faults into a cluster, in rounds. After each round it ends all faults, stops the
// load, and compares the round's Kafka messages with the ledger.
type chaos struct {
	*chaosCluster

	rng           *rand.Rand
	bulks         *bulkChecker
	backfills     *backfillChecker
	faulty        map[string]bool // nodes that a fault affects
	servers       int             // number of servers that are down
	cuts          int             // number of active network cuts
	lost          bool            // a node has lost its data and not yet caught up
	configVersion int             // the version that was rolled out last
	deck          []fault         // the faults that come next
	store         *chaosStore
	auditor       *auditor
	stats         *chaosStats
}

// Sizes of the bulk transaction, and the number of concurrent writers.
const (
	chaosRows    = 1_000_000
	shortRows    = 150_000
	fewRows      = 40_000
	chaosWriters = 7
)

// Environment variables of TestChaos.
const (
	chaosMinutes = "E2E_CHAOS_MINUTES" // duration of a run with random faults
	plantedBug   = "E2E_PLANTED_BUG"   // patches to build the nodes with
)

// TestChaos injects every fault once, in a fixed order. `make chaos` runs it longer, with random
// faults.
func TestChaos(t *testing.T) {
	tier.Set(t, tier.Soak)
	minutes := envInt(t, chaosMinutes, 0)
	if minutes == 0 {
		f := breakableDiskRaceBuild
		if bug := os.Getenv(plantedBug); bug != "" {
			f = breakableDiskBuild.with(bug)
		}

		c := newChaos(t, f, sourceOfChaos(), shortRows)
		c.runEachOnce(faults())
		c.injectLosses()
		c.end()
		return
	}

	c := newChaos(t, breakableDiskBuild, sourceOfChaos(), chaosRows)
	c.load.pace = chaosWriters
	c.runRandom(minutes)
	c.injectLosses()
	c.end()
	c.stats.checkValid(t, minutes)
}

// MySQL and MariaDB get the faults that matter most for the binlog. To give them all faults, run
// TestChaos with E2E_CHAOS_SOURCE.
func TestChaos_MySQLAndMariaDB(t *testing.T) {
	tier.Set(t, tier.Soak)
	for _, source := range []string{"mysql", "mariadb"} {
		t.Run(source, func(t *testing.T) {
			c := newChaos(t, breakableDiskRaceBuild, source, fewRows)
			c.runEachOnce(faultsOf(t, "kill -9 of the leader", "the database restarts, as in a crash",
				"SIGSTOP of the leader", "two nodes are down"))
			c.injectLosses()
			c.end()
		})
	}
}

// newChaos starts the cluster. The large table is filled before capture begins.
func newChaos(t testing.TB, f buildVariant, source string, rows int) *chaos {
	t.Helper()
	c := &chaos{faulty: map[string]bool{}, stats: &chaosStats{rows: rows}}
	c.chaosCluster = newChaosCluster(t, f, startDatabase(t, source, rows))
	c.rng = rand.New(rand.NewPCG(c.load.seed, 1))
	c.bulks = newBulkChecker(c.load.topic("big"), rows)
	c.backfills = &backfillChecker{rows: rows}

	c.start(t, nodeIDs...)
	c.awaitHealthy(t)

	c.samples, c.seen = watchCluster(t, c.db.position, c.db.confirmedPosition(),
		c.sandboxes["a"], c.sandboxes["b"], c.sandboxes["c"])
	c.store = newChaosStore(c)
	c.auditor = newAuditor(c)
	return c
}

// runEachOnce injects each of the faults once, briefly.
func (c *chaos) runEachOnce(all []fault) {
	c.t.Helper()
	for i := range all {
		all[i].minDuration, all[i].maxDuration = 300*time.Millisecond, 1500*time.Millisecond
	}

	const inARound = 6
	for n, round := range slices.Collect(slices.Chunk(all, inARound)) {
		c.round(round, n == 0, false)
	}
}

// runRandom injects random faults until the time is up and, in a long run, every kind has reached
// its minimum count.
func (c *chaos) runRandom(minutes int) {
	c.t.Helper()
	until := time.Now().Add(time.Duration(minutes) * time.Minute)
	for time.Now().Before(until) || minutes >= minValidMinutes && len(c.stats.rare()) > 0 {
		c.round(c.draw(3+c.rng.IntN(3)), c.rng.IntN(2) == 0, true)
	}
}

// draw takes faults from a shuffled deck, so that each kind gets its turn.
func (c *chaos) draw(n int) (cards []fault) {
	for len(c.deck) < n {
		more := faults()
		c.rng.Shuffle(len(more), func(i, j int) { more[i], more[j] = more[j], more[i] })
		c.deck = append(c.deck, more...)
	}
	cards, c.deck = c.deck[:n:n], c.deck[n:]
	return cards
}

// round starts the load, injects the faults, waits for recovery and verifies the result.
func (c *chaos) round(cards []fault, bulk, overlapping bool) {
	c.t.Helper()
	c.stats.rounds++
	c.load.start(c.t)
	began := time.Now()
	c.load.awaitProgress(c.t)

	c.startBackfill()
	if bulk {
		c.bulkUpdate()
	}
	c.store.beginRound()

	for len(cards) > 0 {
		first, inner := cards[0], 0
		cards = cards[1:]
		switch {
		case !overlapping:
		case first.server:
			inner = min(len(cards), 1+c.rng.IntN(2))
		case c.rng.IntN(3) == 0:
			inner = min(len(cards), 1)
		}

		c.inject(first, cards[:inner]...)
		cards = cards[inner:]
		// otherwise the next fault hits while the cluster is still recovering
		if !overlapping || c.rng.IntN(3) > 0 {
			c.awaitRecovered()
		}
	}

	c.awaitRecovered()
	c.load.finish(c.t)
	c.store.stopWriting()
	c.stats.loaded += time.Since(began)

	c.awaitPublished()
	c.awaitBackfills()
	c.auditor.audit()
	c.store.endRound()
}

// awaitRecovered waits until all nodes are healthy and have caught up.
func (c *chaos) awaitRecovered() {
	c.t.Helper()
	c.awaitHealthy(c.t)
	c.lost = false
}

// awaitPublished waits until everything written so far is published, and fails if the pipeline
// stops. A busy machine takes minutes to resend a bulk transaction, so the deadline is long, but
// two minutes without progress fail the test.
func (c *chaos) awaitPublished() {
	c.t.Helper()

	end := c.db.endPosition(c.t)
	var last string
	moved := time.Now()
	inspected := time.Time{}

	eventually(c.t, 20*time.Minute, func() string {
		ids := c.healthyNodes()
		if len(ids) == 0 {
			return "no node is healthy"
		}
		p, err := c.sandboxes[ids[0]].pipeline(c.t.Context())
		switch {
		case err != nil:
			return err.Error()
		case p.State == "stopped":
			c.t.Fatalf("the pipeline has stopped: %s", p.Error)
		}

		at, err := c.db.position(p.Position)
		if err == nil && at >= end {
			return ""
		}

		if time.Since(inspected) > 5*time.Second {
			now := fmt.Sprint(p.Position, endOffsets(c.t, c.brokers, c.bulks.topic).total())
			inspected = time.Now()
			if now != last {
				last, moved = now, inspected
			}
		}

		problem := fmt.Sprintf("the pipeline is %s at %s (%v), want it to be %d further: %s",
			p.State, p.Position, err, end-at, p.Error)
		if time.Since(moved) > 2*time.Minute {
			c.t.Fatalf("nothing has moved for two minutes: %s\n%s",
				problem, cmp.Or(c.nodes[c.currentLeader()], c.nodes[ids[0]]).stacks(c.t))
		}
		return problem
	})
}

// inject injects a fault, and further faults while it lasts or the cluster recovers from it.
func (c *chaos) inject(f fault, meanwhile ...fault) {
	c.t.Helper()
	// A node that lost its data does not count toward a quorum until it has caught up.
	alone := c.noFaultActive() && !c.lost && len(meanwhile) == 0
	e := &incident{kind: f.kind, at: time.Now(), alone: alone}

	who, undo := f.inject(c)
	if who == "" {
		c.t.Logf("%s: postponed, because no node is eligible", f.kind)
		c.deck = slices.Concat([]fault{f}, meanwhile, c.deck)
		return
	}

	e.who = who
	c.stats.incidents = append(c.stats.incidents, e)
	c.t.Logf("%s  %s: %s", e.at.Format("15:04:05.000"), f.kind, who)

	for _, m := range meanwhile {
		sleep(c.t, randomDuration(c.rng, time.Second))
		c.inject(m)
	}
	if undo == nil {
		return
	}

	sleep(c.t, f.minDuration+randomDuration(c.rng, f.maxDuration-f.minDuration))
	if alone && f.tolerated {
		c.awaitPublished() // the other nodes must keep publishing
	}
	undo()
	c.t.Logf("%s  %s: %s: ended", time.Now().Format("15:04:05.000"), f.kind, who)
}

// bulkUpdate updates every row of the large table, and returns once some of the messages are in
// Kafka.
func (c *chaos) bulkUpdate() {
	c.t.Helper()

	before := endOffsets(c.t, c.brokers, c.bulks.topic).total()
	for committed := false; !committed; {
		var err error
		committed, err = c.db.bulkUpdate(c.t.Context(), c.rng, func(tx int64) { c.bulks.began[tx] = true })
		c.must(err)
	}

	part := before + 1 + c.rng.Int64N(int64(c.bulks.rows)/2)
	eventually(c.t, 10*time.Minute, func() string {
		if end := endOffsets(c.t, c.brokers, c.bulks.topic).total(); end < part {
			return fmt.Sprintf("%s ends at %d, want %d", c.bulks.topic, end, part)
		}
		return ""
	})
}

// end waits for all delay messages and logs the report.
func (c *chaos) end() {
	c.t.Helper()
	c.auditor.awaitDelayMessages()
	c.samples.end()
	c.t.Log(c.stats.report(c.auditor.delays, c.backfills.verified))
	c.logWarnings(c.t)

	for _, id := range nodeIDs {
		c.terminate(c.t, id)
	}
}

// currentLeader returns the leader as a healthy node reports it, or "" if none knows.
func (c *chaos) currentLeader() string {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	for _, id := range c.healthyNodes() {
		if status, err := c.sandboxes[id].status(ctx); err == nil && status.Cluster.Leader != "" {
			return status.Cluster.Leader
		}
	}
	return ""
}

// healthyNodes returns the running nodes that no fault affects.
func (c *chaos) healthyNodes() (ids []string) {
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		if !c.faulty[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// pickLeader returns the leader, or a random healthy node if the leader is unknown or faulty. It
// returns "" if no node is healthy.
func (c *chaos) pickLeader() string {
	leader := c.currentLeader()
	ids := c.healthyNodes()
	switch {
	case slices.Contains(ids, leader):
		return leader
	case len(ids) == 0:
		return ""
	default:
		return ids[c.rng.IntN(len(ids))]
	}
}

// pickFollower returns a random healthy follower, or "".
func (c *chaos) pickFollower() string {
	leader := c.currentLeader()
	ids := slices.DeleteFunc(c.healthyNodes(), func(id string) bool { return id == leader })
	if len(ids) == 0 {
		return ""
	}
	return ids[c.rng.IntN(len(ids))]
}

// pickNode returns the leader or a follower, with equal probability.
func (c *chaos) pickNode() string {
	if c.rng.IntN(2) == 0 {
		return c.pickLeader()
	}
	return c.pickFollower()
}
