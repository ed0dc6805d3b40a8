package node

import (
	"context"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// mixedPeers is a cluster of one node with real Raft and the nodes of a fakeCluster.
type mixedPeers struct {
	*raftstate.Node

	fakeCluster fakePeers
}

func (p mixedPeers) Status() raftstate.Status {
	s := p.Node.Status()
	s.Nodes = append(s.Nodes, p.fakeCluster.Status().Nodes...)
	return s
}

func (p mixedPeers) AskNode(ctx context.Context, id string, payload []byte) ([]byte, error) {
	return p.fakeCluster.AskNode(ctx, id, payload)
}

func TestDropPipeline_TellsOtherNodesNotToRunThePipeline(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	f := newFakeCluster(map[string][]string{"b": nil, "c": nil})
	f.gone["c"] = true
	n.Peers = mixedPeers{n.Raft, fakePeers{f, "b"}}

	got := n.MustExecute(t, api.Drop{Pipeline: "shop"})
	if !strings.Contains(got.Text, "no response from node c. Remove the pipeline from every config file") {
		t.Errorf("got %q, want the node that does not answer", got.Text)
	}
	if log := f.log.String(); !strings.Contains(log, `the pipeline will not run on this node" node=b`) {
		t.Errorf("got the log %q, want node b not to run it", log)
	}
}

// The node may be down for the same maintenance.
func TestPause_SucceedsWhileNodeIsDown(t *testing.T) {
	f := newFakeCluster(map[string][]string{"b": nil, "c": nil})
	f.gone["b"] = true
	n := admintest.NewStreamingNode(t)
	n.Peers = mixedPeers{n.Raft, fakePeers{f, "c"}}

	if got := n.MustExecute(t, api.Pause{Pipeline: "shop"}); !strings.Contains(got.Text, "is paused at") {
		t.Errorf("got %q, want a pause", got.Text)
	}
}
