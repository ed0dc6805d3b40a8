package raftstate_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/raftstate"
)

// startAnsweringCluster returns a running cluster whose nodes answer each request with their ID,
// and the number of those answers.
func startAnsweringCluster(t *testing.T) (*cluster, *atomic.Int64) {
	t.Helper()
	c := newCluster(t, "a", "b", "c")
	answers := new(atomic.Int64)
	c.adjust = func(cfg *raftstate.Config) {
		cfg.Answer = func(context.Context, []byte) ([]byte, error) {
			answers.Add(1)
			return []byte(cfg.ID), nil
		}
	}
	return c.form(), answers
}

// rotatedAddresses maps the address of each node to that of the next.
func (c *cluster) rotatedAddresses() map[string]string {
	next := map[string]string{}
	for i, p := range c.peers {
		next[p.Address] = c.peers[(i+1)%len(c.peers)].Address
	}
	return next
}

// awaitOwnAnswers waits until each node reaches all nodes, at the addresses of the config file.
func (c *cluster) awaitOwnAnswers() {
	c.t.Helper()
	for id, n := range c.nodes {
		for _, p := range c.peers {
			eventually(c.t, "node "+id+" to reach node "+p.ID, func() bool {
				answer, err := n.AskNode(c.t.Context(), p.ID, nil)
				if err == nil && string(answer) != p.ID {
					c.t.Fatalf("node %s: got the answer of node %s, want that of node %s", id, answer, p.ID)
				}
				return err == nil
			})
		}
	}
}

func TestAskNode_FailsIfAnotherNodeHasTheAddress(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, answers := startAnsweringCluster(t)
		c.kill("c")
		c.net.misdirect(map[string]string{c.address("c"): c.address("b")})

		got, err := c.nodes["a"].AskNode(t.Context(), "c", nil)

		other, ok := errors.AsType[*raftstate.OtherNodeError](err)
		if !ok || other.ID != "b" || !errors.Is(err, raftstate.ErrNotSent) {
			t.Errorf("got %q, %v, want an error that names node b", got, err)
		}
		if got := answers.Load(); got != 0 {
			t.Errorf("got %d executions of the request, want 0", got)
		}
	})
}

func TestRemoveMember_CountsNoNodeForAnother(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		leader, dead := c.leader(), c.follower()
		c.kill(dead)
		living := c.follower()
		c.net.misdirect(map[string]string{c.address(dead): c.address(living)})

		err := c.nodes[leader].RemoveMember(t.Context(), living)

		if err == nil || !strings.Contains(err.Error(), "would lose its quorum") {
			t.Errorf("got %v, want a refusal, because node %s is down", err, dead)
		}
	})
}

func TestDiscovery_KeepsNoAddressFromStaleDNS(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := startAnsweringCluster(t)
		for _, p := range c.peers {
			c.kill(p.ID)
		}

		c.net.misdirect(c.rotatedAddresses())
		for _, p := range c.peers {
			c.start(p.ID)
		}
		<-time.After(15 * time.Second)
		c.net.misdirect(nil)

		c.awaitVoters("a", "b", "c")
		c.awaitOwnAnswers()
		for id, n := range c.nodes {
			members := n.Status().Nodes
			if slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.Address != c.address(m.ID) }) {
				t.Errorf("node %s: got the members %v, want each at its own address", id, members)
			}
		}
	})
}

// The nodes have swapped their addresses, but each still responds at its old one when the others
// poll it.
func TestDiscovery_PollsAgainOnceAnotherNodeResponds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := startAnsweringCluster(t)
		moved := c.rotatedAddresses()
		for i, p := range c.peers {
			c.kill(p.ID)
			c.peers[i].Address = moved[p.Address]
		}
		for _, p := range c.peers {
			c.net.move(p.ID, p.Address)
		}

		c.net.misdirect(moved)
		for _, p := range c.peers {
			c.start(p.ID)
		}
		<-time.After(15 * time.Second)
		c.net.misdirect(nil)

		c.awaitOwnAnswers()
	})
}
