package nodes

import (
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

// briefCut is how long the tests cut nodes off. It is long enough for an election.
const briefCut = 2 * time.Second

// commandResponse is the body of a command's response, whether it succeeds or fails.
type commandResponse struct {
	api.Result
	api.Failure
}

func post(s *sim.Cluster, id, path string, command api.Command) (response commandResponse) {
	s.T.Helper()
	s.Request(id, http.MethodPost, "/api/"+path, command, &response)
	return response
}

// leaderAndFollowers returns the three nodes, the leader first.
func leaderAndFollowers(s *sim.Cluster) []string {
	s.T.Helper()
	leader := s.Status().Cluster.Leader
	followers := slices.DeleteFunc([]string{"a", "b", "c"}, func(id string) bool { return id == leader })
	return append([]string{leader}, followers...)
}

// cutOffBriefly isolates nodes for briefCut, and returns at once.
func cutOffBriefly(s *sim.Cluster, ids ...string) {
	for _, id := range ids {
		s.Network.Isolate(id, true)
		time.AfterFunc(briefCut, func() { s.Network.Isolate(id, false) })
	}
}

// duringElections calls ask with a node, once in each kind of election: before and after the node
// has noticed that the leader is gone.
func duringElections(s *sim.Cluster, ask func(id string)) {
	s.T.Helper()
	for _, election := range []struct {
		cut, asked int // how many nodes are cut off, and which is asked; the leader is the first
		after      time.Duration
	}{
		{cut: 1, asked: 0},
		{cut: 1, asked: 1},
		{cut: 3, asked: 0},
		{cut: 3, asked: 1, after: 1500 * time.Millisecond},
	} {
		nodes := leaderAndFollowers(s)
		cutOffBriefly(s, nodes[:election.cut]...)
		sim.Sleep(election.after)

		ask(nodes[election.asked])

		sim.Sleep(briefCut)
		s.AwaitCluster()
	}
}

func mustPost(s *sim.Cluster, id, path string, command api.Command) api.Result {
	s.T.Helper()
	got := post(s, id, path, command)
	if !got.Done {
		s.T.Fatalf("%s on node %s: got %q, want it done", path, id, got.Error)
	}
	return got.Result
}

func TestElection_DelaysPipelineCommands(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		duringElections(s, func(id string) {
			mustPost(s, id, "pipelines/shop/pause", api.Pause{})
			if s.StatusOf(id).Pipelines[0].PausedSince == nil {
				t.Error("got a pipeline that runs, want it paused")
			}
			mustPost(s, id, "pipelines/shop/resume", api.Resume{})
		})
	})
}

func TestElection_StartsBackfillOnce(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		want := len(s.Status().Backfills)
		duringElections(s, func(id string) {
			mustPost(s, id, "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
			want++
		})

		if got := len(s.Status().Backfills); got != want {
			t.Errorf("got %d backfills, want %d", got, want)
		}
	})
}

func TestElection_DelaysMembershipCommands(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		duringElections(s, func(id string) {
			mustPost(s, id, "members", api.ChangeMembers{Add: "d", Raft: "d:7400"})
			sim.Sleep(briefCut)

			cutOffBriefly(s, leaderAndFollowers(s)[0])
			mustPost(s, id, "members", api.ChangeMembers{Remove: "d"})
		})
	})
}

func TestElection_DelaysTransfer(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		nodes := leaderAndFollowers(s)
		cutOffBriefly(s, nodes[0])

		mustPost(s, nodes[1], "transfer", api.Transfer{To: nodes[2]})

		if got := s.StatusOf(nodes[1]).Cluster.Leader; got != nodes[2] {
			t.Errorf("got the leader %q, want %s", got, nodes[2])
		}
	})
}

func TestElection_DelaysRecovery(t *testing.T) {
	sim.Run(t, "recover: manual", func(s *sim.Cluster) {
		s.LoseSlot()
		nodes := leaderAndFollowers(s)
		cutOffBriefly(s, nodes[0])

		mustPost(s, nodes[1], "pipelines/shop/recover", api.Recover{NewSlot: true})

		s.AwaitPublished(time.Minute)
	})
}

func TestElection_DelaysStatus(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		duringElections(s, func(id string) {
			if got := s.StatusOf(id); got.Cluster.Leader == "" {
				t.Errorf("node %s: got %q, want the status of a leader", id, got.Pipelines[0].Error)
			}
		})
	})
}

func TestElection_DelaysStoreCommands(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		duringElections(s.Cluster, func(id string) {
			started := mustPost(s.Cluster, id, "stores/search/verify", api.ManageStore{})
			if got := s.StatusOf(id).Stores[0].Verification; got == nil || got.ID != started.Verification {
				t.Errorf("got the verification %+v, want number %d", got, started.Verification)
			}
		})
	})
}

// Only a store process knows of this hold, and it has not reported to the new leader yet.
func TestElection_DoesNotHideHoldFromAdopt(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache}, func(s *sim.StoreCluster) {
		s.Deploy(sim.FewItems)
		s.AwaitStoreError(time.Minute, "kafkasync deletes")
		nodes := leaderAndFollowers(s.Cluster)
		cutOffBriefly(s.Cluster, nodes[0], sim.ProcessHost(1))

		mustPost(s.Cluster, nodes[1], "stores/search/adopt", api.ManageStore{})

		s.AwaitFollowing(time.Minute, sim.FewItems)
	})
}

func TestElection_WithoutQuorumFailsAfterBoundedWait(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		nodes := leaderAndFollowers(s)
		s.Network.Isolate(nodes[1], true)
		sim.Sleep(briefCut)

		var callers sync.WaitGroup
		for _, tt := range []struct {
			path    string
			command api.Command
			want    string
		}{
			{"pipelines/shop/pause", api.Pause{}, "node " + nodes[1] + " is not the leader"},
			{"members", api.ChangeMembers{Add: "d", Raft: "d:7400"}, "the cluster has no leader"},
			{"transfer", api.Transfer{}, "the cluster has no leader"},
		} {
			callers.Go(func() {
				began := time.Now()
				got := post(s, nodes[1], tt.path, tt.command)
				if took := time.Since(began); got.Error != tt.want || took != 10*time.Second {
					t.Errorf("%s: got %q after %s, want %q after 10s", tt.path, got.Error, took, tt.want)
				}
			})
		}
		callers.Wait()

		began := time.Now()
		got := s.StatusOf(nodes[1])
		if took := time.Since(began); got.Cluster.Leader != "" || took > 0 {
			t.Errorf("got the leader %q after %s, want none at once", got.Cluster.Leader, took)
		}
	})
}
