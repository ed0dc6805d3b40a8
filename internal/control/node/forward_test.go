package node

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

func TestStatus_ReportsLocalViewIfThereIsNoLeader(t *testing.T) {
	tests := []struct {
		name, leader, role, state string
		gone                      []string
		wantError                 string
	}{
		{
			"they vote", "", "candidate", "waiting",
			[]string{"a"},
			"no leader has been elected yet, although a majority of the nodes (b and c) is reachable: " +
				"no leader is known; to fix: wait a few seconds for the election",
		},
		{
			"the leader does not answer", "a", "follower", "waiting",
			[]string{"a"},
			`the last known leader, node a, does not respond to node b: asking node "a": connection refused; to fix: wait a few seconds`,
		},
		{
			"nobody can lead", "", "candidate", "waiting",
			[]string{"a", "c"},
			"no leader can be elected: an election needs 2 of the 3 voting nodes, " +
				"but node b reaches no other node: no leader is known; to fix: start or reconnect node a or node c",
		},
		{
			"nobody can lead, and one hangs up", "", "candidate", "waiting",
			[]string{"a", "c"},
			"no leader can be elected: an election needs 2 of the 3 voting nodes, " +
				"but node b reaches no other node: no leader is known, and node a cannot be queried: " +
				"the remote node closed the connection, " +
				"probably because cluster.tls differs between nodes, a certificate was rejected, " +
				"or that node runs an older release; " +
				"to fix: start or reconnect node a or node c",
		},
		{
			"it starts", "", "starting", "starting",
			[]string{"a"},
			"node b cannot reach a leader: waiting to form the cluster",
		},
	}

	for _, tt := range tests {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
		f.leader = tt.leader
		f.roles["b"] = tt.role
		f.closesConnections = strings.Contains(tt.name, "hangs up")
		for _, id := range tt.gone {
			f.gone[id] = true
		}
		f.covered["shop"] = []string{"t"}

		got := f.nodes["b"].report.Status(t.Context())
		p := got.Pipelines[0]
		if got.Cluster.Leader != "" || p.State != tt.state || !strings.HasPrefix(p.Error, tt.wantError) ||
			!slices.Equal(p.Tables, []string{"t"}) {
			t.Errorf("%s: got %+v, want no leader, the pipeline %s and %q", tt.name, got, tt.state, tt.wantError)
		}
		nodes := got.Cluster.Nodes
		if nodes[0].Role == "leader" || nodes[0].Reachable || !nodes[1].Reachable || nodes[1].Role != tt.role ||
			nodes[2].Reachable == slices.Contains(tt.gone, "c") {
			t.Errorf("%s: got the nodes %+v, want %v not to answer", tt.name, nodes, tt.gone)
		}
		if p.LagBytes != -1 || p.LagSeconds != -1 {
			t.Errorf("%s: got a lag of %d bytes and %v s, want it not known", tt.name, p.LagBytes, p.LagSeconds)
		}
	}
}

// frozenLeaderPeers is the cluster as node b sees it: the leader a is frozen, until c is elected.
type frozenLeaderPeers struct {
	fakePeers

	asked   atomic.Bool
	elected chan struct{}
}

func (f *frozenLeaderPeers) Status() raftstate.Status {
	s := f.fakePeers.Status()
	s.Leader = "a"
	if f.asked.Load() {
		s.Leader = ""
	}
	select {
	case <-f.elected:
		s.Leader = "c"
	default:
	}
	return s
}

func (f *frozenLeaderPeers) AskLeader(ctx context.Context, payload []byte) ([]byte, error) {
	if f.Status().Leader == "c" {
		return f.fakePeers.AskLeader(ctx, payload)
	}
	f.asked.Store(true)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestStatus_AsksNewlyElectedLeaderIfOldLeaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
		f.leader = "c"
		f.gone["a"] = true
		b := &frozenLeaderPeers{fakePeers: fakePeers{f, "b"}, elected: make(chan struct{})}
		f.nodes["b"].report.Peers = b

		const after = 700 * time.Millisecond
		time.AfterFunc(after, func() { close(b.elected) })

		began := time.Now()
		got := f.nodes["b"].report.Status(t.Context())
		if took := time.Since(began); got.Cluster.Leader != "c" || took > after+2*cluster.LeaderPollInterval {
			t.Errorf("got the leader %q after %s, want c after %s", got.Cluster.Leader, took, after)
		}

		b.elected = make(chan struct{}) // no node takes over
		b.asked.Store(false)
		began = time.Now()
		got = f.nodes["b"].report.Status(t.Context())
		if took := time.Since(began); got.Cluster.Leader != "" || took > cluster.LeaderTimeout {
			t.Errorf("got the leader %q after %s, want none within %s", got.Cluster.Leader, took, cluster.LeaderTimeout)
		}
	})
}
