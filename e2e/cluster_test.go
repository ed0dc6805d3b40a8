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
	seed := testSeed(t)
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
func (s *loadedCluster) begin() {
	s.t.Helper()
	s.awaitHealthy(s.t)
	s.load.start(s.t)
	s.samples, s.seen = watchCluster(s.t, lsnOf, confirmedLSNReader(s.load.url, s.slot),
		s.sandboxes["a"], s.sandboxes["b"], s.sandboxes["c"])
	s.load.awaitProgress(s.t)
}

// recordEvent records an event with the current time.
func (s *loadedCluster) recordEvent(what, format string, args ...any) {
	s.events = append(s.events, event{what, fmt.Sprintf(format, args...), time.Now()})
}

// takeOver stops the leader, waits for a new one, and restarts the stopped node.
func (s *loadedCluster) takeOver(end func(*testCluster, testing.TB, string), how string) {
	s.t.Helper()
	leader := s.leader(s.t)
	s.recordEvent(how+" of the leader", "%s", leader)
	end(s.testCluster, s.t, leader)
	s.leader(s.t)
	s.start(s.t, leader)
	s.awaitCaughtUp()
}

// awaitCaughtUp waits until the cluster is healthy and has published all writes so far, and then
// for a short random time.
func (s *loadedCluster) awaitCaughtUp() {
	s.t.Helper()
	s.awaitHealthy(s.t)
	awaitDrained(s.t, s.load.url, s.slot)
	sleep(s.t, randomDuration(s.rng, 300*time.Millisecond))
	s.load.requireNoError(s.t)
}

// verify stops the load and returns the violations.
func (s *loadedCluster) verify() []string {
	s.t.Helper()
	s.awaitHealthy(s.t)
	s.load.finish(s.t)
	awaitDrained(s.t, s.load.url, s.slot)

	p, err := s.anyNode().pipeline(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	_, problems := verifyRun(s.t, s.load, s.brokers, s.anyNode().gaps(s.t), s.samples.end(),
		int(p.Epoch), s.depositions(s.t)...)

	logOutages(s.t, s.brokers, s.load.topic("ledger"), s.events)
	s.logWarnings(s.t)
	return append(problems, s.seen.problems()...)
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
func (s *loadedCluster) checkFormsInAnyOrder() {
	s.t.Helper()
	order := slices.Clone(nodeIDs)
	s.rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })

	s.start(s.t, order[:2]...)
	for _, id := range order[:2] {
		eventually(s.t, time.Minute, func() string {
			code, body, err := s.sandboxes[id].get(s.t.Context(), "/readyz")
			if err != nil || code != 503 {
				return fmt.Sprintf("got %d (%v), want node %s not to be ready", code, err, id)
			}
			return missingText("/readyz", string(body), "waiting")
		})
		status, err := s.sandboxes[id].status(s.t.Context())
		if err != nil || status.Cluster.Leader != "" || !strings.Contains(status.Pipelines[0].Error, "waiting") {
			s.t.Errorf("node %s: got %+v (%v), want no leader, and a pipeline that is waiting", id, status, err)
		}
	}

	began := time.Now()
	s.start(s.t, order[2])
	leader := s.awaitHealthy(s.t)
	s.t.Logf("started in the order %v: %s leads, and all are ready, %s after the last one was started",
		order, leader, time.Since(began).Round(time.Millisecond))
}

// checkEveryNodeAnswers sends each node requests that only the leader can answer. The right answers
// depend on who leads and responds, so it starts over if a stall of the machine has changed that.
func (s *loadedCluster) checkEveryNodeAnswers() {
	s.t.Helper()
	eventually(s.t, time.Minute, func() string {
		leader := s.awaitHealthy(s.t)
		epoch := s.epoch()

		var problems []string
		for _, id := range nodeIDs {
			status, err := s.sandboxes[id].status(s.t.Context())
			must(s.t, err)
			if i := slices.IndexFunc(status.Cluster.Nodes, hasTimedOut); i >= 0 {
				return fmt.Sprintf("node %s says %+v", id, status.Cluster.Nodes[i])
			}

			problems = append(problems, s.wrongRoles(id, leader, status)...)
			problems = append(problems, s.wrongAnswers(id, leader)...)
		}

		if s.leader(s.t) != leader || s.epoch() != epoch {
			return "an election has interrupted the check"
		}
		reportProblems(s.t, problems)
		return ""
	})
}

func hasTimedOut(n api.Node) bool { return strings.Contains(n.Error, "timed out") }

// epoch returns the epoch of the pipeline's lease, which grows with every election.
func (s *loadedCluster) epoch() uint64 {
	s.t.Helper()
	p, err := s.anyNode().pipeline(s.t.Context())
	must(s.t, err)
	return p.Epoch
}

// wrongRoles checks the members in the status that a node has served.
func (s *loadedCluster) wrongRoles(id, leader string, status api.Status) (problems []string) {
	for _, n := range status.Cluster.Nodes {
		want := "follower"
		if n.ID == leader {
			want = "leader"
		}
		if n.Address != s.sandboxes[n.ID].http || n.Role != want || !n.Reachable || n.Error != "" {
			problems = append(problems, fmt.Sprintf("node %s says %+v, want a %s at %s",
				id, n, want, s.sandboxes[n.ID].http))
		}
	}
	return problems
}

// wrongAnswers sends a node commands that change nothing.
func (s *loadedCluster) wrongAnswers(id, leader string) (problems []string) {
	s.t.Helper()
	code, result, response := s.sandboxes[id].post(s.t, "/api/pipelines/trio/drop", `{"dry_run": true}`)
	if code != 200 || result.Done || !strings.Contains(result.Text, "will be stopped") {
		problems = append(problems,
			fmt.Sprintf("dry run of drop on node %s: got %d %s, want 200 and a preview", id, code, response))
	}

	code, _, response = s.sandboxes[id].post(s.t, "/api/pipelines/trio/recover", `{"new_slot": true}`)
	if code != 409 || !strings.Contains(response, "is streaming: there is nothing to recover") {
		problems = append(problems, fmt.Sprintf("recover on node %s: got %d %s, want 409 and nothing to recover",
			id, code, response))
	}

	out, errs, code := s.sandboxes[id].command(s.t, "status")
	if problem := missingText("status", out, "leader "+leader, "streaming"); code != 0 || problem != "" {
		problems = append(problems, fmt.Sprintf("status beside node %s: got exit status %d and %s; %s",
			id, code, errs, problem))
	}
	return problems
}

// checkWithNodeDown checks that an unreachable node is reported, and that removing another member
// is refused meanwhile.
func (s *loadedCluster) checkWithNodeDown(id string) {
	s.t.Helper()
	out, _, code := s.anyNode().command(s.t, "member", "list")
	problem := missingText("member list", out, "unreachable", "node "+id, "it does not respond")
	if code != 0 || problem != "" {
		s.t.Errorf("member list: got exit status %d, want 0; %s", code, problem)
	}

	other := s.follower(s.t)
	out, errs, code := s.anyNode().command(s.t, "member", "remove", other, "--yes")
	problem = missingText("member remove", oneLine(errs), "without node "+other, "not a majority")
	if code != 1 || problem != "" {
		s.t.Errorf("got exit status %d and %s, want it refused; %s", code, out, problem)
	}
}
