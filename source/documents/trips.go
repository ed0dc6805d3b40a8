package documents

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// networkTimeKey holds the *atomic.Int64 to which a new connection adds its time on the network.
type networkTimeKey struct{}

// Metered returns a connection that measures its round trips, if a Loader is connecting under ctx.
// Otherwise it returns conn.
func Metered(ctx context.Context, conn net.Conn) net.Conn {
	if total, ok := ctx.Value(networkTimeKey{}).(*atomic.Int64); ok {
		return &meteredConn{Conn: conn, total: total}
	}
	return conn
}

// meteredConn attributes to the network as much of each round trip as the fastest one has taken.
// The login has some in which the server does next to nothing.
type meteredConn struct {
	net.Conn

	total *atomic.Int64

	mu      sync.Mutex // pgx reads during a long write
	sent    time.Time  // zero once the response has begun
	fastest time.Duration
}

func (c *meteredConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	c.sent = time.Now()
	c.mu.Unlock()
	return c.Conn.Write(p)
}

func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if n > 0 && !c.sent.IsZero() {
		took := time.Since(c.sent)
		c.sent = time.Time{}
		c.fastest = min(took, cmp.Or(c.fastest, took))
		c.total.Add(int64(c.fastest))
	}
	return n, err
}

// startStopwatch returns a function that gives the time since this call, split into the round trips
// of the connection and the rest.
func (c *pooledConn[C]) startStopwatch() func() (work, network time.Duration) {
	began := time.Now()
	before := c.network.Load()
	return func() (work, network time.Duration) {
		network = time.Duration(c.network.Load() - before)
		return max(0, time.Since(began)-network), network
	}
}
