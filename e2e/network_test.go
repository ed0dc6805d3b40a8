package e2e_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// The endpoints that are not nodes.
const (
	toDatabase = "database"
	toKafka    = "kafka"
)

// faultyNetwork proxies the TCP connections among the nodes and to the servers. It can stall
// connections, as a network partition does: data then waits until the partition heals.
type faultyNetwork struct {
	wait sync.WaitGroup

	mu     sync.Mutex
	healed *sync.Cond         // also signaled when the test ends
	cut    map[[2]string]bool // by source and destination
	open   map[*proxiedConn]struct{}
	held   int  // number of stalled directions and new connections
	ended  bool // the test has ended
}

// proxiedConn is one connection through the network.
type proxiedConn struct {
	network        *faultyNetwork
	from, to       string
	client, server *net.TCPConn
	// bytes forwarded; updated only when a direction is interrupted or ends
	forth, back atomic.Int64
	stopped     atomic.Int32 // directions that are stalled or have ended
}

// newFaultyNetwork returns a network that closes its connections when the test ends.
func newFaultyNetwork(t testing.TB) *faultyNetwork {
	t.Helper()
	l := &faultyNetwork{cut: map[[2]string]bool{}, open: map[*proxiedConn]struct{}{}}
	l.healed = sync.NewCond(&l.mu)

	t.Cleanup(func() {
		l.mu.Lock()
		l.ended = true
		l.healed.Broadcast()
		for one := range l.open {
			one.client.Close()
			one.server.Close()
		}
		l.mu.Unlock()
		l.wait.Wait()
	})
	return l
}

// isolate cuts a node off from the other nodes. It still reaches the servers.
func (fn *faultyNetwork) isolate(id string) {
	for _, other := range nodeIDs {
		if other != id {
			fn.silence([2]string{id, other}, [2]string{other, id})
		}
	}
}

// cutFromServers cuts a node off from the database and Kafka. It still reaches the other nodes.
func (fn *faultyNetwork) cutFromServers(id string) {
	fn.silence([2]string{id, toDatabase}, [2]string{id, toKafka})
}

// silence stalls all connections between the given endpoints, in both directions.
func (fn *faultyNetwork) silence(ways ...[2]string) {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	for _, way := range ways {
		fn.cut[way] = true
	}
	for one := range fn.open {
		if fn.silent(one.from, one.to) {
			one.interrupt(time.Unix(1, 0))
		}
	}
}

// awaitSilence waits until the cuts have taken effect. A read that silence has interrupted still
// succeeds if data arrives before its goroutine runs.
func (fn *faultyNetwork) awaitSilence(t *testing.T) {
	t.Helper()
	devtest.Until(t, time.Minute, "the cut connections are stalled", func() bool {
		fn.mu.Lock()
		defer fn.mu.Unlock()
		for one := range fn.open {
			if fn.silent(one.from, one.to) && one.stopped.Load() < 2 {
				return false
			}
		}
		return true
	})
}

// heal ends all cuts, and delivers the data that has waited.
func (fn *faultyNetwork) heal() {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	clear(fn.cut)
	for one := range fn.open {
		one.interrupt(time.Time{})
	}
	fn.healed.Broadcast()
}

// silent reports whether a route is cut. fn.mu must be held.
func (fn *faultyNetwork) silent(from, to string) bool {
	return fn.cut[[2]string{from, to}] && !fn.ended
}

// awaitOpen waits until a route is open. It returns false if the test has ended.
func (fn *faultyNetwork) awaitOpen(from, to string) bool {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	fn.held++
	for fn.silent(from, to) {
		fn.healed.Wait()
	}
	fn.held--
	return !fn.ended
}

// add tracks a connection, unless the test has ended.
func (fn *faultyNetwork) add(one *proxiedConn) bool {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	if fn.ended {
		return false
	}

	fn.open[one] = struct{}{}
	if fn.silent(one.from, one.to) {
		one.interrupt(time.Unix(1, 0))
	}
	return true
}

func (fn *faultyNetwork) remove(one *proxiedConn) {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	delete(fn.open, one)
}

// interrupt sets the read deadline. Writes continue, because data that has been read must be
// delivered.
func (c *proxiedConn) interrupt(at time.Time) {
	_ = c.client.SetReadDeadline(at) // fails only for a closed connection
	_ = c.server.SetReadDeadline(at)
}

// carry forwards data until both sides have closed, or one has reset the connection.
func (c *proxiedConn) carry() {
	if !c.network.add(c) {
		resetConn(c.client)
		resetConn(c.server)
		return
	}

	defer c.network.remove(c)
	back := make(chan struct{})
	go func() {
		defer close(back)
		c.pump(c.client, c.server, &c.back)
	}()
	c.pump(c.server, c.client, &c.forth)
	<-back

	c.client.Close()
	c.server.Close()
}

// pump forwards one direction. The kernel splices between the sockets, so a large transaction costs
// almost no CPU, and an interrupted read leaves no data undelivered.
func (c *proxiedConn) pump(to, from *net.TCPConn, carried *atomic.Int64) {
	for ; ; c.stopped.Add(-1) {
		n, err := io.Copy(to, from)
		carried.Add(n)
		c.stopped.Add(1)
		switch {
		case err == nil:
			_ = to.CloseWrite() // fails only if the peer is gone
			return
		case errors.Is(err, os.ErrDeadlineExceeded) && c.network.awaitOpen(c.from, c.to):
			continue
		}
		resetConn(to) // also ends the other direction
		resetConn(from)
		return
	}
}

// resetConn closes a connection with a TCP reset.
func resetConn(conn *net.TCPConn) {
	_ = conn.SetLinger(0)
	_ = conn.Close()
}

// tcpProxy listens at address and forwards to a server.
type tcpProxy struct {
	network         *faultyNetwork
	address, server string
	// returns the server's current address; nil if it stays at server
	moved func() string
	to    string // the server's endpoint name
	// returns a client's endpoint name, or "" for a client that is never cut off
	from func(client *net.TCPConn) string
}

// proxy starts a proxy. It refuses connections while its server does.
func (fn *faultyNetwork) proxy(t testing.TB, f tcpProxy) {
	t.Helper()
	f.network = fn
	fn.wait.Go(func() {
		for f.awaitServer(t.Context()) {
			if err := f.serve(t.Context()); err != nil {
				t.Error(err)
				return
			}
		}
	})
}

// awaitServer waits until the server can be reached, and returns false when the test ends.
func (p *tcpProxy) awaitServer(ctx context.Context) bool {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if conn, err := p.dial(ctx); err == nil {
			conn.Close()
			return true
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
}

// serve accepts clients until the server becomes unreachable.
func (p *tcpProxy) serve(ctx context.Context) error {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // splicing needs plain TCP sockets
	listener, err := config.Listen(ctx, "tcp", p.address)
	if err != nil {
		return err
	}

	ctx, shut := context.WithCancel(ctx)
	defer shut()
	defer context.AfterFunc(ctx, func() { listener.Close() })()

	for {
		conn, err := listener.Accept()
		if err != nil {
			return nil // it was closed
		}
		client := conn.(*net.TCPConn)
		p.network.wait.Go(func() {
			if err := p.admit(context.WithoutCancel(ctx), client); err != nil {
				resetConn(client)
				shut()
			}
		})
	}
}

// admit connects a client to the server as soon as the route is open.
func (p *tcpProxy) admit(ctx context.Context, client *net.TCPConn) error {
	c := &proxiedConn{network: p.network, from: p.from(client), to: p.to, client: client}
	if !p.network.awaitOpen(c.from, c.to) {
		return net.ErrClosed
	}

	var err error
	if c.server, err = p.dial(ctx); err != nil {
		return err
	}
	c.carry()
	return nil
}

func (p *tcpProxy) dial(ctx context.Context) (*net.TCPConn, error) {
	server := p.server
	if p.moved != nil {
		server = p.moved()
	}
	conn, err := (&net.Dialer{Timeout: time.Minute}).DialContext(ctx, "tcp", server)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// count returns the number of connections from one endpoint to another.
func (fn *faultyNetwork) count(from, to string) (n int) {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	for one := range fn.open {
		if one.from == from && one.to == to {
			n++
		}
	}
	return n
}
