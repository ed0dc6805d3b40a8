package e2e_test

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// testCluster is a cluster of three nodes, each with its own copy of the config file.
type testCluster struct {
	sandboxes map[string]*sandbox
	nodes     map[string]*node // the running nodes
	ran       []*node          // every node that was started
	raft      map[string]string
	text      string // the shared part of the config file
}

var nodeIDs = []string{"a", "b", "c"}

// newTestCluster writes the config files. It starts nothing.
func newTestCluster(t testing.TB, f buildVariant, kafka, pipelines string) *testCluster {
	t.Helper()
	c := &testCluster{sandboxes: map[string]*sandbox{}, nodes: map[string]*node{}, raft: map[string]string{}}
	dir := t.TempDir()

	var list []string
	for _, id := range nodeIDs {
		s := &sandbox{
			binary: binary(t, f),
			dir:    filepath.Join(dir, id),
			http:   devtest.FreeAddress(t),
			env:    []string{"KAFKASYNC_NODE=" + id},
		}
		s.file = filepath.Join(dir, "kafkasync-"+id+".yaml")
		c.sandboxes[id] = s
		c.raft[id] = devtest.FreeAddress(t)
		if err := os.MkdirAll(s.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		list = append(list, fmt.Sprintf("- {id: %s, raft: %q, http: %q}", id, c.raft[id], s.http))
	}

	name := uniqueName()
	c.text = fmt.Sprintf("name: %s\nhttp: {token: %s}\ncluster:\n  nodes:\n%s\nkafka:\n%s\n", name, operatorToken,
		indent(indent(strings.Join(list, "\n"))), indent(kafka))

	for _, id := range nodeIDs {
		c.sandboxes[id].name = name
		c.rewrite(t, id, pipelines)
	}
	return c
}

// rewrite replaces the pipelines in one node's config file.
func (c *testCluster) rewrite(t testing.TB, id, pipelines string) {
	t.Helper()
	c.sandboxes[id].write(t, fmt.Sprintf("%sdata_dir: %s\npipelines:\n%s\n",
		c.text, filepath.Join(c.sandboxes[id].dir, "data"), indent(pipelines)))
}

func (c *testCluster) start(t testing.TB, ids ...string) {
	t.Helper()
	for _, id := range ids {
		c.nodes[id] = c.sandboxes[id].start(t)
		c.ran = append(c.ran, c.nodes[id])
	}
}

// logWarnings logs the nodes' warnings, which help to explain a long outage.
func (c *testCluster) logWarnings(t testing.TB) {
	t.Helper()
	var all []string
	for _, n := range c.ran {
		all = append(all, linesWith(n.Log(), "level=WARN")...)
	}
	slices.Sort(all) // each line starts with its timestamp
	t.Logf("the nodes warned:\n%s", strings.Join(all, "\n"))
}

// depositions returns the times at which a leader ended a run without having handed over. A stall
// of the machine causes that at any moment: the others elect a successor, and the old leader wakes
// up with messages in flight.
func (c *testCluster) depositions(t testing.TB) (times []time.Time) {
	t.Helper()
	for _, n := range c.ran {
		for _, line := range linesWith(n.Log(), "the final checkpoint could not be saved") {
			stamp, _, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			at, err := time.Parse(time.RFC3339, stamp)
			must(t, err)
			times = append(times, at)
		}
	}
	return times
}

// kill sends SIGKILL to a node.
func (c *testCluster) kill(t testing.TB, id string) {
	t.Helper()
	c.nodes[id].kill(t)
	delete(c.nodes, id)
}

// terminate sends SIGTERM to a node, which must exit with status 0.
func (c *testCluster) terminate(t testing.TB, id string) {
	t.Helper()
	if code := c.nodes[id].terminate(t); code != 0 {
		t.Errorf("node %s: got exit status %d after SIGTERM, want 0", id, code)
	}
	delete(c.nodes, id)
}

// anyNode returns a running node that is not in but.
func (c *testCluster) anyNode(except ...string) *sandbox {
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		if !slices.Contains(except, id) {
			return c.sandboxes[id]
		}
	}
	return nil
}

// follower returns the ID of a running follower.
func (c *testCluster) follower(t testing.TB) string {
	t.Helper()
	leader := c.leader(t)
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		if id != leader {
			return id
		}
	}
	t.Fatal("no follower runs")
	return ""
}

// leader waits until all running nodes agree on a leader and the pipeline streams.
func (c *testCluster) leader(t testing.TB) string {
	t.Helper()
	leader := ""
	eventually(t, time.Minute, func() string {
		leader = ""
		for id := range c.nodes {
			if !c.nodes[id].alive() {
				t.Fatalf("node %s has ended", id)
			}

			status, err := c.sandboxes[id].status(t.Context())
			switch {
			case err != nil:
				return err.Error()
			case status.Cluster.Leader == "" || c.nodes[status.Cluster.Leader] == nil ||
				leader != "" && leader != status.Cluster.Leader:
				return fmt.Sprintf("node %s says that %q leads, another one that %q does",
					id, status.Cluster.Leader, leader)
			case status.Pipelines[0].State == "stopped":
				t.Fatalf("the pipeline has stopped: %s", status.Pipelines[0].Error)
			case status.Pipelines[0].State != "streaming":
				return fmt.Sprintf("node %s says that the pipeline is %s: %s",
					id, status.Pipelines[0].State, status.Pipelines[0].Error)
			}
			leader = status.Cluster.Leader
		}
		return ""
	})
	return leader
}

// awaitHealthy waits until all three nodes run, vote and have caught up. It returns the leader.
func (c *testCluster) awaitHealthy(t testing.TB) string {
	t.Helper()
	leader := ""
	eventually(t, time.Minute, func() string {
		leader = c.leader(t)
		for id := range c.nodes {
			if code, body, err := c.sandboxes[id].get(t.Context(), "/readyz"); err != nil || code != http.StatusOK {
				return fmt.Sprintf("node %s: got %d %s (%v), want it to be ready", id, code, body, err)
			}
		}

		status, err := c.anyNode().status(t.Context())
		if err != nil {
			return err.Error()
		}
		for _, n := range status.Cluster.Nodes {
			if n.Role != "leader" && n.Role != "follower" || !n.Reachable {
				return fmt.Sprintf("node %s is a %s, reachable %t: %s", n.ID, n.Role, n.Reachable, n.Error)
			}
		}

		if len(status.Cluster.Nodes) != len(nodeIDs) || len(c.nodes) != len(nodeIDs) {
			return fmt.Sprintf("there are %d nodes: %+v", len(status.Cluster.Nodes), status.Cluster.Nodes)
		}
		return ""
	})
	return leader
}

// post sends an admin command to a node over HTTP.
func (s *sandbox) post(t testing.TB, path, body string) (code int, answer api.Result, response string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.http+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+operatorToken)

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode == http.StatusOK {
		if err := json.Unmarshal(text, &answer); err != nil {
			t.Fatalf("%v: %s", err, text)
		}
	}
	return resp.StatusCode, answer, string(text)
}
