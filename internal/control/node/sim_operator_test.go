package node_test

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// execute sends a command that must succeed to a node, and returns its result.
func (s *simCluster) execute(id, path string, command api.Command) api.Result {
	s.t.Helper()
	var answer struct {
		api.Result

		Error string `json:"error"`
	}

	s.request(id, http.MethodPost, "/api/"+path, command, &answer)
	if answer.Error != "" {
		s.t.Fatalf("%s on node %s: got %q, want the command accepted", path, id, answer.Error)
	}
	return answer.Result
}

// roles returns the leader and the other running nodes.
func (s *simCluster) roles() (leader string, followers []string) {
	s.t.Helper()
	leader = s.status().Cluster.Leader
	return leader, slices.DeleteFunc(slices.Sorted(maps.Keys(s.running)), func(id string) bool { return id == leader })
}

func (s *simCluster) expectText(what, got string, want ...string) {
	s.t.Helper()
	for _, part := range want {
		if !strings.Contains(got, part) {
			s.t.Errorf("%s: got %q, want %q in it", what, got, part)
		}
	}
}

// awaitPause waits until a running leader holds the paused pipeline, and checks that every node
// says so. It returns the pipeline's position.
func (s *simCluster) awaitPause() (position string) {
	s.t.Helper()
	isHeld := func(status api.Status) bool {
		p := status.Pipelines[0]
		return p.Shown() == "paused" && p.Holder == status.Cluster.Leader && s.running[p.Holder] != nil
	}
	s.await(time.Minute, "a leader that holds the paused pipeline", isHeld)
	sleep(5 * time.Second) // a pipeline that ignored the pause would publish meanwhile

	for id := range s.running {
		status := s.statusOf(id)
		if !isHeld(status) {
			s.t.Fatalf("node %s: got %+v, want the pipeline paused on the leader", id, status)
		}

		p := status.Pipelines[0]
		s.expectText("the pipeline's error", p.Error, "paused by an operator",
			retainedLog, "kafkasync pipeline resume shop")
		position = p.Position
	}
	return position
}

func TestPause_SurvivesKillsOfLeaderAndOfAllNodes(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		leader, followers := s.roles()
		s.execute(followers[0], "pipelines/shop/pause", api.Pause{})
		before := s.awaitPause()

		s.insert(3)
		s.kill(leader)
		s.awaitPause()

		s.insert(3)
		s.kill(followers[0])
		s.kill(followers[1])
		s.revive("a", "b", "c")
		if after := s.awaitPause(); after != before || len(s.unpublished()) != 6 {
			s.t.Errorf("got the position %s and the rows %v unpublished, want %s and 6 rows",
				after, s.unpublished(), before)
		}

		s.execute(followers[1], "pipelines/shop/resume", api.Resume{})
		s.awaitPublished(5 * time.Second)
		s.await(time.Minute, "all to be well", healthy)
	})
}

// The pipeline is still in the config files, from which a new leader would start it from scratch.
func TestDropPipeline_StaysDroppedOnNextLeader(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		former, followers := s.roles()

		s.execute(followers[0], "pipelines/shop/drop", api.Drop{})
		s.execute(followers[1], "transfer", api.Transfer{})
		sleep(15 * time.Second)

		status := s.status()
		if p := status.Pipelines[0]; p.State != "stopped" || p.Holder == former || status.Cluster.Leader == former {
			s.t.Errorf("got the pipeline %s on node %q, want it stopped on the successor of %s",
				p.State, p.Holder, former)
		}
		s.expectText("the pipeline's error", status.Pipelines[0].Error, "pipeline shop was dropped")
		if at := s.db.ConfirmedPosition(); at != "" {
			s.t.Errorf("got a slot at %s, want none", at)
		}
	})
}

func TestMembership_RemovedLeaderExitsAndRejoinsEmpty(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		removed, others := s.roles()

		plan := s.execute(others[0], "members", api.ChangeMembers{Remove: removed, DryRun: true})
		s.expectText("the dry run", plan.Text,
			"Node "+removed+" will be removed from the cluster", "will transfer leadership first")
		if got := s.status().Cluster; plan.Done || got.Leader != removed || len(got.Nodes) != 3 {
			s.t.Fatalf("got %+v after a dry run, want no change", got)
		}

		result := s.execute(others[0], "members", api.ChangeMembers{Remove: removed})
		s.expectText("the removal", result.Text, "Node "+removed+" was removed from the cluster")
		sleep(15 * time.Second)
		if err := s.stop(removed); err == nil || !strings.Contains(err.Error(), "it was removed") {
			s.t.Errorf("node %s: got the error %v, want an exit because of its removal", removed, err)
		}
		s.insert(3)
		s.awaitPublished(5 * time.Second)
		if got := s.status().Cluster.Nodes; len(got) != 2 {
			s.t.Fatalf("got the nodes %+v, want two", got)
		}

		address := removed + ":7400"
		result = s.execute(others[1], "members", api.ChangeMembers{Add: removed, Raft: address})
		s.expectText("the addition", result.Text,
			"Node "+removed+" was added to the cluster with the Raft address "+address)
		s.await(time.Second, "node "+removed+" to be awaited", func(status api.Status) bool {
			return slices.ContainsFunc(status.Cluster.Nodes, func(n api.Node) bool {
				return n.ID == removed && n.Role == "awaited"
			})
		})

		if err := os.RemoveAll(filepath.Join(s.dir, removed)); err != nil {
			s.t.Fatal(err)
		}
		s.start(removed)
		s.awaitCluster()
		s.await(time.Minute, "all to be well", healthy)
	})
}
