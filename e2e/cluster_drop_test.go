package e2e_test

import "time"

// checkStaysDropped drops the pipeline and transfers leadership. The new leader must not restart
// the pipeline, although its config file still has it.
func (c *loadedCluster) checkStaysDropped() {
	c.t.Helper()
	before := c.leader(c.t)
	c.anyNode().mustRun(c.t, "pipeline", "drop", "parked", "--yes")
	c.anyNode().mustRun(c.t, "member", "transfer", "--yes")
	eventually(c.t, time.Minute, func() string {
		status, err := c.anyNode().status(c.t.Context())
		if err != nil {
			return err.Error()
		}
		if p := status.Pipelines[0]; p.State != "stopped" || p.Holder == before {
			return "the pipeline is " + p.State + " on node " + p.Holder
		}
		return missingText("the pipeline's error", status.Pipelines[0].Error, "pipeline parked was dropped")
	})

	left := query[int](c.t, c.load.url, "SELECT count(*)::int FROM pg_replication_slots WHERE slot_name = '"+c.slot+"'")
	if left != 0 {
		c.t.Errorf("got the slot %s again under the next leader, want it to stay dropped", c.slot)
	}
}
