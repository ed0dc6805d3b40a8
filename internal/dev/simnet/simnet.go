// Package simnet is an in-memory network on which servers and clients run in the simulated time of
// testing/synctest.
package simnet

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Network connects listeners and dialers by address. The zero value is an empty network.
type Network struct {
	mu        sync.Mutex
	listeners map[string]*listener
	isolated  map[string]bool // by host
	links     map[*link]bool
	faults    map[*Fault]bool
}

// Listen listens on an address of the form host:port.
func (n *Network) Listen(_ context.Context, address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.listeners[address] != nil {
		return nil, syscall.EADDRINUSE
	}

	if n.listeners == nil {
		n.listeners = map[string]*listener{}
		n.isolated = map[string]bool{}
		n.links = map[*link]bool{}
	}

	l := &listener{network: n, address: addr(address), incoming: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[address] = l
	return l, nil
}

// Dialer returns the dial function of a host. Connections from the host "" suffer no faults.
func (n *Network) Dialer(host string) func(ctx context.Context, address string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		peer, _, _ := strings.Cut(address, ":")
		joined := &link{network: n, from: host, to: peer}
		client, server := joined.open()

		n.mu.Lock()
		l := n.listeners[address]
		refused := l == nil || n.isLinkCut(joined)
		if !refused {
			n.links[joined] = true
		}
		n.mu.Unlock()

		err := error(syscall.ECONNREFUSED)
		if !refused {
			select {
			case l.incoming <- server:
				return client, nil
			case <-l.closed:
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}

		joined.close()
		return nil, err
	}
}

// Isolate cuts a host off from the other hosts and resets its connections to them. If isolated is
// false, it reconnects the host.
func (n *Network) Isolate(host string, isolated bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.isolated[host] = isolated
	for l := range n.links {
		if n.isLinkCut(l) {
			l.close()
			delete(n.links, l)
		}
	}
}

func (n *Network) isLinkCut(l *link) bool {
	return l.isBetweenHosts() && (n.isolated[l.from] || n.isolated[l.to])
}

type addr string

func (addr) Network() string  { return "sim" }
func (a addr) String() string { return string(a) }

type listener struct {
	network  *Network
	address  addr
	incoming chan net.Conn
	closed   chan struct{}
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.incoming:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.network.listeners[string(l.address)] == l {
		delete(l.network.listeners, string(l.address))
		close(l.closed)
	}
	return nil
}

// link is a simulated connection: two pipes, with a buffer in each direction between them. The
// buffers let both peers write at the same time, as with TCP. On a bare net.Pipe they would
// deadlock, because a write waits for the peer's read.
type link struct {
	network  *Network
	from, to string
	inner    [2]net.Conn
}

func (l *link) isBetweenHosts() bool { return l.from != "" && l.from != l.to }

func (l *link) open() (client, server net.Conn) {
	client, l.inner[0] = net.Pipe()
	server, l.inner[1] = net.Pipe()
	forward(l.inner[0], l.inner[1], direction{l, l.from, l.to})
	forward(l.inner[1], l.inner[0], direction{l, l.to, l.from})
	return client, server
}

func (l *link) close() {
	for _, end := range l.inner {
		_ = end.Close() // closing a pipe cannot fail
	}
}

// forward copies from one pipe to another until either is closed, and then closes the destination.
func forward(from, to net.Conn, way direction) {
	const chunkBytes, maxChunks = 4 << 10, 64
	type chunk struct {
		data []byte
		sent time.Time
	}
	chunks := make(chan chunk, maxChunks)

	go func() {
		defer close(chunks)
		buffer := make([]byte, chunkBytes)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buffer[:n]), time.Now()}
		}
	}()

	go func() {
		for c := range chunks {
			way.awaitArrival(c.sent)

			// Ignore the error, which means that the receiver has closed its end. The goroutine for
			// the opposite direction notices that too and closes `from`, which ends this copy.
			_, _ = to.Write(c.data)
		}

		way.awaitArrival(time.Now())
		_ = to.Close() // closing a pipe cannot fail
	}()
}
