package raftstate_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate"
)

func TestTransferLeadership_MakesNamedNodeLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		h := receive(t, granted)

		for i := range 6 {
			to := []string{"a", "b", "c"}[i%3]
			if to == h.node {
				continue
			}
			asked := []string{"a", "b", "c"}[i/2]
			// A majority is enough for the lease: this node may not have heard yet.
			c.awaitLeader(asked, h.node)
			if err := c.nodes[asked].TransferLeadership(t.Context(), to); err != nil {
				t.Fatalf("handing over from %s to %s: %v", h.node, to, err)
			}
			if cause := receive(t, h.ended); !errors.Is(cause, raftstate.ErrLeadershipLost) {
				t.Errorf("got cause %v, want ErrLeadershipLost", cause)
			}
			h = receive(t, granted)
			if h.node != to {
				t.Errorf("got the lease on %s, want it on %s", h.node, to)
			}
		}

		c.awaitLeader("a", h.node)
		if err := c.nodes["a"].TransferLeadership(t.Context(), "x"); !errors.Is(err, raftstate.ErrNotMember) {
			t.Errorf("got %v, want ErrNotMember", err)
		}

		if err := c.nodes["a"].AddMember(t.Context(), raftstate.Peer{ID: "x", Address: c.net.join("x")}); err != nil {
			t.Fatal(err)
		}
		err := c.nodes["a"].TransferLeadership(t.Context(), "x")
		if err == nil || !strings.Contains(err.Error(), "not a voter yet") {
			t.Errorf("got %v, want a refusal because the member is not a voter", err)
		}
	})
}

func TestTransferLeadership_FailureKeepsCurrentLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)
		down := c.follower()
		c.kill(down)

		if err := c.nodes[first.node].TransferLeadership(t.Context(), down); err == nil {
			t.Error("got no error from a transfer to a node that is down, want one")
		}
		second := receive(t, granted)
		if second.node != first.node ||
			second.lease.Commit(t.Context(), underEpoch(second.lease.LeaseEpoch(), 1)) != nil {
			t.Errorf("got %s after %s, want it to continue", second.node, first.node)
		}
	})
}

func TestTransferLeadership_SurvivesSlowConnection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var slow atomic.Bool
		c := newCluster(t, "a", "b", "c")
		c.adjust = func(cfg *raftstate.Config) {
			dial := cfg.Dial
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if slow.Swap(false) {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return dial(ctx, address)
			}
		}
		granted := c.form().compete("shop")
		first := receive(t, granted)
		to := c.follower()

		slow.Store(true)
		if err := c.nodes[first.node].TransferLeadership(t.Context(), to); err != nil {
			t.Fatal(err)
		}
		if second := receive(t, granted); second.node != to {
			t.Errorf("got the lease on %s, want it on %s", second.node, to)
		}
	})
}

// The log of a stopped node may be as long as that of the node that takes over.
func TestTransferLeadership_OnShutdownSkipsUnreachableNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)
		down := c.follower()
		c.kill(down)
		next := c.follower()

		c.stop(first.node)
		c.start(down) // two of three are needed to continue
		if second := receive(t, granted); second.node != next {
			t.Errorf("got the lease on %s, want it on %s", second.node, next)
		}
	})
}
