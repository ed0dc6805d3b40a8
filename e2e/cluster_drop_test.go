package e2e_test

import "time"

// checkStaysDropped drops the pipeline and transfers leadership. The new leader must not restart
// the pipeline, although its config file still has it.
func (s *loadedCluster) checkStaysDropped() {
	s.t.Helper()
	before := s.leader(s.t)
	s.anyNode().mustRun(s.t, "pipeline", "drop", "parked", "--yes")
	s.anyNode().mustRun(s.t, "member", "transfer", "--yes")
	eventually(s.t, time.Minute, func() string {
		status, err := s.anyNode().status(s.t.Context())
		if err != nil {
			return err.Error()
		}
		if p := status.Pipelines[0]; p.State != "stopped" || p.Holder == before {
			return "the pipeline is " + p.State + " on node " + p.Holder
		}
		return missingText("the pipeline's error", status.Pipelines[0].Error, "pipeline parked was dropped")
	})

	left := query[int](s.t, s.load.url, "SELECT count(*)::int FROM pg_replication_slots WHERE slot_name = '"+s.slot+"'")
	if left != 0 {
		s.t.Errorf("got the slot %s again under the next leader, want it to stay dropped", s.slot)
	}
}
