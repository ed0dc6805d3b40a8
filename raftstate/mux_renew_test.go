package raftstate_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

type countedConn struct {
	net.Conn

	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

func TestTransport_ReplacesConnectionsWithoutElection(t *testing.T) {
	for name, test := range map[string]struct {
		lookup            time.Duration
		toWrongNode, kept bool
	}{
		"a slow lookup":    {lookup: time.Second},
		"a hanging lookup": {lookup: time.Hour, kept: true},
		"a wrong record":   {toWrongNode: true, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				var moved atomic.Bool
				var oldWrites atomic.Int64
				c := newCluster(t, "a", "b", "c")
				c.adjust = func(cfg *raftstate.Config) {
					dial := cfg.Dial
					cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
						switch {
						case !moved.Load():
							conn, err := dial(ctx, address)
							return countedConn{conn, &oldWrites}, err
						case test.toWrongNode:
							address = cfg.Address
						case !wait.For(ctx, test.lookup):
							return nil, ctx.Err()
						}
						return dial(ctx, address)
					}
				}

				held := receive(t, c.form().compete("shop"))

				wait.For(t.Context(), time.Second)
				moved.Store(true)
				wait.For(t.Context(), 55*time.Second)
				oldWrites.Store(0)
				wait.For(t.Context(), 5*time.Second)

				if got := oldWrites.Load(); (got > 0) != test.kept || len(held.ended) > 0 {
					t.Errorf("got %d writes to old connections and %d lost leases, want kept = %t and none",
						got, len(held.ended), test.kept)
				}
				moved.Store(false)
			})
		})
	}
}
