package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// loadedCluster is a cluster under load, with a record of the events that the test caused.
type loadedCluster struct {
	*testCluster

	t       testing.TB
	load    *load
	rng     *rand.Rand
	brokers string
	slot    string
	samples *watcher
	seen    *checkpointObserver
	events  []event
}

// newLoadedCluster writes the config files. It starts nothing.
func newLoadedCluster(t testing.TB, name string) *loadedCluster {
	t.Helper()
	seed := tier.Seed(t)
	s := &loadedCluster{
		t:       t,
		rng:     rand.New(rand.NewPCG(seed, writers)),
		brokers: devtest.Kafka(t).Brokers(),
		slot:    "kafkasync_" + name,
	}

	s.load = newLoad(devtest.Database(t), devtest.Topic(t), seed)
	s.load.pace = writers / 2 // three nodes and Kafka need the rest of the CPU
	execute(t, s.load.url, schema)
	s.testCluster = newTestCluster(t, raceBuild, kafkaSection(s.brokers, partitions),
		pipelineText(name, s.load.url, s.load.tables()))
	return s
}

// begin starts the load and the sampling of positions.
func (c *loadedCluster) begin() {
	c.t.Helper()
	c.awaitHealthy(c.t)
	c.load.start(c.t)
	c.samples, c.seen = watchCluster(c.t, lsnOf, confirmedLSNReader(c.load.url, c.slot),
		c.sandboxes["a"], c.sandboxes["b"], c.sandboxes["c"])
	c.load.awaitProgress(c.t)
}

// recordEvent records an event with the current time.
func (c *loadedCluster) recordEvent(what, format string, args ...any) {
	c.events = append(c.events, event{what, fmt.Sprintf(format, args...), time.Now()})
}

// takeOver stops the leader, waits for a new one, and restarts the stopped node.
func (c *loadedCluster) takeOver(end func(*testCluster, testing.TB, string), how string) {
	c.t.Helper()
	leader := c.leader(c.t)
	c.recordEvent(how+" of the leader", "%s", leader)
	end(c.testCluster, c.t, leader)
	c.leader(c.t)
	c.start(c.t, leader)
	c.awaitCaughtUp()
}

// awaitCaughtUp waits until the cluster is healthy and has published all writes so far, and then
// for a short random time.
func (c *loadedCluster) awaitCaughtUp() {
	c.t.Helper()
	c.awaitHealthy(c.t)
	awaitDrained(c.t, c.load.url, c.slot)
	sleep(c.t, randomDuration(c.rng, 300*time.Millisecond))
	c.load.requireNoError(c.t)
}

// verify stops the load and returns the violations.
func (c *loadedCluster) verify() []string {
	c.t.Helper()
	c.awaitHealthy(c.t)
	c.load.finish(c.t)
	awaitDrained(c.t, c.load.url, c.slot)

	p, err := c.anyNode().pipeline(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	_, problems := verifyRun(c.t, c.load, c.brokers, c.anyNode().gaps(c.t), c.samples.end(),
		int(p.Epoch), c.depositions(c.t)...)

	logOutages(c.t, c.brokers, c.load.topic("ledger"), c.events)
	c.logWarnings(c.t)
	return append(problems, c.seen.problems()...)
}

func TestCluster_SurvivesLossOfAnyNode(t *testing.T) {
	tier.Set(t, tier.Smoke)
	s := newLoadedCluster(t, "trio")
	s.checkFormsInAnyOrder()
	s.checkEveryNodeAnswers()
	s.begin()

	for range envInt(t, "E2E_TAKEOVERS", 1) {
		s.takeOver((*testCluster).kill, "kill -9")
		s.takeOver((*testCluster).terminate, "SIGTERM")
	}

	leader := s.leader(t)
	s.recordEvent("member transfer", "from the leader %s", leader)
	if out, errs, code := s.sandboxes[leader].command(t, "member", "transfer", "--yes"); code != 0 {
		t.Errorf("member transfer: got exit status %d, want 0:\n%s%s", code, out, errs)
	}
	s.awaitCaughtUp()

	follower := s.follower(t)
	s.recordEvent("kill -9 of a follower", "%s", follower)
	s.kill(t, follower)
	s.checkWithNodeDown(follower)
	s.start(t, follower)
	s.awaitCaughtUp()

	reportProblems(t, s.verify())
	for _, id := range nodeIDs {
		s.terminate(t, id)
	}
}

// The gate has simulated twins of both checks. Only this test sees the real slot and the commands.
func TestCluster_KeepsPauseAndDropAcrossLeaders(t *testing.T) {
	tier.Set(t, tier.Control)
	s := newLoadedCluster(t, "parked")
	s.start(t, nodeIDs...)
	s.begin()

	s.checkPauseSurvivesKills()
	reportProblems(t, s.verify())

	s.checkStaysDropped()
	for _, id := range nodeIDs {
		s.terminate(t, id)
	}
}

// checkFormsInAnyOrder starts the nodes in random order. The node that bootstraps the cluster need
// not be the last to start.
func (c *loadedCluster) checkFormsInAnyOrder() {
	c.t.Helper()
	order := slices.Clone(nodeIDs)
	c.rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })

	c.start(c.t, order[:2]...)
	for _, id := range order[:2] {
		eventually(c.t, time.Minute, func() string {
			code, body, err := c.sandboxes[id].get(c.t.Context(), "/readyz")
			if err != nil || code != 503 {
				return fmt.Sprintf("got %d (%v), want node %s not to be ready", code, err, id)
			}
			return missingText("/readyz", string(body), "waiting")
		})
		status, err := c.sandboxes[id].status(c.t.Context())
		if err != nil || status.Cluster.Leader != "" || !strings.Contains(status.Pipelines[0].Error, "waiting") {
			c.t.Errorf("node %s: got %+v (%v), want no leader, and a pipeline that is waiting", id, status, err)
		}
	}

	began := time.Now()
	c.start(c.t, order[2])
	leader := c.awaitHealthy(c.t)
	c.t.Logf("started in the order %v: %s leads, and all are ready, %s after the last one was started",
		order, leader, time.Since(began).Round(time.Millisecond))
}

// checkEveryNodeAnswers sends each node requests that only the leader can answer. The right answers
// depend on who leads and responds, so it starts over if a stall of the machine has changed that.
func (c *loadedCluster) checkEveryNodeAnswers() {
	c.t.Helper()
	eventually(c.t, time.Minute, func() string {
		leader := c.awaitHealthy(c.t)
		epoch := c.epoch()

		var problems []string
		for _, id := range nodeIDs {
			status, err := c.sandboxes[id].status(c.t.Context())
			must(c.t, err)
			if i := slices.IndexFunc(status.Cluster.Nodes, hasTimedOut); i >= 0 {
				return fmt.Sprintf("node %s says %+v", id, status.Cluster.Nodes[i])
			}

			problems = append(problems, c.wrongRoles(id, leader, status)...)
			problems = append(problems, c.wrongAnswers(id, leader)...)
		}

		if c.leader(c.t) != leader || c.epoch() != epoch {
			return "an election has interrupted the check"
		}
		reportProblems(c.t, problems)
		return ""
	})
}

func hasTimedOut(n api.Node) bool { return strings.Contains(n.Error, "timed out") }

// epoch returns the epoch of the pipeline's lease, which grows with every election.
func (c *loadedCluster) epoch() uint64 {
	c.t.Helper()
	p, err := c.anyNode().pipeline(c.t.Context())
	must(c.t, err)
	return p.Epoch
}

// wrongRoles checks the members in the status that a node has served.
func (c *loadedCluster) wrongRoles(id, leader string, status api.Status) (problems []string) {
	for _, n := range status.Cluster.Nodes {
		want := "follower"
		if n.ID == leader {
			want = "leader"
		}
		if n.Address != c.sandboxes[n.ID].http || n.Role != want || !n.Reachable || n.Error != "" {
			problems = append(problems, fmt.Sprintf("node %s says %+v, want a %s at %s",
				id, n, want, c.sandboxes[n.ID].http))
		}
	}
	return problems
}

// wrongAnswers sends a node commands that change nothing.
func (c *loadedCluster) wrongAnswers(id, leader string) (problems []string) {
	c.t.Helper()
	code, result, response := c.sandboxes[id].post(c.t, "/api/pipelines/trio/drop", `{"dry_run": true}`)
	if code != 200 || result.Done || !strings.Contains(result.Text, "will be stopped") {
		problems = append(problems,
			fmt.Sprintf("dry run of drop on node %s: got %d %s, want 200 and a preview", id, code, response))
	}

	code, _, response = c.sandboxes[id].post(c.t, "/api/pipelines/trio/recover", `{"new_slot": true}`)
	if code != 409 || !strings.Contains(response, "is streaming: there is nothing to recover") {
		problems = append(problems, fmt.Sprintf("recover on node %s: got %d %s, want 409 and nothing to recover",
			id, code, response))
	}

	out, errs, code := c.sandboxes[id].command(c.t, "status")
	if problem := missingText("status", out, "leader "+leader, "streaming"); code != 0 || problem != "" {
		problems = append(problems, fmt.Sprintf("status beside node %s: got exit status %d and %s; %s",
			id, code, errs, problem))
	}
	return problems
}

// checkWithNodeDown checks that an unreachable node is reported, and that removing another member
// is refused meanwhile.
func (c *loadedCluster) checkWithNodeDown(id string) {
	c.t.Helper()
	out, _, code := c.anyNode().command(c.t, "member", "list")
	problem := missingText("member list", out, "unreachable", "node "+id, "it does not respond")
	if code != 0 || problem != "" {
		c.t.Errorf("member list: got exit status %d, want 0; %s", code, problem)
	}

	other := c.follower(c.t)
	out, errs, code := c.anyNode().command(c.t, "member", "remove", other, "--yes")
	problem = missingText("member remove", oneLine(errs), "without node "+other, "not a majority")
	if code != 1 || problem != "" {
		c.t.Errorf("got exit status %d and %s, want it refused; %s", code, out, problem)
	}
}
