package raftstate_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// startStallingCluster returns a running cluster, and a function that makes new connections hang
// for a little over two seconds. Raft keeps its connections, so there is no election.
func startStallingCluster(t *testing.T) (c *cluster, stall func()) {
	t.Helper()
	var until atomic.Int64

	c = newCluster(t, "a", "b", "c")
	c.timeout = raftstate.DefaultElectionTimeout
	c.adjust = func(cfg *raftstate.Config) {
		dial := cfg.Dial
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if left := time.Until(time.Unix(0, until.Load())); left > 0 && !wait.For(ctx, left) {
				return nil, ctx.Err()
			}
			return dial(ctx, address)
		}
	}

	return c.form(), func() { until.Store(time.Now().Add(2100 * time.Millisecond).UnixNano()) }
}

func TestTransferLeadership_WaitsForStalledSuccessor(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, stall := startStallingCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)
		to := c.follower()

		stall()
		if err := c.nodes[first.node].TransferLeadership(t.Context(), to); err != nil {
			t.Fatal(err)
		}

		if second := receive(t, granted); second.node != to {
			t.Errorf("got the lease on %s, want it on %s", second.node, to)
		}
	})
}

func TestRemoveMember_WaitsForStalledVoter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, stall := startStallingCluster(t)
		leader := receive(t, c.compete("shop")).node
		removed := c.follower()
		c.stop(removed)

		stall()
		if err := c.nodes[leader].RemoveMember(t.Context(), removed); err != nil {
			t.Errorf("got %v, want node %s removed", err, removed)
		}
	})
}

func TestConfirmLeadership_FailsBeforeLeaderNoticesItsIsolation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		id := receive(t, c.compete("shop")).node
		if err := c.nodes[id].ConfirmLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}

		wait.For(t.Context(), time.Millisecond) // lets the slower follower's confirmation arrive
		c.net.isolate(id, true)

		if err := c.nodes[id].ConfirmLeadership(t.Context()); !errors.Is(err, raftstate.ErrLeadershipLost) {
			t.Errorf("got %v, want ErrLeadershipLost", err)
		}
	})
}

// The followers have the last entry, but learn that it is committed only when the next leader has
// committed an entry of its own. A slow disk delays that.
func TestConfirmLeadership_AppliesEntriesOfPredecessor(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var slow atomic.Bool
		c := newCluster(t, "a", "b", "c")
		c.adjust = func(cfg *raftstate.Config) {
			cfg.Disk = func() error {
				if slow.Load() {
					wait.For(t.Context(), 20*time.Millisecond)
				}
				return nil
			}
		}
		old := receive(t, c.form().compete("shop")).node

		slow.Store(true)
		err := c.nodes[old].UpdateStoreState(t.Context(), "search",
			func(string) (string, error) { return "verifying", nil })
		if err != nil {
			t.Fatal(err)
		}
		c.net.isolate(old, true)

		var next *raftstate.Node
		wait.Poll(t.Context(), time.Millisecond, func() bool {
			for id, n := range c.nodes {
				if id != old && n.Status().Role == "leader" {
					next = n
				}
			}
			return next != nil
		})

		err = next.ConfirmLeadership(t.Context())
		if got := next.EncodedStoreState("search"); err != nil || got != "verifying" {
			t.Errorf("got %q, %v, want the predecessor's last update", got, err)
		}
	})
}
