package main_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// memberCommands are the requests that change the cluster.
func memberCommands() []commandRequest {
	return []commandRequest{
		{
			[]string{"member", "add", "d", "10.0.0.4:7400"},
			"POST /api/members", `{"add":"d","raft":"10.0.0.4:7400","remove":"","dry_run":true}`,
		},
		{
			[]string{"member", "add", "d", "10.0.0.4:7400", "--yes"},
			"POST /api/members", `{"add":"d","raft":"10.0.0.4:7400","remove":"","dry_run":false}`,
		},
		{[]string{"member", "remove", "c"}, "POST /api/members", `{"add":"","raft":"","remove":"c","dry_run":true}`},
		{
			[]string{"member", "remove", "c", "--yes"},
			"POST /api/members", `{"add":"","raft":"","remove":"c","dry_run":false}`,
		},
		{[]string{"member", "transfer"}, "POST /api/transfer", `{"to":"","dry_run":true}`},
		{[]string{"member", "transfer", "b", "--yes"}, "POST /api/transfer", `{"to":"b","dry_run":false}`},
	}
}

// threeNodeConfig writes a config file with three nodes at these HTTP addresses.
func threeNodeConfig(t *testing.T, http ...string) string {
	t.Helper()
	var nodes []string
	for i, address := range http {
		nodes = append(nodes, fmt.Sprintf("{id: n%d, raft: '%s', http: '%s'}", i+1, devtest.FreeAddress(t), address))
	}
	return configFile(t, "http: {token: s3cret}", "cluster: {nodes: ["+strings.Join(nodes, ", ")+"]}")
}

func TestMemberList_PrintsNodes(t *testing.T) {
	address := serveNode(t, statusHandler(t, unhealthyStatus()))

	got := runCommand(t.Context(), "member", "list", "--address", address)
	if got.exit != 0 {
		t.Errorf("got %+v, want success", got)
	}
	checkGolden(t, "members.txt", got.stdout)

	asJSON := runCommand(t.Context(), "member", "list", "--address", address, "--json")
	var nodes []api.Node
	if err := json.Unmarshal([]byte(asJSON.stdout), &nodes); err != nil || len(nodes) != 3 || nodes[1].ID != "bravo" {
		t.Errorf("got %+v, %v, want the three nodes", asJSON, err)
	}

	none := runCommand(t.Context(), "member", "list",
		"--json", "--address", serveNode(t, statusHandler(t, api.Status{})))
	if none.stdout != "[]\n" {
		t.Errorf("got %q, want an empty list", none.stdout)
	}
}

func TestStatus_FailsOverToNextNode(t *testing.T) {
	alive := serveNode(t, statusHandler(t, unhealthyStatus()))
	got := runCommand(t.Context(), "status",
		"-c", threeNodeConfig(t, devtest.FreeAddress(t), alive, devtest.FreeAddress(t)))
	if got.exit != 0 || got.stderr != "" {
		t.Errorf("got %+v, want the status of the node that answers", got)
	}

	first, second := devtest.FreeAddress(t), devtest.FreeAddress(t)
	got = runCommand(t.Context(), "status", "-c", threeNodeConfig(t, first, second, devtest.FreeAddress(t)))
	want := "no node responds at " + first + " or " + second + " or "
	if got.exit != 1 || !strings.Contains(got.stderr, want) {
		t.Errorf("got %+v, want exit 1 and %q", got, want)
	}
}

func TestStatus_PrefersNodeThatKnowsLeader(t *testing.T) {
	lost := unhealthyStatus()
	lost.Cluster.Leader = ""
	leaderless, withLeader := serveNode(t, statusHandler(t, lost)), serveNode(t, statusHandler(t, unhealthyStatus()))

	got := runCommand(t.Context(), "status", "-c", threeNodeConfig(t, leaderless, devtest.FreeAddress(t), withLeader))
	if got.exit != 0 || !strings.Contains(got.stdout, "leader a") {
		t.Errorf("got %+v, want the status of the node that knows the leader", got)
	}

	got = runCommand(t.Context(), "status",
		"-c", threeNodeConfig(t, leaderless, devtest.FreeAddress(t), devtest.FreeAddress(t)))
	if got.exit != 0 || !strings.Contains(got.stdout, "no leader") {
		t.Errorf("got %+v, want the status of the leaderless node", got)
	}
}

// A frozen node accepts connections and never answers.
func TestNodeClient_DoesNotWaitForFrozenNode(t *testing.T) {
	frozen := func() string {
		return serveNode(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	}
	withLeader := serveNode(t, statusHandler(t, unhealthyStatus()))
	var path, body string
	accepting := serveNode(t, recordingHandler(t, api.Result{Done: true, Text: "Done."}, &path, &body))

	tests := []struct {
		name, file string
		command    []string
		want       string
	}{
		{
			"the first of the file", threeNodeConfig(t, frozen(), withLeader, devtest.FreeAddress(t)),
			[]string{"status"},
			"leader a",
		},
		{
			"a command", threeNodeConfig(t, frozen(), accepting, devtest.FreeAddress(t)),
			[]string{"member", "transfer", "--yes"},
			"Done.",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := runCommand(t.Context(), append(tt.command, "-c", tt.file)...)
			if got.exit != 0 || got.stderr != "" || !strings.Contains(got.stdout, tt.want) {
				t.Errorf("got %+v, want %q", got, tt.want)
			}
		})
	}
}

func TestAdminCommand_TriesNextNodeOnlyIfRequestWasNotDelivered(t *testing.T) {
	var path, body string
	accepting := serveNode(t, recordingHandler(t, api.Result{Done: true, Text: "Done."}, &path, &body))

	got := runCommand(t.Context(), "member", "transfer",
		"--yes", "-c", threeNodeConfig(t, devtest.FreeAddress(t), accepting, devtest.FreeAddress(t)))
	if got.exit != 0 || path != "POST /api/transfer" {
		t.Errorf("got %+v and %q, want the command sent to the node that answers", got, path)
	}

	path = ""
	hangsUp := serveNode(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			panic(http.ErrAbortHandler)
		}
	})
	got = runCommand(t.Context(), "member", "transfer",
		"--yes", "-c", threeNodeConfig(t, hangsUp, accepting, devtest.FreeAddress(t)))
	if got.exit != 1 || path != "" || !strings.Contains(got.stderr, "no node responds at "+hangsUp) {
		t.Errorf("got %+v and %q, want the command sent to no other node", got, path)
	}
}

// A partitioned node still serves HTTP, but would reject the command for a misleading reason.
func TestAdminCommand_PrefersNodeThatKnowsLeader(t *testing.T) {
	var path, body string
	accepting := serveNode(t, recordingHandler(t, api.Result{Done: true, Text: "Done."}, &path, &body))
	leaderless := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			t.Error("got the command at the node without a leader, want it at the other")
		}
		http.Error(w, "not ready: no leader is known", http.StatusServiceUnavailable)
	})

	got := runCommand(t.Context(), "recover", "shop",
		"--new-slot", "-c", threeNodeConfig(t, leaderless, accepting, devtest.FreeAddress(t)))
	if got.exit != 0 || path != "POST /api/pipelines/shop/recover" {
		t.Errorf("got %+v and %q, want the command sent to the ready node", got, path)
	}
}

func TestCompletion_ListsNodesFromConfig(t *testing.T) {
	file := threeNodeConfig(t, "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1")
	for _, name := range []string{"remove", "transfer"} {
		got := runCommand(t.Context(), "__complete", "member", name, "-c", file, "")
		if got.exit != 0 || !strings.HasPrefix(got.stdout, "n1\nn2\nn3\n") {
			t.Errorf("%s: got %+v, want the three nodes", name, got)
		}
	}
}

func TestNodeFlag_RequiredInCluster(t *testing.T) {
	file := threeNodeConfig(t, "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1")
	got := runCommand(t.Context(), "run", "-c", file)
	want := `the config file lists nodes "n1", "n2" and "n3" under cluster.nodes: specify which node to run with --node`
	if got.exit != 2 || !strings.Contains(got.stderr, want) {
		t.Errorf("got %+v, want exit 2 and %q", got, want)
	}
}

func TestCheck_ProbesOtherNodes(t *testing.T) {
	free := devtest.FreeAddress(t)
	other := listen(t)
	defer other.Close()
	text := fmt.Sprintf("cluster: {nodes: [{id: a, raft: '%s', http: '%s'}, "+
		"{id: b, raft: '%s', http: '10.0.0.2:1'}, {id: c, raft: '%s', http: '10.0.0.3:1'}]}",
		free, devtest.FreeAddress(t), other.Addr(), devtest.FreeAddress(t))
	file := configFileWithBroker(t, startKafka(t), text, "data_dir: '"+t.TempDir()+"'")

	got := runCommand(t.Context(), "check", "-c", file, "--node", "a")
	for _, want := range []string{
		"the Raft address " + free + " of node a is free",
		"node b is reachable at " + other.Addr().String(), "node c is unreachable at ",
	} {
		if strings.Count(got.stdout, want) != 1 {
			t.Errorf("got %s, want %q in it once", got.stdout, want)
		}
	}

	got = runCommand(t.Context(), "check", "-c", file, "--node", "b")
	if want := "node b cannot listen for its peers at " + other.Addr().String(); strings.Count(got.stdout, want) != 1 {
		t.Errorf("got %s, want %q in it once", got.stdout, want)
	}
}

func TestCheck_ProbesAllNodesIfNoneIsSelected(t *testing.T) {
	var nodes []string
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, fmt.Sprintf("{id: %s, raft: '%s', http: '%s'}", id, devtest.FreeAddress(t), devtest.FreeAddress(t)))
	}
	file := configFileWithBroker(t, startKafka(t), "cluster: {nodes: ["+strings.Join(nodes, ", ")+"]}", "data_dir: '"+t.TempDir()+"'")

	got := runCommand(t.Context(), "check", "-c", file)
	for part, want := range map[string]int{" is unreachable at ": 3, "no node is selected": 1, "K01": 1, "HTTP address": 0} {
		if strings.Count(got.stdout, part) != want {
			t.Errorf("got %+v, want %q in it %d times", got, part, want)
		}
	}
}

// Following the advice of member add and member remove leads to such a config file.
func TestCheck_WarnsOfEvenNodeCount(t *testing.T) {
	broker := startKafka(t)
	for n := 1; n <= 4; n++ {
		var nodes []string
		for i := range n {
			nodes = append(nodes,
				fmt.Sprintf("{id: n%d, raft: '%s', http: '%s'}", i+1, devtest.FreeAddress(t), devtest.FreeAddress(t)))
		}
		file := configFileWithBroker(t, broker,
			"cluster: {nodes: ["+strings.Join(nodes, ", ")+"]}", "data_dir: '"+t.TempDir()+"'")
		got := runFailingCheck(t, file, "--node", "n1")["C09"]
		if want := map[bool]string{true: "warning "}[n%2 == 0]; got != want {
			t.Errorf("%d nodes: got %q, want %q", n, got, want)
		}
	}
}
