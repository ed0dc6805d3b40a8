package raftstate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

const (
	// handshakeTimeout bounds the handshake of an incoming connection.
	handshakeTimeout = 5 * time.Second
	// redialAfter is the pause between two attempts to reach a node.
	redialAfter = 50 * time.Millisecond
	// maxHandshakes limits the incoming connections with a handshake or first request in progress.
	maxHandshakes = 128
)

// mux multiplexes Raft RPCs (see mux_stream.go) and peer requests (see peer.go) over one listener.
// It tracks the incoming connections and Raft's outgoing ones.
type mux struct {
	listener       net.Listener
	self           raft.ServerAddress
	gate           *gate
	dial           func(address string, timeout time.Duration) (*handshake.Conn, error)
	identify       func(address string) (nodeInfo, error)
	checkHandshake func(raftHandshake) error // rejects a Raft connection not meant for this node
	serveRequest   func(net.Conn) error      // handles a request
	cfg            Config

	accepted chan net.Conn
	done     chan struct{} // closed when the mux is closed
	cutOff   chan struct{} // closed when Raft's connections are cut
	group    sync.WaitGroup

	mu       sync.Mutex
	conns    map[net.Conn]bool // open connections; true if they carry Raft
	closed   bool
	isCutOff bool
}

// openMux opens the TCP listener that Raft RPCs and other requests between nodes share. Outgoing
// connections through the returned mux fail once ctx is canceled.
func (n *Node) openMux(ctx context.Context, s *storage) (*mux, error) {
	listen, dialSelf := listenTCP, dialTCP
	if n.cfg.NewListener != nil {
		listen, dialSelf = n.cfg.NewListener, n.cfg.Dial
	}
	l, err := listen(ctx, n.cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("listening on %s: %w", n.cfg.Listen, err)
	}

	address := n.cfg.Address
	if _, port, err := net.SplitHostPort(address); err == nil && port == "0" {
		address = l.Addr().String()
	}

	w := &mux{
		listener: l,
		self:     serverAddress(address, s.incarnation),
		gate:     n.gate,
		cfg:      n.cfg,
		accepted: make(chan net.Conn),
		done:     make(chan struct{}),
		cutOff:   make(chan struct{}),
		conns:    map[net.Conn]bool{},
	}

	w.dial = func(address string, timeout time.Duration) (*handshake.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()

		dial := n.cfg.Dial
		if own, _ := splitAddress(w.self); address == own {
			// A sole voter dials itself to start an election. Use the listener's address: behind a
			// proxy or NAT, the advertised address may not be reachable from this host.
			dial = func(ctx context.Context, _ string) (net.Conn, error) { return dialSelf(ctx, l.Addr().String()) }
		}

		raw, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return n.gate.call(ctx, raw, address)
	}

	w.identify = func(address string) (nodeInfo, error) { return n.caller.fetchNodeInfo(ctx, address) }
	w.checkHandshake = n.checkRaftHandshake
	w.serveRequest = func(c net.Conn) error { return n.serveRequest(ctx, c) }
	return w, nil
}

func listenTCP(ctx context.Context, address string) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(ctx, "tcp", address)
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}

// acceptLoop accepts connections until the mux is closed.
func (m *mux) acceptLoop(ctx context.Context) {
	slots := make(chan struct{}, maxHandshakes)
	for {
		conn, err := m.listener.Accept()
		if err != nil {
			select {
			case <-m.done:
				return
			case <-time.After(redialAfter): // out of file descriptors, most likely
				continue
			}
		}

		if !m.trackConn(conn, false) {
			continue
		}
		slots <- struct{}{}
		m.group.Go(func() {
			defer func() { <-slots }()
			if err := m.handleConn(ctx, conn); err != nil {
				m.cfg.Logger.DebugContext(ctx, "rejecting a connection", "from", conn.RemoteAddr().String(), "err", err)
				m.closeConn(conn)
			}
		})
	}
}

// handleConn does the handshake of a connection, and passes the connection to the Raft library or
// answers its request.
func (m *mux) handleConn(ctx context.Context, raw net.Conn) error {
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return fmt.Errorf("setting the handshake timeout: %w", err)
	}
	conn, err := m.gate.accept(ctx, raw)
	if err != nil {
		return err
	}

	connType, err := readConnType(conn)
	if err != nil {
		return err
	}

	if connType == forPeer {
		return m.servePeerConn(raw, conn)
	}

	h, err := readRaftHandshake(conn)
	if err != nil {
		return err
	}
	if err := m.checkHandshake(h); err != nil {
		return err
	}

	if err := conn.SetDeadline(time.Time{}); err != nil {
		return fmt.Errorf("accepting a connection: %w", err)
	}
	if !m.trackConn(raw, true) {
		return nil
	}
	inbound := inboundConn{
		trackedConn: trackedConn{conn, func() { m.closeConn(raw) }},
		isAccepted:  func() bool { return m.gate.accepts(conn) },
	}
	select {
	case m.accepted <- inbound:
		return nil
	case <-m.cutOff:
		return errors.New("this node is disconnected from the cluster")
	}
}

// servePeerConn answers the first request of a connection. Further ones are answered in the
// background, so that a kept connection does not count against maxHandshakes.
func (m *mux) servePeerConn(raw net.Conn, conn *handshake.Conn) error {
	if err := m.serveRequest(conn); err != nil {
		return err
	}

	m.group.Go(func() {
		defer m.closeConn(raw)
		for m.awaitFurtherRequest(conn) {
			if err := m.serveRequest(conn); err != nil {
				m.cfg.Logger.Debug("closing a connection", "from", raw.RemoteAddr().String(), "err", err)
				return
			}
		}
	})
	return nil
}

// trackedConn is a connection that unregisters from the mux when it is closed.
type trackedConn struct {
	net.Conn

	forget func()
}

func (t trackedConn) Close() error {
	err := t.Conn.Close()
	t.forget()
	return err
}

// inboundConn is an incoming Raft connection that turns every read error into io.EOF. A dropped
// connection is normal, but the Raft library logs anything other than io.EOF as an error.
type inboundConn struct {
	trackedConn

	isAccepted func() bool // false once the token that the caller has proved is retired
}

func (c inboundConn) Read(b []byte) (int, error) {
	n, err := c.trackedConn.Read(b)
	if !c.isAccepted() {
		return 0, io.EOF
	}
	if err != nil {
		err = io.EOF
	}
	return n, err
}

// trackConn registers a connection, so that closing the mux closes it. If the mux is already
// closed, trackConn closes the connection and returns false. The same happens to a Raft connection
// once closeRaftConns has been called, at shutdown or after a disk failure.
func (m *mux) trackConn(conn net.Conn, forRaft bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || m.isCutOff && forRaft {
		delete(m.conns, conn)
		_ = conn.Close() // nothing was sent on it
		return false
	}
	m.conns[conn] = forRaft
	return true
}

func (m *mux) closeConn(conn net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.conns, conn)
	_ = conn.Close() // its request was answered, or never will be
}

// closeRaftConns closes all Raft connections and rejects new ones. Peer requests are still served.
// It does nothing on a nil mux.
func (m *mux) closeRaftConns() {
	if m == nil {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isCutOff {
		return
	}

	m.isCutOff = true
	close(m.cutOff)
	for conn, raft := range m.conns {
		if raft {
			_ = conn.Close()
		}
	}
}

// close closes the listener and all connections, and waits for the goroutines that use them.
func (m *mux) close() error {
	if m == nil {
		return nil
	}
	m.closeRaftConns()

	m.mu.Lock()
	m.closed = true
	close(m.done)
	for conn := range m.conns {
		_ = conn.Close()
	}
	m.mu.Unlock()

	err := m.listener.Close()
	m.group.Wait()
	if err != nil {
		return fmt.Errorf("closing the listener: %w", err)
	}
	return nil
}
