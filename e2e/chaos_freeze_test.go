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

func (cc *chaosCluster) freeze(id string) { cc.signal(id, syscall.SIGSTOP) }

// thaw resumes a frozen node and counts it as running again.
func (cc *chaosCluster) thaw(id string) {
	cc.t.Helper()
	cc.signal(id, syscall.SIGCONT)
	cc.nodes[id] = cc.frozen[id]
	delete(cc.frozen, id)
}

func (cc *chaosCluster) signal(id string, sig syscall.Signal) {
	cc.t.Helper()
	n := cc.nodes[id]
	if n == nil {
		n = cc.frozen[id]
	}

	n.signal(cc.t, sig)
	if sig == syscall.SIGSTOP {
		cc.frozen[id] = n
	}
}
