package node_test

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
	"github.com/kafkasync/kafkasync/internal/lib/format"
)

const nextToken = "the-next-token-of-the-simulation"

// useToken edits the config file, for the nodes and processes that start from now on.
func (s *simStoreCluster) useToken(token string) {
	s.plain = strings.Replace(s.plain, s.token, token, 1)
	s.config = strings.Replace(s.config, s.token, token, 1)
	s.token = token
}

func (s *simCluster) isReady(id string) bool {
	return string(s.rawRequest(id, http.MethodGet, "/readyz", nil)) == "ready\n"
}

// restartUntilReady takes one step of the manual's rolling restart.
func (s *simStoreCluster) restartUntilReady(id string) {
	s.t.Helper()
	if err := s.stop(id); err != nil {
		s.t.Fatal(err)
	}
	s.start(id)
	s.waitUntil(30*time.Second, "node "+id+" to be ready", func() bool { return s.isReady(id) })
}

// awaitProblem waits until a node's status has a problem with a text.
func (s *simStoreCluster) awaitProblem(id, text string) {
	s.t.Helper()
	s.waitUntil(30*time.Second, "a problem on node "+id+" with "+text, func() bool {
		status := s.statusOf(id)
		problems, err := json.Marshal(health.Evaluate(&status, time.Now()).Problems)
		return err == nil && strings.Contains(string(problems), text)
	})
}

// commandLine returns the client of a command whose config file has a token.
func (s *simCluster) commandLine(token string) *client.Client {
	s.t.Helper()
	c, err := client.NewWithDialer(config.HTTP{Token: token, ReadToken: token}, simDialer{&s.network, ""}, "a:7480", "b:7480", "c:7480")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(c.HTTP.CloseIdleConnections)
	return c
}

func TestToken_ChangesByRollingRestart(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		expectFlow := func(deleted int64) {
			t.Helper()
			s.changeRows(deleted)
			s.awaitDocuments(30*time.Second, allItems)
		}

		s.useToken(nextToken)
		s.restartUntilReady("a")
		expectFlow(10)
		s.awaitProblem("a", "restart nodes b and c with the new token")

		s.deploy(allItems)
		expectFlow(11)
		s.restartUntilReady("b")
		s.kill("a")
		s.revive("a")
		expectFlow(12)

		for _, token := range []string{simToken, nextToken} {
			if _, err := s.commandLine(token).LeaderStatus(s.t.Context()); err != nil {
				t.Errorf("the status with %s: got %v, want a node that has this token to answer", token, err)
			}
			if _, err := s.commandLine(token).Execute(s.t.Context(), "/api/acknowledge", api.Acknowledge{}); err != nil {
				t.Errorf("a command with %s: got %v, want a node that has this token to take it", token, err)
			}
		}

		s.restartUntilReady("c")
		expectFlow(13)
		s.await(time.Minute, "all to be well", healthy)
		if got := s.liveGeneration(); got != generation {
			t.Errorf("got the fill %s, want %s", got, generation)
		}

		_, err := s.commandLine(simToken).Status(s.t.Context())
		if err == nil || !strings.Contains(err.Error(), "rejected the token (http.token)") {
			t.Errorf("the status with the previous token: got %v, want it rejected", err)
		}
	})
}

func TestToken_StoreProcessMayRestartLast(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		generation := s.liveGeneration()
		s.useToken(nextToken)
		for _, id := range []string{"a", "b", "c"} {
			s.restartUntilReady(id)
		}
		s.changeRows(10)
		s.waitUntil(time.Minute, "the process to log its token", func() bool {
			return strings.Contains(s.log.String(), "rejected the token")
		})

		s.deploy(allItems)
		s.awaitFollowing(time.Minute, allItems)
		if got := s.liveGeneration(); got != generation {
			t.Errorf("got the fill %s, want %s", got, generation)
		}
	})
}

func TestToken_BothSidesReportStrangerWithMembersID(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		if err := s.stop("c"); err != nil {
			t.Fatal(err)
		}
		s.prepareNode = func(parts *node.Dependencies) {
			parts.Raft.Dir = t.TempDir()
			parts.Raft.Token = nextToken
		}
		s.start("c")

		s.awaitProblem("a", "Node c has a different http.token than node")
		s.awaitProblem("c", "node a has a different http.token than node c")
		if status := s.statusOf("c"); s.isReady("c") || status.Cluster.ID != "" {
			t.Errorf("got %+v on the stranger, want it neither ready nor in a cluster", status.Cluster)
		}
		for _, n := range s.statusOf("a").Cluster.Nodes {
			if n.ID != "c" && n.Error != "" {
				t.Errorf("node %s: got %q, want the stranger reported once", n.ID, n.Error)
			}
		}

		s.prepareNode = nil
		s.restartUntilReady("c")
		s.await(time.Minute, "all to be well", healthy)
	})
}

func TestFormat_StatusSaysWhichNodesToUpgrade(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.prepareNode = func(parts *node.Dependencies) { parts.Raft.Format = format.Number + 1 }

		s.restartUntilReady("a")
		s.awaitProblem("a", "has no redundancy meanwhile")
		s.awaitProblem("a", "upgrade nodes b and c")
		s.awaitProblem("b", "Node a runs a newer release")
		s.insert(3)
		s.awaitPublished(time.Minute)

		s.restartUntilReady("b")
		s.awaitProblem("a", "Node c runs an older release")
		s.awaitProblem("c", "upgrade node c")

		s.restartUntilReady("c")
		s.changeRows(10)
		s.awaitFollowing(time.Minute, allItems)
		s.await(time.Minute, "all to be well", healthy)
	})
}

func TestFormat_StatusSaysWhetherToUpgradeStoreProcessOrNodes(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		for fix, report := range map[string]map[string]any{
			"upgrade that store process": {"report": map[string]any{}},
			"upgrade the nodes":          {"format": format.Number + 1, "a_later_field": true},
		} {
			var failure api.Failure
			s.request("b", http.MethodPost, "/api/stores/search/report", report, &failure)
			if !strings.HasPrefix(failure.Fix, fix) {
				t.Errorf("got %+v, want a refusal that says to %s", failure, fix)
			}

			s.awaitProblem("a", fix)
			s.await(time.Minute, "all to be well once the process is gone", healthy)
		}
	})
}
