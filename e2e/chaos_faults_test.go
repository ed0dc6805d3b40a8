package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// fault is a failure that a chaos run injects.
type fault struct {
	kind string
	// inject starts the fault, and undo ends it. undo is nil if the fault is already over, and who
	// is "" if no node was eligible.
	inject                   func(*chaos) (who string, undo func())
	minDuration, maxDuration time.Duration
	tolerated                bool // the other nodes keep publishing
	server                   bool // affects a server that all nodes use
}

// faults returns one fault of each kind.
func faults() []fault {
	const ms = time.Millisecond

	return []fault{
		{"kill -9 of the leader", (*chaos).killLeader, 0, 3000 * ms, true, false},
		{"kill -9 of a follower", (*chaos).killFollower, 0, 3000 * ms, true, false},
		{"SIGTERM of the leader", (*chaos).terminateLeader, 0, 2000 * ms, true, false},
		{"SIGSTOP of the leader", (*chaos).freezeLeader, 1000 * ms, 8000 * ms, true, false},
		{"SIGSTOP of a follower", (*chaos).freezeFollower, 1000 * ms, 8000 * ms, true, false},
		{"the leader does not hear the others", (*chaos).isolateLeader, 1000 * ms, 8000 * ms, true, false},
		{"a follower does not hear the others", (*chaos).isolateFollower, 1000 * ms, 8000 * ms, true, false},
		{
			"the leader does not reach database and Kafka", (*chaos).cutLeaderFromServers, 1000 * ms, 8000 * ms,
			true, false,
		},
		{"two nodes are down", (*chaos).killTwo, 0, 5000 * ms, false, false},
		{"a log store fails", (*chaos).breakLog, 500 * ms, 4000 * ms, true, false},
		{"a disk is full", (*chaos).fillDisk, 500 * ms, 4000 * ms, true, false},
		{"a data folder is lost", (*chaos).loseData, 0, 3000 * ms, true, false},
		{"the database restarts, in order", (*chaos).restartDatabase, 0, 0, false, true},
		{"the database restarts, as in a crash", (*chaos).crashDatabase, 0, 0, false, true},
		{"rolling restart", (*chaos).rollRestart, 0, 0, false, false},
		{"rolling change of the file", (*chaos).rollConfig, 0, 0, false, false},
		{"Kafka is stopped", (*chaos).stopKafka, 60_000 * ms, 110_000 * ms, false, true},
	}
}

// faultsOf returns one fault of each given kind.
func faultsOf(t testing.TB, kinds ...string) (selected []fault) {
	t.Helper()
	all := faults()
	for _, kind := range kinds {
		i := slices.IndexFunc(all, func(f fault) bool { return f.kind == kind })
		if i < 0 {
			t.Fatalf("there is no fault %q", kind)
		}
		selected = append(selected, all[i])
	}
	return selected
}

func (c *chaos) killLeader() (string, func()) { return c.killOne(c.pickLeader()) }

func (c *chaos) killFollower() (string, func()) { return c.killOne(c.pickFollower()) }

func (c *chaos) killOne(id string) (string, func()) {
	if id == "" {
		return "", nil
	}

	heal := c.markFaulty(id)
	c.kill(c.t, id)
	return id, func() {
		c.start(c.t, id)
		heal()
	}
}

func (c *chaos) killTwo() (string, func()) {
	one, undo := c.killLeader()
	other, undoOther := c.killFollower()
	switch {
	case one == "":
		return "", nil
	case other == "":
		return one, undo
	}
	return one + " and " + other, func() {
		undo()
		undoOther()
	}
}

func (c *chaos) terminateLeader() (string, func()) {
	id := c.pickLeader()
	if id == "" {
		return "", nil
	}

	heal := c.markFaulty(id)
	c.terminate(c.t, id)
	return id, func() {
		c.start(c.t, id)
		heal()
	}
}

func (c *chaos) isolateLeader() (string, func()) {
	alone := c.noFaultActive()
	id, undo := c.cut(c.pickLeader(), c.network.isolate)
	if undo == nil || !alone {
		return id, undo
	}

	return id, func() {
		// The isolated node can still reach Kafka, and must know that it may not publish.
		eventually(c.t, time.Minute, func() string { return c.checkState(id, "waiting", "no leader is known") })
		if open := c.network.count(id, toKafka); open == 0 {
			c.t.Errorf("node %s has no connection with Kafka, want it to be cut off from the other nodes only", id)
		}
		undo()
	}
}

func (c *chaos) isolateFollower() (string, func()) { return c.cut(c.pickFollower(), c.network.isolate) }

// cutLeaderFromServers cuts the leader off from the database and Kafka. When the network heals, its
// in-flight messages may arrive after those that another node has published meanwhile.
func (c *chaos) cutLeaderFromServers() (string, func()) {
	id, undo := c.cut(c.pickLeader(), c.network.cutFromServers)
	if undo == nil {
		return id, nil
	}

	return id, func() {
		c.auditor.order.noteResume(time.Now().Truncate(time.Millisecond))
		undo()
	}
}

// checkState returns a problem unless a node reports the given pipeline state and error text.
func (c *chaos) checkState(id, state string, parts ...string) string {
	p, err := c.sandboxes[id].pipeline(c.t.Context())
	if err != nil || p.State != state {
		return fmt.Sprintf("node %s: the pipeline is %s (%v): %s; want %s", id, p.State, err, p.Error, state)
	}
	return missingText("the pipeline's error", p.Error, parts...)
}

// cut cuts a node's connections. All cuts heal together, when the last one ends.
func (c *chaos) cut(id string, how func(string)) (string, func()) {
	if id == "" {
		return "", nil
	}

	heal := c.markFaulty(id)
	how(id)
	c.cuts++
	return id, func() {
		c.cuts--
		if c.cuts == 0 {
			c.network.heal()
		}
		heal()
	}
}

func (c *chaos) breakLog() (string, func()) {
	return c.breakDisk((*disk).breakLog, (*disk).repairLog, "input/output error")
}

func (c *chaos) fillDisk() (string, func()) {
	return c.breakDisk((*disk).fill, (*disk).free, "no space left on device")
}

// breakDisk makes a node's disk fail. The node must exit at its next write and log the reason. The
// returned function repairs the disk and restarts the node.
func (c *chaos) breakDisk(begin, end func(*disk) error, wantText string) (string, func()) {
	alone := c.noFaultActive()
	id := c.pickNode()
	if id == "" {
		return "", nil
	}

	heal := c.markFaulty(id)
	c.must(begin(c.disks[id]))
	n := c.nodes[id]
	delete(c.nodes, id)

	return id, func() {
		if alone && !c.lost {
			if code := n.exit(c.t); code != 1 {
				c.t.Errorf("node %s: got exit status %d, want 1", id, code)
			}
			checkContains(c.t, "the log of node "+id, oneLine(n.Tail(3)),
				"the Raft log in the data directory", "cannot be written", wantText, "restart this node")
		}

		n.kill(c.t) // without a quorum it has nothing to write, so it is still running
		c.must(end(c.disks[id]))
		c.start(c.t, id)
		heal()
	}
}

func (c *chaos) loseData() (string, func()) {
	if c.noFaultActive() {
		c.awaitRecovered()
	}
	id := c.pickNode()
	if id == "" || c.lost { // losing a majority of the disks would need an operator
		return "", nil
	}

	heal := c.markFaulty(id)
	c.kill(c.t, id)
	c.must(c.disks[id].wipe())
	c.lost = true

	return id, func() {
		c.start(c.t, id)
		heal()
	}
}

func (c *chaos) restartDatabase() (string, func()) {
	c.must(c.db.restart(c.t.Context(), false))
	return "the database", nil
}

func (c *chaos) crashDatabase() (string, func()) {
	c.must(c.db.restart(c.t.Context(), true))
	return "the database", nil
}

func (c *chaos) stopKafka() (string, func()) {
	how, who := c.kafka.Stop, "in order"
	if c.rng.IntN(2) == 0 {
		how, who = c.kafka.Kill, "as in a power cut"
	}
	c.must(how())

	c.servers++
	return who, func() {
		c.must(c.kafka.Start(c.t.Context()))
		c.servers--
	}
}

func (c *chaos) rollRestart() (string, func()) {
	return c.roll(func(string) {})
}

// rollConfig rolls out a config file in which some tables have a different delay.
func (c *chaos) rollConfig() (string, func()) {
	c.configVersion++
	return c.roll(func(id string) { c.writeConfigVersion(id, c.configVersion) })
}

// roll restarts the nodes one at a time, and waits for each to be ready before the next.
func (c *chaos) roll(between func(id string)) (string, func()) {
	if len(c.faulty) > 0 {
		return "", nil // an operator would wait for the current fault to end
	}

	for _, id := range nodeIDs {
		c.terminate(c.t, id)
		between(id)
		c.start(c.t, id)
		if c.servers == 0 {
			c.awaitHealthy(c.t)
			continue
		}

		eventually(c.t, time.Minute, func() string {
			if code, body, err := c.sandboxes[id].get(c.t.Context(), "/readyz"); err != nil || code != 200 {
				return fmt.Sprintf("node %s: got %d %s (%v), want it to be ready", id, code, body, err)
			}
			return ""
		})
	}
	return strings.Join(nodeIDs, ", "), nil
}

// noFaultActive reports whether no node or server is affected by a fault.
func (c *chaos) noFaultActive() bool { return len(c.faulty) == 0 && c.servers == 0 }

// markFaulty records that a fault affects a node, until heal is called.
func (c *chaos) markFaulty(id string) (heal func()) {
	c.faulty[id] = true
	return func() { delete(c.faulty, id) }
}

func (c *chaos) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
