package raftstate_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/raftstate"
)

func TestHoldLease_PartitionedLeaderLosesLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)
		ceiling := first.lease.SequenceNumberLimit() + time.Hour.Microseconds()
		p1 := underEpoch(first.lease.LeaseEpoch(), 1)
		p3 := underEpoch(first.lease.LeaseEpoch()+1, 1)
		err := errors.Join(first.lease.Commit(t.Context(), p1),
			first.lease.ReserveSequenceNumbersUpTo(t.Context(), ceiling))
		if err != nil {
			t.Fatal(err)
		}

		c.net.isolate(first.node, true)
		err = first.lease.Commit(t.Context(), underEpoch(first.lease.LeaseEpoch(), 2))
		if !errors.Is(err, raftstate.ErrLeadershipLost) {
			t.Errorf("got %v from a commit without a quorum, want ErrLeadershipLost", err)
		}
		if cause := receive(t, first.ended); !errors.Is(cause, raftstate.ErrLeadershipLost) {
			t.Errorf("got cause %v, want ErrLeadershipLost", cause)
		}

		second := receive(t, granted)
		if second.node == first.node {
			t.Fatalf("got the next lease on the node that was cut off, want it on another")
		}
		if second.lease.Position() != p1 || second.lease.LeaseEpoch() != first.lease.LeaseEpoch()+1 ||
			second.lease.SequenceNumberLimit() < ceiling {
			t.Errorf("got %q, epoch %d, floor %d after p1, epoch %d, ceiling %d",
				second.lease.Position(), second.lease.LeaseEpoch(), second.lease.SequenceNumberLimit(),
				first.lease.LeaseEpoch(), ceiling)
		}
		if err := second.lease.Commit(t.Context(), p3); err != nil {
			t.Fatal(err)
		}

		c.net.isolate(first.node, false)
		want := c.nodes[second.node].Status()
		eventually(t, "the healed node to know what the others know", func() bool {
			got := c.nodes[first.node].Status()
			return got.ClusterID == want.ClusterID && reflect.DeepEqual(got.Pipelines, want.Pipelines) &&
				c.nodes[first.node].Ready() == nil
		})

		if err := first.lease.Commit(t.Context(), underEpoch(first.lease.LeaseEpoch(), 3)); err == nil {
			t.Error("got no error from a commit under the old lease")
		}
		if got := c.nodes[second.node].Status().Pipelines[0].Position; got != p3 {
			t.Errorf("got %q, want %q", got, p3)
		}
	})
}

func TestReady_FailsWithoutQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		leader := receive(t, c.compete("shop")).node
		for id, n := range c.nodes {
			eventually(t, "node "+id+" to be ready", func() bool { return n.Ready() == nil })
		}

		c.net.isolate(leader, true)
		eventually(t, "the node that was cut off to see it", func() bool { return c.nodes[leader].Ready() != nil })
	})
}

// A node that is cut off does not know which entries it lacks; the leader does.
func TestStatus_ShowsFollowerLag(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		held := receive(t, c.compete("shop"))
		away := c.follower()

		eventually(t, "the follower to have everything", func() bool {
			s := c.nodes[away].Status()
			return s.Applied > 0 && s.Applied == c.nodes[held.node].Status().Committed
		})

		c.net.isolate(away, true)
		for i := range 3 {
			if err := held.lease.Commit(t.Context(), underEpoch(held.lease.LeaseEpoch(), i+1)); err != nil {
				t.Fatal(err)
			}
		}
		leader, follower := c.nodes[held.node].Status(), c.nodes[away].Status()
		if follower.Applied != follower.Committed || leader.Committed < follower.Applied+3 {
			t.Errorf("got %d applied of %d, and %d on the leader, want only the leader to know of 3 more",
				follower.Applied, follower.Committed, leader.Committed)
		}

		c.net.isolate(away, false)
		eventually(t, "the follower to have everything again", func() bool {
			return c.nodes[away].Status().Applied >= leader.Committed
		})
	})
}

func TestRun_TransfersLeadershipOnShutdown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)

		c.stop(first.node)
		if cause := receive(t, first.ended); !errors.Is(cause, raftstate.ErrStopped) {
			t.Errorf("got cause %v, want ErrStopped", cause)
		}

		second := receive(t, granted)
		s := c.nodes[second.node].Status()
		if second.node == first.node || s.Leader != second.node || s.Pipelines[0].Holder != second.node ||
			len(s.Nodes) != 3 {
			t.Errorf("got %+v after %s stopped, want %s to lead", s, first.node, second.node)
		}
		if log := c.log.String(); strings.Contains(log, "without a leadership transfer") {
			t.Errorf("got %s, want leadership handed over", log)
		}
	})
}
