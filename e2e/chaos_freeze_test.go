package e2e_test

import (
	"syscall"
	"time"
)

func (c *chaos) freezeLeader() (string, func()) { return c.freezeOne(c.pickLeader()) }

func (c *chaos) freezeFollower() (string, func()) { return c.freezeOne(c.pickFollower()) }

func (c *chaos) freezeOne(id string) (string, func()) {
	if id == "" {
		return "", nil
	}

	alone := c.noFaultActive()
	heal := c.markFaulty(id)
	c.freeze(id)
	delete(c.nodes, id)

	return id, func() {
		if !alone || c.lost { // without this node, there may be no majority that has the data
			c.wake(id, heal)
			return
		}

		epoch := c.epoch()
		stays := c.db.reader(c.t)
		c.wake(id, heal)
		c.awaitHealthy(c.t)

		// Unless leadership has moved again, the resumed node must not have taken the replication
		// stream from its successor.
		if problem := stays(); problem != "" && c.epoch() == epoch {
			c.t.Errorf("node %s woke up: %s", id, problem)
		}
	}
}

// epoch returns the epoch of the newest lease.
func (c *chaos) epoch() uint64 {
	c.t.Helper()
	p, err := c.anyNode().pipeline(c.t.Context())
	c.must(err)
	return p.Epoch
}

func (c *chaos) wake(id string, heal func()) {
	// broker timestamps are in milliseconds
	c.auditor.order.noteResume(time.Now().Truncate(time.Millisecond))
	c.thaw(id)
	heal()
}

func (a *chaosCluster) freeze(id string) { a.signal(id, syscall.SIGSTOP) }

// thaw resumes a frozen node and counts it as running again.
func (a *chaosCluster) thaw(id string) {
	a.t.Helper()
	a.signal(id, syscall.SIGCONT)
	a.nodes[id] = a.frozen[id]
	delete(a.frozen, id)
}

func (a *chaosCluster) signal(id string, sig syscall.Signal) {
	a.t.Helper()
	n := a.nodes[id]
	if n == nil {
		n = a.frozen[id]
	}

	n.signal(a.t, sig)
	if sig == syscall.SIGSTOP {
		a.frozen[id] = n
	}
}
