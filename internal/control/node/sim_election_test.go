package node_test

import (
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// briefCut is how long the tests cut nodes off. It is long enough for an election.
const briefCut = 2 * time.Second

// commandResponse is the body of a command's response, whether it succeeds or fails.
type commandResponse struct {
	api.Result
	api.Failure
}

func (s *simCluster) post(id, path string, command api.Command) (response commandResponse) {
	s.t.Helper()
	s.request(id, http.MethodPost, "/api/"+path, command, &response)
	return response
}

// leaderAndFollowers returns the three nodes, the leader first.
func (s *simCluster) leaderAndFollowers() []string {
	s.t.Helper()
	leader := s.status().Cluster.Leader
	followers := slices.DeleteFunc([]string{"a", "b", "c"}, func(id string) bool { return id == leader })
	return append([]string{leader}, followers...)
}

// cutOffBriefly isolates nodes for briefCut, and returns at once.
func (s *simCluster) cutOffBriefly(ids ...string) {
	for _, id := range ids {
		s.network.Isolate(id, true)
		time.AfterFunc(briefCut, func() { s.network.Isolate(id, false) })
	}
}

// duringElections calls ask with a node, once in each kind of election: before and after the node
// has noticed that the leader is gone.
func (s *simCluster) duringElections(ask func(id string)) {
	s.t.Helper()
	for _, election := range []struct {
		cut, asked int // how many nodes are cut off, and which is asked; the leader is the first
		after      time.Duration
	}{
		{cut: 1, asked: 0},
		{cut: 1, asked: 1},
		{cut: 3, asked: 0},
		{cut: 3, asked: 1, after: 1500 * time.Millisecond},
	} {
		nodes := s.leaderAndFollowers()
		s.cutOffBriefly(nodes[:election.cut]...)
		sleep(election.after)

		ask(nodes[election.asked])

		sleep(briefCut)
		s.awaitCluster()
	}
}

func (s *simCluster) mustPost(id, path string, command api.Command) api.Result {
	s.t.Helper()
	got := s.post(id, path, command)
	if !got.Done {
		s.t.Fatalf("%s on node %s: got %q, want it done", path, id, got.Error)
	}
	return got.Result
}

func TestElection_DelaysPipelineCommands(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.duringElections(func(id string) {
			s.mustPost(id, "pipelines/shop/pause", api.Pause{})
			if s.statusOf(id).Pipelines[0].PausedSince == nil {
				t.Error("got a pipeline that runs, want it paused")
			}
			s.mustPost(id, "pipelines/shop/resume", api.Resume{})
		})
	})
}

func TestElection_StartsBackfillOnce(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		want := len(s.status().Backfills)
		s.duringElections(func(id string) {
			s.mustPost(id, "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
			want++
		})

		if got := len(s.status().Backfills); got != want {
			t.Errorf("got %d backfills, want %d", got, want)
		}
	})
}

func TestElection_DelaysMembershipCommands(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.duringElections(func(id string) {
			s.mustPost(id, "members", api.ChangeMembers{Add: "d", Raft: "d:7400"})
			sleep(briefCut)

			s.cutOffBriefly(s.leaderAndFollowers()[0])
			s.mustPost(id, "members", api.ChangeMembers{Remove: "d"})
		})
	})
}

func TestElection_DelaysTransfer(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		nodes := s.leaderAndFollowers()
		s.cutOffBriefly(nodes[0])

		s.mustPost(nodes[1], "transfer", api.Transfer{To: nodes[2]})

		if got := s.statusOf(nodes[1]).Cluster.Leader; got != nodes[2] {
			t.Errorf("got the leader %q, want %s", got, nodes[2])
		}
	})
}

func TestElection_DelaysRecovery(t *testing.T) {
	simulate(t, "recover: manual", func(s *simCluster) {
		s.loseSlot()
		nodes := s.leaderAndFollowers()
		s.cutOffBriefly(nodes[0])

		s.mustPost(nodes[1], "pipelines/shop/recover", api.Recover{NewSlot: true})

		s.awaitPublished(time.Minute)
	})
}

func TestElection_DelaysStatus(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.duringElections(func(id string) {
			if got := s.statusOf(id); got.Cluster.Leader == "" {
				t.Errorf("node %s: got %q, want the status of a leader", id, got.Pipelines[0].Error)
			}
		})
	})
}

func TestElection_DelaysStoreCommands(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.duringElections(func(id string) {
			started := s.mustPost(id, "stores/search/verify", api.ManageStore{})
			if got := s.statusOf(id).Stores[0].Verification; got == nil || got.ID != started.Verification {
				t.Errorf("got the verification %+v, want number %d", got, started.Verification)
			}
		})
	})
}

// Only a store process knows of this hold, and it has not reported to the new leader yet.
func TestElection_DoesNotHideHoldFromAdopt(t *testing.T) {
	simulateStore(t, storeSetup{kind: cache}, func(s *simStoreCluster) {
		s.deploy(fewItems)
		s.awaitStoreError(time.Minute, "kafkasync store adopt search")
		nodes := s.leaderAndFollowers()
		s.cutOffBriefly(nodes[0], processHost(1))

		s.mustPost(nodes[1], "stores/search/adopt", api.ManageStore{})

		s.awaitFollowing(time.Minute, fewItems)
	})
}

func TestElection_WithoutQuorumFailsAfterBoundedWait(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		nodes := s.leaderAndFollowers()
		s.network.Isolate(nodes[1], true)
		sleep(briefCut)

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
				got := s.post(nodes[1], tt.path, tt.command)
				if took := time.Since(began); got.Error != tt.want || took != 10*time.Second {
					t.Errorf("%s: got %q after %s, want %q after 10s", tt.path, got.Error, took, tt.want)
				}
			})
		}
		callers.Wait()

		began := time.Now()
		got := s.statusOf(nodes[1])
		if took := time.Since(began); got.Cluster.Leader != "" || took > 0 {
			t.Errorf("got the leader %q after %s, want none at once", got.Cluster.Leader, took)
		}
	})
}
