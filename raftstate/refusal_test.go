package raftstate_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/raftstate"
)

func nextFormat(cfg *raftstate.Config) { cfg.Format = format.Number + 1 }

func TestFormat_RollingRestartUpgradesCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		c.adjust = nextFormat

		c.stop("a")
		a := c.start("a")
		eventually(t, "the first upgraded node to be ready", func() bool { return a.Ready() == nil })
		if got := a.Status(); got.Leader != "" || c.leader() == "a" {
			t.Errorf("got %+v, want the older nodes to keep their own leader", got)
		}
		expectText(t, "the upgraded node", a.Status().AwaitsUpgrade, "no redundancy")
		expectText(t, "the upgraded node", a.Status().AwaitsUpgrade, "upgrade nodes b and c")
		expectText(t, "an older node", c.nodes["b"].Status().RefusedCaller, "upgrade node b")

		c.stop("b")
		b := c.start("b")
		eventually(t, "the second upgraded node to be ready", func() bool { return b.Ready() == nil })
		if got := b.Status(); got.Leader == "" || got.AwaitsUpgrade != nil {
			t.Errorf("got %+v, want a leader among the upgraded nodes", got)
		}
		expectText(t, "the last older node", neverReady(t, c.nodes["c"]), "upgrade node c")

		c.stop("c")
		c.start("c")
		c.awaitVoters("a", "b", "c")
	})
}

// unnumberedNode plays a node of v0.11.0: it hangs up on every caller, and greets another node.
func (c *cluster) unnumberedNode(id, to string, greeting []byte, secure *tls.Config) (stopGreeting func()) {
	c.t.Helper()
	ln, err := c.net.Listen(c.t.Context(), c.address(id))
	if err != nil {
		c.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	c.t.Cleanup(func() {
		ln.Close()
		running.Wait()
	})

	running.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			if secure != nil {
				conn = tls.Server(conn, secure)
			}
			_, _ = conn.Read(make([]byte, 2)) // never its own connection type
			conn.Close()
		}
	})
	running.Go(func() {
		for ctx.Err() == nil {
			if conn, err := c.net.Dialer("")(ctx, c.address(to)); err == nil {
				greet(conn, greeting, secure)
			}
			<-time.After(c.timeout)
		}
	})
	return cancel
}

func greet(conn net.Conn, greeting []byte, secure *tls.Config) {
	if secure != nil {
		conn = tls.Client(conn, secure)
	}
	defer conn.Close()

	if _, err := conn.Write(greeting); err == nil {
		_, _ = conn.Read(make([]byte, 1)) // until the node hangs up
	}
}

// stopAll stops the three nodes, and returns the greeting that b would have sent to a in v0.11.0.
func (c *cluster) stopAll() (greeting []byte) {
	greeting = raftstate.UnnumberedGreeting(c.nodes["b"], c.nodes["a"])
	for _, id := range []string{"a", "b", "c"} {
		c.stop(id)
	}
	return greeting
}

func TestFormat_NodeIsReadyWhileUnnumberedMemberGreetsIt(t *testing.T) {
	for name, withTLS := range map[string]bool{"in clear": false, "with cluster.tls": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newCluster(t, "a", "b", "c")
				var secure *tls.Config
				if withTLS {
					ca := newTestCA(t)
					c.adjust = func(cfg *raftstate.Config) { cfg.TLS = ca.node(cfg.ID, cfg.Address) }
					files := ca.node("old-b", c.address("b"))
					pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
					if err != nil {
						t.Fatal(err)
					}
					secure = &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true}
				}

				stopGreeting := c.unnumberedNode("b", "a", c.form().stopAll(), secure)
				a := c.start("a")
				eventually(t, "the upgraded node to be ready", func() bool { return a.Ready() == nil })
				expectText(t, "the status", a.Status().AwaitsUpgrade, "upgrade node b")
				_, err := a.AskNode(t.Context(), "b", nil)
				expectText(t, "asking the older node", err, "v0.11.0 or earlier")

				stopGreeting()
				eventually(t, "hang-ups alone to prove nothing", func() bool { return a.Ready() != nil })
				neverReady(t, a)
				if _, err := a.AskNode(t.Context(), "b", nil); !errors.Is(err, raftstate.ErrHungUp) || raftstate.IsRefusal(err) {
					t.Errorf("asking the silent node: got %v, want only a hang-up", err)
				}
			})
		})
	}
}

func TestFormat_UnnumberedGreetingAloneMakesNoNodeReady(t *testing.T) {
	tests := map[string]struct {
		prepare func(c *cluster, greeting []byte) []byte
		want    string
	}{
		"from another cluster": {
			prepare: func(_ *cluster, greeting []byte) []byte {
				const clusterIDAt = 2 + 4 + 4
				greeting[clusterIDAt] = 'x'
				return greeting
			},
			want: "no leader is known",
		},
		"from another node": {
			prepare: func(_ *cluster, greeting []byte) []byte {
				return bytes.Replace(greeting, []byte("b#"), []byte("d#"), 1)
			},
			want: "no leader is known",
		},
		"without the cluster's data": {
			prepare: func(c *cluster, greeting []byte) []byte {
				c.wipe("a")
				return greeting
			},
			want: "runs an older release",
		},
		"alone in the config file": {
			prepare: func(c *cluster, greeting []byte) []byte {
				c.wipe("a")
				c.peers = c.peers[:1]
				return greeting
			},
			want: "forms no cluster",
		},
		"beside a member with another token": {
			prepare: func(c *cluster, greeting []byte) []byte {
				c.wipe("c")
				c.startWithToken("c", newToken)
				return greeting
			},
			want: "node c has a different http.token",
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := startCluster(t)
				c.unnumberedNode("b", "a", tt.prepare(c, c.stopAll()), nil)
				expectText(t, "the reason", neverReady(t, c.start("a")), tt.want)
			})
		})
	}
}
