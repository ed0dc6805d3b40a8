package raftstate

import (
	"net"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// renewingConn is an outgoing Raft connection that replaces itself after redial.MaxAge, so that it
// follows a moved address. It stays in use until its replacement is open: a slow or failed DNS
// lookup must not delay a heartbeat, which would cause an election.
//
// The Raft library uses a connection from one goroutine at a time.
type renewingConn struct {
	net.Conn

	reopen func() (net.Conn, error)
	dialed time.Time // when the last attempt to connect began

	mu     sync.Mutex
	next   net.Conn // the replacement, once it is open
	closed bool
}

// SetDeadline is where connections are swapped, because the Raft library calls it before each RPC,
// and without pipelining no response is outstanding then.
func (c *renewingConn) SetDeadline(deadline time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.next != nil {
		_ = c.Conn.Close() // its last RPC was answered
		c.Conn = c.next
		c.next = nil
	}

	if time.Since(c.dialed) >= redial.MaxAge {
		c.dialed = time.Now()
		go c.openNext()
	}

	return c.Conn.SetDeadline(deadline)
}

func (c *renewingConn) openNext() {
	next, err := c.reopen()
	if err != nil {
		return // the status reports a node that new connections do not reach
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.next != nil {
		_ = next.Close() // it has carried no RPC
		return
	}
	c.next = next
}

func (c *renewingConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.next != nil {
		_ = c.next.Close() // it has carried no RPC
	}
	return c.Conn.Close()
}
