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

// startDialCountingCluster returns a cluster whose nodes answer requests, and the number of
// connections that each node has opened.
func startDialCountingCluster(t *testing.T) (*cluster, map[string]*atomic.Int64) {
	dials := map[string]*atomic.Int64{"a": {}, "b": {}, "c": {}}

	c := newCluster(t, "a", "b", "c")
	c.adjust = func(cfg *raftstate.Config) {
		dial, count := cfg.Dial, dials[cfg.ID]
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			count.Add(1)
			return dial(ctx, address)
		}
		cfg.Answer = func(_ context.Context, payload []byte) ([]byte, error) { return payload, nil }
	}
	return c.form(), dials
}

func TestAskLeader_ReplacesItsConnectionTwiceAMinute(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, dials := startDialCountingCluster(t)
		follower := c.follower()
		c.awaitLeader(follower, c.leader())
		wait.For(t.Context(), 5*time.Second)

		dials[follower].Store(0)
		for n := range byte(55) {
			answer, err := c.nodes[follower].AskLeader(t.Context(), []byte{n})
			if err != nil || len(answer) != 1 || answer[0] != n {
				t.Fatalf("got %v and %v, want the answer to request %d", answer, err, n)
			}
			wait.For(t.Context(), time.Second)
		}

		if got := dials[follower].Load(); got != 2 {
			t.Errorf("got %d connections, want 2", got)
		}
	})
}

func TestAskLeader_SendsNothingOverBrokenConnection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := startDialCountingCluster(t)
		follower, leader := c.follower(), c.leader()
		c.awaitLeader(follower, leader)

		ask := func() error {
			_, err := c.nodes[follower].AskLeader(t.Context(), nil)
			return err
		}
		if err := ask(); err != nil {
			t.Fatal(err)
		}

		c.net.block(follower, leader, true)
		c.net.block(follower, leader, false)
		if err := ask(); err != nil {
			t.Errorf("after a reset: got %v, want an answer over a new connection", err)
		}

		c.net.block(follower, leader, true)
		if err := ask(); !errors.Is(err, raftstate.ErrNotSent) {
			t.Errorf("without a network: got %v, want ErrNotSent", err)
		}
	})
}
