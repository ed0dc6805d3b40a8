package e2e_test

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// checkPauseSurvivesKills pauses the pipeline through one node, kills the leader and then all
// nodes, and resumes through another node. The load continues meanwhile, and verify checks later
// that none of it was lost.
func (c *loadedCluster) checkPauseSurvivesKills() {
	c.t.Helper()
	leader := c.leader(c.t)
	asked := c.follower(c.t)
	c.recordEvent("pause", "on node %s, while %s leads", asked, leader)
	c.sandboxes[asked].mustRun(c.t, "pipeline", "pause", "parked")
	before := c.awaitPaused()

	c.kill(c.t, leader)
	c.awaitPaused()

	for id := range c.nodes {
		c.kill(c.t, id)
	}
	c.start(c.t, nodeIDs...)
	if after := c.awaitPaused(); after.Position != before.Position {
		c.t.Errorf("got the position %s after the pause, want %s as before", after.Position, before.Position)
	}

	c.anyNode(leader, asked).mustRun(c.t, "pipeline", "resume", "parked")
	c.awaitCaughtUp()
}

// awaitPaused waits until all running nodes agree on a leader that holds the paused pipeline and
// has measured the retained WAL.
func (c *loadedCluster) awaitPaused() (p api.Pipeline) {
	c.t.Helper()
	for id := range c.nodes {
		eventually(c.t, time.Minute, func() string {
			status, err := c.sandboxes[id].status(c.t.Context())
			if err != nil {
				return err.Error()
			}
			p = status.Pipelines[0]
			if p.Shown() != "paused" || c.nodes[p.Holder] == nil || p.Holder != status.Cluster.Leader {
				return fmt.Sprintf("node %s says that the pipeline is %s, held by %q: %s",
					id, p.Shown(), p.Holder, p.Error)
			}
			return missingText("the pipeline's error", p.Error, "paused by an operator",
				"of WAL for the pipeline", "kafkasync pipeline resume parked")
		})
	}
	return p
}
