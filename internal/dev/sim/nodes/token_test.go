package nodes

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/format"
)

const nextToken = "the-next-token-of-the-simulation"

// useToken edits the config file, for the nodes and processes that start from now on.
func useToken(s *sim.StoreCluster, token string) {
	s.Plain = strings.Replace(s.Plain, s.Token, token, 1)
	s.Config = strings.Replace(s.Config, s.Token, token, 1)
	s.Token = token
}

func isReady(s *sim.Cluster, id string) bool {
	return string(s.RawRequest(id, http.MethodGet, "/readyz", nil)) == "ready\n"
}

// restartUntilReady takes one step of the manual's rolling restart.
func restartUntilReady(s *sim.StoreCluster, id string) {
	s.T.Helper()
	if err := s.Stop(id); err != nil {
		s.T.Fatal(err)
	}
	s.Start(id)
	s.WaitUntil(30*time.Second, "node "+id+" to be ready", func() bool { return isReady(s.Cluster, id) })
}

// awaitProblem waits until a node's status has a problem with a text.
func awaitProblem(s *sim.StoreCluster, id, text string) {
	s.T.Helper()
	s.WaitUntil(30*time.Second, "a problem on node "+id+" with "+text, func() bool {
		status := s.StatusOf(id)
		problems, err := json.Marshal(health.Evaluate(&status, time.Now()).Problems)
		return err == nil && strings.Contains(string(problems), text)
	})
}

// commandLine returns the client of a command whose config file has a token.
func commandLine(s *sim.Cluster, token string) *client.Client {
	s.T.Helper()
	c, err := client.NewWithDialer(config.HTTP{Token: token, ReadToken: token}, sim.Dialer{Network: &s.Network}, "a:7480", "b:7480", "c:7480")
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(c.HTTP.CloseIdleConnections)
	return c
}

func TestToken_ChangesByRollingRestart(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		expectFlow := func(deleted int64) {
			t.Helper()
			s.ChangeRows(deleted)
			s.AwaitDocuments(30*time.Second, sim.AllItems)
		}

		useToken(s, nextToken)
		restartUntilReady(s, "a")
		expectFlow(10)
		awaitProblem(s, "a", "restart nodes b and c with the new token")

		s.Deploy(sim.AllItems)
		expectFlow(11)
		restartUntilReady(s, "b")
		s.Kill("a")
		s.Revive("a")
		expectFlow(12)

		for _, token := range []string{sim.Token, nextToken} {
			if _, err := commandLine(s.Cluster, token).LeaderStatus(s.T.Context()); err != nil {
				t.Errorf("the status with %s: got %v, want a node that has this token to answer", token, err)
			}
			if _, err := commandLine(s.Cluster, token).Execute(s.T.Context(), "/api/acknowledge", api.Acknowledge{}); err != nil {
				t.Errorf("a command with %s: got %v, want a node that has this token to take it", token, err)
			}
		}

		restartUntilReady(s, "c")
		expectFlow(13)
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
		if got := s.LiveGeneration(); got != generation {
			t.Errorf("got the fill %s, want %s", got, generation)
		}

		_, err := commandLine(s.Cluster, sim.Token).Status(s.T.Context())
		if err == nil || !strings.Contains(err.Error(), "rejected the token (http.token)") {
			t.Errorf("the status with the previous token: got %v, want it rejected", err)
		}
	})
}

func TestToken_StoreProcessMayRestartLast(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		generation := s.LiveGeneration()
		useToken(s, nextToken)
		for _, id := range []string{"a", "b", "c"} {
			restartUntilReady(s, id)
		}
		s.ChangeRows(10)
		s.WaitUntil(time.Minute, "the process to log its token", func() bool {
			return strings.Contains(s.Log.String(), "rejected the token")
		})

		s.Deploy(sim.AllItems)
		s.AwaitFollowing(time.Minute, sim.AllItems)
		if got := s.LiveGeneration(); got != generation {
			t.Errorf("got the fill %s, want %s", got, generation)
		}
	})
}

func TestToken_BothSidesReportStrangerWithMembersID(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		if err := s.Stop("c"); err != nil {
			t.Fatal(err)
		}
		s.PrepareNode = func(parts *node.Dependencies) {
			parts.Raft.Dir = t.TempDir()
			parts.Raft.Token = nextToken
		}
		s.Start("c")

		awaitProblem(s, "a", "Node c has a different http.token than node")
		awaitProblem(s, "c", "node a has a different http.token than node c")
		if status := s.StatusOf("c"); isReady(s.Cluster, "c") || status.Cluster.ID != "" {
			t.Errorf("got %+v on the stranger, want it neither ready nor in a cluster", status.Cluster)
		}
		for _, n := range s.StatusOf("a").Cluster.Nodes {
			if n.ID != "c" && n.Error != "" {
				t.Errorf("node %s: got %q, want the stranger reported once", n.ID, n.Error)
			}
		}

		s.PrepareNode = nil
		restartUntilReady(s, "c")
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
	})
}

func TestFormat_StatusSaysWhichNodesToUpgrade(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		s.PrepareNode = func(parts *node.Dependencies) { parts.Raft.Format = format.Number + 1 }

		restartUntilReady(s, "a")
		awaitProblem(s, "a", "has no redundancy meanwhile")
		awaitProblem(s, "a", "upgrade nodes b and c")
		awaitProblem(s, "b", "Node a runs a newer release")
		s.Insert(3)
		s.AwaitPublished(time.Minute)

		restartUntilReady(s, "b")
		awaitProblem(s, "a", "Node c runs an older release")
		awaitProblem(s, "c", "upgrade node c")

		restartUntilReady(s, "c")
		s.ChangeRows(10)
		s.AwaitFollowing(time.Minute, sim.AllItems)
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
	})
}

func TestFormat_StatusSaysWhetherToUpgradeStoreProcessOrNodes(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		for fix, report := range map[string]map[string]any{
			"upgrade that store process": {"report": map[string]any{}},
			"upgrade the nodes":          {"format": format.Number + 1, "a_later_field": true},
		} {
			var failure api.Failure
			s.Request("b", http.MethodPost, "/api/stores/search/report", report, &failure)
			if !strings.HasPrefix(failure.Fix, fix) {
				t.Errorf("got %+v, want a refusal that says to %s", failure, fix)
			}

			awaitProblem(s, "a", fix)
			s.Await(time.Minute, "all to be well once the process is gone", sim.IsHealthy)
		}
	})
}
