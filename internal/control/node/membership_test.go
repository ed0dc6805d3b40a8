package node

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestMembership_ValidatesAddRemoveAndTransfer(t *testing.T) {
	tests := []struct {
		name     string
		command  api.Command
		prepare  func(f *fakeCluster)
		code     int // 0: it is carried out
		wantText string
	}{
		{
			"neither",
			api.ChangeMembers{},
			nil, http.StatusBadRequest, `exactly one of the JSON fields "add" and "remove"`,
		},
		{
			"both",
			api.ChangeMembers{Add: "d", Remove: "c"},
			nil, http.StatusBadRequest, `exactly one of the JSON fields "add" and "remove"`,
		},
		{
			"to add without an address",
			api.ChangeMembers{Add: "d"},
			nil, http.StatusBadRequest, `the Raft address of node d must be HOST:PORT, not ""`,
		},
		{
			"to add a member",
			api.ChangeMembers{Add: "b", Raft: "x:1"},
			nil, http.StatusConflict, "node b at b:7400 is already a member",
		},
		{
			"to add at a member's address",
			api.ChangeMembers{Add: "d", Raft: "b:7400"},
			nil, http.StatusConflict, "node b at b:7400 is already a member",
		},
		{
			"to add",
			api.ChangeMembers{Add: "d", Raft: "d:7400"},
			nil, 0,
			"Node d was added to the cluster with the Raft address d:7400. " +
				"List the node under cluster.nodes in every config file",
		},
		{
			"to say what adding does",
			api.ChangeMembers{Add: "d", Raft: "d:7400", DryRun: true},
			nil, 0, "Node d will be added to the cluster",
		},
		{"to remove a stranger", api.ChangeMembers{Remove: "bb"}, nil, http.StatusNotFound, "did you mean b?"},
		{"to remove a follower", api.ChangeMembers{Remove: "c"}, nil, 0, "Node c was removed from the cluster"},
		{
			"to say what removing the leader does",
			api.ChangeMembers{Remove: "a", DryRun: true},
			nil, 0, "The node is the leader, and will transfer leadership first",
		},
		{
			"to remove the one that does not answer",
			api.ChangeMembers{Remove: "c"},
			func(f *fakeCluster) { f.gone["c"] = true }, 0, "Node c was removed",
		},
		{
			"to remove one of the last two that answer",
			api.ChangeMembers{Remove: "b"},
			func(f *fakeCluster) { f.gone["c"] = true }, http.StatusConflict,
			"without node b, only 1 of the 2 remaining nodes would be reachable",
		},
		{
			"to remove a learner while one is away",
			api.ChangeMembers{Remove: "b"},
			func(f *fakeCluster) { f.gone["c"], f.roles["b"] = true, "learner" }, 0, "Node b was removed",
		},
		{"to transfer to a stranger", api.Transfer{To: "z"}, nil, http.StatusNotFound, "node z is not a member"},
		{"to transfer to the leader", api.Transfer{To: "a"}, nil, http.StatusConflict, "node a is already the leader"},
		{
			"to transfer to a learner",
			api.Transfer{To: "b"},
			func(f *fakeCluster) { f.roles["b"] = "learner" }, http.StatusConflict, "node b is not a voter yet",
		},
		{"to transfer", api.Transfer{To: "b"}, nil, 0, "Leadership was transferred from node a to node b."},
		{
			"to say what a transfer does",
			api.Transfer{DryRun: true},
			nil, 0, "Leadership will be transferred from node a to the most up-to-date node",
		},
		{
			"to transfer alone",
			api.Transfer{},
			func(f *fakeCluster) { delete(f.nodes, "b"); delete(f.nodes, "c") },
			http.StatusConflict, "no other node",
		},
	}

	for _, tt := range tests {
		// the result is the same on the leader and on a follower
		for _, asked := range []string{"a", "b"} {
			f := newFakeCluster(map[string][]string{"a": {}, "b": {}, "c": {}})
			if tt.prepare != nil {
				tt.prepare(f)
			}
			if f.nodes[asked] == nil {
				continue
			}

			result, err := f.nodes[asked].operator.ExecuteCommand(t.Context(), tt.command)
			dryRun := strings.Contains(tt.name, "to say")

			var refusal *api.Refusal
			switch {
			case tt.code == 0 && (err != nil || !strings.Contains(result.Text, tt.wantText) || result.Done == dryRun):
				t.Errorf("%s, asking %s: got %+v, %v, want %q", tt.name, asked, result, err, tt.wantText)
			case tt.code != 0 &&
				(!errors.As(err, &refusal) || refusal.Code != tt.code || !strings.Contains(err.Error(), tt.wantText)):
				t.Errorf("%s, asking %s: got %+v, %v, want %d and %q",
					tt.name, asked, result, err, tt.code, tt.wantText)
			}
		}
	}
}
