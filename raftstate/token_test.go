package raftstate_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/raftstate"
)

const newToken = "the-next-token-of-the-cluster"

// startWithToken starts a node with a token of its own.
func (c *cluster) startWithToken(id, token string) *raftstate.Node {
	c.t.Helper()
	others := c.adjust
	defer func() { c.adjust = others }()

	c.adjust = func(cfg *raftstate.Config) {
		if others != nil {
			others(cfg)
		}
		cfg.Token = token
	}
	return c.start(id)
}

// restartWithToken takes one step of a rolling restart.
func (c *cluster) restartWithToken(id, token string) {
	c.t.Helper()
	c.stop(id)
	c.startWithToken(id, token)
	c.awaitVoters("a", "b", "c")
}

// acceptsToken reports whether a node lets a caller with the token pass.
func (c *cluster) acceptsToken(id, token string) bool {
	c.t.Helper()
	key := handshake.KeyOf(token)
	raw, err := c.net.Dialer("")(c.t.Context(), c.address(id))
	if err != nil {
		c.t.Fatal(err)
	}
	defer raw.Close()

	_, err = handshake.Side{Keys: []handshake.Key{key}}.Call(c.t.Context(), raw)
	if err != nil && !errors.Is(err, handshake.ErrWrongToken) {
		c.t.Fatal(err)
	}
	return err == nil
}

// neverReady watches a node for 15 seconds, and returns its last reason.
func neverReady(t *testing.T, n *raftstate.Node) (why string) {
	t.Helper()
	for range 150 {
		err := n.Ready()
		if err == nil {
			t.Fatal("got a ready node, want it to stay out")
		}
		why = err.Error()
		<-time.After(100 * time.Millisecond)
	}
	return why
}

func expectText(t *testing.T, what string, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%s: got %v, want %q in it", what, got, want)
	}
}

func TestToken_StrangerCannotReplaceMember(t *testing.T) {
	for name, token := range map[string]string{"another token": newToken, "no token": ""} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := startCluster(t)
				member := c.nodes["c"].MemberID()
				c.stop("c")

				c.adjust = func(cfg *raftstate.Config) { cfg.Dir = t.TempDir() }
				stranger := c.startWithToken("c", token)
				expectText(t, "the stranger's reason", neverReady(t, stranger), "node a has a different http.token than node c")

				a := c.nodes["a"]
				if got := a.Incarnations(); len(got) != 3 || got[member] != "Voter" || stranger.Status().Applied != 0 {
					t.Errorf("got the members %v, and %+v, want %s, and an empty stranger", got, stranger.Status(), member)
				}
				expectText(t, "the member's status", a.Status().RefusedCaller, "has a different http.token than node a")
				if _, err := a.AskNode(t.Context(), "c", nil); !raftstate.IsRefusal(err) || !errors.Is(err, raftstate.ErrNotSent) {
					t.Errorf("asking the stranger: got %v, want a refusal before the request", err)
				}

				// Dozens of calls are logged once.
				for _, line := range []string{
					`"refused a connection from another node" node=a`,
					`"another node and this node refuse each other" node=c address=` + c.address("a"),
				} {
					if got := strings.Count(c.log.String(), line); got != 1 {
						t.Errorf("got %d lines with %s, want 1", got, line)
					}
				}

				c.stop("c")
				c.adjust = nil
				c.start("c")
				c.awaitVoters("a", "b", "c")
				eventually(t, "the report to end", func() bool { return a.Status().RefusedCaller == nil })
			})
		})
	}
}

func TestToken_RefusedCallerKeepsEmptyNodeFromFormingCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		c.stop("a")
		c.wipe("a")

		c.adjust = func(cfg *raftstate.Config) { cfg.Peers = cfg.Peers[:1] }
		alone := c.startWithToken("a", newToken)
		expectText(t, "the reason", neverReady(t, alone), "forms no cluster")

		c.stop("b")
		c.stop("c")
		expectText(t, "the reason once the callers are gone", neverReady(t, alone), "has a different http.token")
	})
}

func TestToken_PreviousOneCountsUntilEveryMemberHasTheNewOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		c.restartWithToken("a", newToken)
		c.restartWithToken("b", newToken)
		c.restartWithToken("a", newToken)

		c.stop("c")
		<-time.After(time.Minute)
		expectText(t, "the status", c.nodes["a"].Status().TokenChange, "restart node c with the new token")
		c.start("c")
		c.awaitVoters("a", "b", "c")

		c.restartWithToken("c", newToken)
		for id, n := range c.nodes {
			eventually(t, id+" to forget the previous token", func() bool { return !c.acceptsToken(id, clusterToken) })
			if got := n.Status().TokenChange; got != nil {
				t.Errorf("node %s: got %v, want no problem", id, got)
			}
		}

		c.restartWithToken("a", newToken)
		if c.acceptsToken("a", clusterToken) {
			t.Error("got the previous token accepted after a restart, want it gone from the data directory")
		}
	})
}

func TestToken_ChangeSurvivesMistakes(t *testing.T) {
	type step struct{ node, token string }
	for name, steps := range map[string][]step{
		"more typos than keys": {{"a", "typo 1"}, {"a", "typo 2"}, {"a", "typo 3"}, {"a", "typo 4"}, {"a", newToken}, {"b", newToken}},
		"taken back midway":    {{"a", newToken}, {"b", newToken}, {"a", clusterToken}, {"c", newToken}, {"a", newToken}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := startCluster(t)
				for _, s := range append(steps, step{"c", newToken}) {
					c.restartWithToken(s.node, s.token)
					<-time.After(5 * time.Second)
					c.awaitVoters("a", "b", "c")
				}

				for id := range c.nodes {
					if c.acceptsToken(id, clusterToken) || c.acceptsToken(id, "typo 4") {
						t.Errorf("node %s: got an earlier token accepted, want only the new one", id)
					}
				}
			})
		})
	}
}

// A node that lets everyone in on loopback must not go on doing so in the open.
func TestToken_PreviousOneIsDroppedWhenPortIsOpened(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.adjust = func(cfg *raftstate.Config) { cfg.Token = "" }
		c.form()
		for _, id := range []string{"a", "b", "c"} {
			c.stop(id)
		}

		c.adjust = nil
		c.net.move("a", "10.0.0.1:7400")
		c.peers[0].Address = "10.0.0.1:7400"
		c.start("a")
		c.start("b")
		c.awaitLeader("a", c.leader())

		if onLoopback, inOpen := c.acceptsToken("b", ""), c.acceptsToken("a", ""); !onLoopback || inOpen {
			t.Errorf("without a token: got %t on loopback and %t beyond, want true and false", onLoopback, inOpen)
		}
	})
}

func TestToken_RetiringItEndsItsConnections(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		c.restartWithToken("a", newToken)
		conn, err := raftstate.DialRaft(t.Context(), c.nodes["c"], c.nodes["a"])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		c.restartWithToken("b", newToken)
		c.restartWithToken("c", newToken)
		eventually(t, "a to forget the previous token", func() bool { return !c.acceptsToken("a", clusterToken) })

		// Raft would wait for the rest of the RPC that this byte begins.
		if _, err := conn.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() { _ = conn.Close() })
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want the node to hang up", err)
		}
	})
}
