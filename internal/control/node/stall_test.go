package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// stalledPeers is a cluster whose other nodes answer after two seconds.
type stalledPeers struct{ fakePeers }

func (p stalledPeers) AskNode(ctx context.Context, id string, payload []byte) ([]byte, error) {
	if !wait.For(ctx, 2*time.Second) {
		return nil, ctx.Err()
	}
	return p.fakePeers.AskNode(ctx, id, payload)
}

func TestMemberRemove_WaitsForStalledNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {}, "b": {}, "c": {}})
		operator := f.nodes["a"].operator
		operator.Peers = stalledPeers{fakePeers{f, "a"}}

		if got, err := operator.ExecuteCommand(t.Context(), api.ChangeMembers{Remove: "c"}); err != nil || !got.Done {
			t.Errorf("got %+v, %v, want node c removed", got, err)
		}
	})
}

func TestForgetTable_WaitsForStalledNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {}, "b": {"t"}})
		f.covered["shop"] = []string{"t"}
		operator := f.nodes["a"].operator
		operator.Peers = stalledPeers{fakePeers{f, "a"}}
		forget := api.ForgetTable{Pipeline: "shop", Table: "t", DryRun: true}

		_, err := operator.ExecuteCommand(t.Context(), forget)
		if err == nil || !strings.Contains(err.Error(), "config file of node b") {
			t.Errorf("got %v, want a refusal that names node b", err)
		}

		f.gone["b"] = true
		got, err := operator.ExecuteCommand(t.Context(), forget)
		if !strings.Contains(got.Text, "no response from node b") {
			t.Errorf("got %+v, %v, want a note that node b was not checked", got, err)
		}
	})
}

// interruptedStores loses leadership while it stores the first command.
type interruptedStores struct {
	admin.Stores

	calls int
}

func (s *interruptedStores) ExecuteStoreCommand(context.Context, api.ManageStore) (api.Result, error) {
	s.calls++
	if s.calls == 1 {
		return api.Result{}, raftstate.ErrLeadershipLost
	}
	return api.Result{Done: true}, nil
}

func TestInterruptedCommand_IsRepeatedOnlyIfSafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, asked := range []string{"a", "b"} {
			for do, safe := range map[string]bool{"verify": true, "rebuild": true, "adopt": false, "drop": false} {
				f := newFakeCluster(map[string][]string{"a": {}, "b": {}})
				stores := &interruptedStores{}
				f.nodes["a"].operator.Stores = stores

				got, err := f.nodes[asked].operator.ExecuteCommand(t.Context(),
					api.ManageStore{Store: "search", Do: do})

				unknown := err != nil && strings.Contains(err.Error(), "may have executed it") &&
					!errors.As(err, new(*api.Refusal))
				if safe && !got.Done {
					t.Errorf("%s on node %s: got %v, want it repeated", do, asked, err)
				}
				if !safe && (stores.calls != 1 || !unknown) {
					t.Errorf("%s on node %s: got %v after %d calls, want an unknown outcome after one",
						do, asked, err, stores.calls)
				}
			}
		}
	})
}

// interruptedMembership removes a node, but loses leadership before it can confirm that.
type interruptedMembership struct{ fakePeers }

func (m interruptedMembership) RemoveMember(_ context.Context, id string) error {
	if m.nodes[id] == nil {
		return raftstate.ErrNotMember
	}

	delete(m.nodes, id)
	return raftstate.ErrLeadershipLost
}

func TestMemberRemove_SucceedsIfInterruptedAttemptTookEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {}, "b": {}, "c": {}})
		operator := f.nodes["a"].operator
		operator.Membership = interruptedMembership{fakePeers{f, "a"}}

		if got, err := operator.ExecuteCommand(t.Context(), api.ChangeMembers{Remove: "c"}); err != nil || !got.Done {
			t.Errorf("got %+v, %v, want node c removed", got, err)
		}
	})
}

// newLeaderPeers is a leader that has not applied the entry which captured the table t.
type newLeaderPeers struct{ fakePeers }

func (p newLeaderPeers) ConfirmLeadership(context.Context) error {
	p.covered["shop"] = []string{"t"}
	return nil
}

func TestStatus_OfNewLeaderIncludesEntriesOfPredecessor(t *testing.T) {
	for _, asked := range []string{"a", "b"} {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}})
		f.nodes["a"].report.Peers = newLeaderPeers{fakePeers{f, "a"}}

		if got := f.nodes[asked].report.Status(t.Context()).Pipelines[0].Tables; len(got) != 1 {
			t.Errorf("node %s: got the tables %q, want t", asked, got)
		}
	}
}
