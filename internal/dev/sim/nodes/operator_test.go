package nodes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

// awaitPause waits until a running leader holds the paused pipeline, and checks that every node
// says so. It returns the pipeline's position.
func awaitPause(s *sim.Cluster) (position string) {
	s.T.Helper()
	isHeld := func(status api.Status) bool {
		p := status.Pipelines[0]
		return p.Shown() == "paused" && p.Holder == status.Cluster.Leader && s.Running[p.Holder] != nil
	}
	s.Await(time.Minute, "a leader that holds the paused pipeline", isHeld)
	sim.Sleep(5 * time.Second) // a pipeline that ignored the pause would publish meanwhile

	for id := range s.Running {
		status := s.StatusOf(id)
		if !isHeld(status) {
			s.T.Fatalf("node %s: got %+v, want the pipeline paused on the leader", id, status)
		}

		p := status.Pipelines[0]
		s.ExpectText("the pipeline's error", p.Error, "paused by an operator",
			sim.RetainedLog, "kafkasync pipeline resume shop")
		position = p.Position
	}
	return position
}

func TestPause_SurvivesKillsOfLeaderAndOfAllNodes(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		leader, followers := s.Roles()
		s.Execute(followers[0], "pipelines/shop/pause", api.Pause{})
		before := awaitPause(s)

		s.Insert(3)
		s.Kill(leader)
		awaitPause(s)

		s.Insert(3)
		s.Kill(followers[0])
		s.Kill(followers[1])
		s.Revive("a", "b", "c")
		if after := awaitPause(s); after != before || len(s.Unpublished()) != 6 {
			s.T.Errorf("got the position %s and the rows %v unpublished, want %s and 6 rows",
				after, s.Unpublished(), before)
		}

		s.Execute(followers[1], "pipelines/shop/resume", api.Resume{})
		s.AwaitPublished(5 * time.Second)
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
	})
}

// The pipeline is still in the config files, from which a new leader would start it from scratch.
func TestDropPipeline_StaysDroppedOnNextLeader(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		former, followers := s.Roles()

		s.Execute(followers[0], "pipelines/shop/drop", api.Drop{})
		s.Execute(followers[1], "transfer", api.Transfer{})
		sim.Sleep(15 * time.Second)

		status := s.Status()
		if p := status.Pipelines[0]; p.State != "stopped" || p.Holder == former || status.Cluster.Leader == former {
			s.T.Errorf("got the pipeline %s on node %q, want it stopped on the successor of %s",
				p.State, p.Holder, former)
		}
		s.ExpectText("the pipeline's error", status.Pipelines[0].Error, "pipeline shop was dropped")
		if at := s.DB.ConfirmedPosition(); at != "" {
			s.T.Errorf("got a slot at %s, want none", at)
		}
	})
}

func TestMembership_RemovedLeaderExitsAndRejoinsEmpty(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		removed, others := s.Roles()

		plan := s.Execute(others[0], "members", api.ChangeMembers{Remove: removed, DryRun: true})
		s.ExpectText("the dry run", plan.Text,
			"Node "+removed+" will be removed from the cluster", "will transfer leadership first")
		if got := s.Status().Cluster; plan.Done || got.Leader != removed || len(got.Nodes) != 3 {
			s.T.Fatalf("got %+v after a dry run, want no change", got)
		}

		result := s.Execute(others[0], "members", api.ChangeMembers{Remove: removed})
		s.ExpectText("the removal", result.Text, "Node "+removed+" was removed from the cluster")
		sim.Sleep(15 * time.Second)
		if err := s.Stop(removed); err == nil || !strings.Contains(err.Error(), "it was removed") {
			s.T.Errorf("node %s: got the error %v, want an exit because of its removal", removed, err)
		}
		s.Insert(3)
		s.AwaitPublished(5 * time.Second)
		if got := s.Status().Cluster.Nodes; len(got) != 2 {
			s.T.Fatalf("got the nodes %+v, want two", got)
		}

		address := removed + ":7400"
		result = s.Execute(others[1], "members", api.ChangeMembers{Add: removed, Raft: address})
		s.ExpectText("the addition", result.Text,
			"Node "+removed+" was added to the cluster with the Raft address "+address)
		s.Await(time.Second, "node "+removed+" to be awaited", func(status api.Status) bool {
			return slices.ContainsFunc(status.Cluster.Nodes, func(n api.Node) bool {
				return n.ID == removed && n.Role == "awaited"
			})
		})

		if err := os.RemoveAll(filepath.Join(s.Dir, removed)); err != nil {
			s.T.Fatal(err)
		}
		s.Start(removed)
		s.AwaitCluster()
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
	})
}
