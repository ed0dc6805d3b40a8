package e2e_test

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// checkPauseSurvivesKills pauses the pipeline through one node, kills the leader and then all
// nodes, and resumes through another node. The load continues meanwhile, and verify checks later
// that none of it was lost.
func (s *loadedCluster) checkPauseSurvivesKills() {
	s.t.Helper()
	leader := s.leader(s.t)
	asked := s.follower(s.t)
	s.recordEvent("pause", "on node %s, while %s leads", asked, leader)
	s.sandboxes[asked].mustRun(s.t, "pipeline", "pause", "parked")
	before := s.awaitPaused()

	s.kill(s.t, leader)
	s.awaitPaused()

	for id := range s.nodes {
		s.kill(s.t, id)
	}
	s.start(s.t, nodeIDs...)
	if after := s.awaitPaused(); after.Position != before.Position {
		s.t.Errorf("got the position %s after the pause, want %s as before", after.Position, before.Position)
	}

	s.anyNode(leader, asked).mustRun(s.t, "pipeline", "resume", "parked")
	s.awaitCaughtUp()
}

// awaitPaused waits until all running nodes agree on a leader that holds the paused pipeline and
// has measured the retained WAL.
func (s *loadedCluster) awaitPaused() (p api.Pipeline) {
	s.t.Helper()
	for id := range s.nodes {
		eventually(s.t, time.Minute, func() string {
			status, err := s.sandboxes[id].status(s.t.Context())
			if err != nil {
				return err.Error()
			}
			p = status.Pipelines[0]
			if p.Shown() != "paused" || s.nodes[p.Holder] == nil || p.Holder != status.Cluster.Leader {
				return fmt.Sprintf("node %s says that the pipeline is %s, held by %q: %s",
					id, p.Shown(), p.Holder, p.Error)
			}
			return missingText("the pipeline's error", p.Error, "paused by an operator",
				"of WAL for the pipeline", "kafkasync pipeline resume parked")
		})
	}
	return p
}
