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
)

const (
	// greetingTimeout bounds the handshake of an incoming connection.
	greetingTimeout = 5 * time.Second
	// redialAfter is the pause between two attempts to reach a node.
	redialAfter = 50 * time.Millisecond
	// maxGreeting bounds the incoming connections whose handshake or request is under way.
	maxGreeting = 128
)

// wire holds a node's connections to the others: one listener, and all connections in both directions. It carries the
// Raft library (as its StreamLayer) and the requests of peer.go.
type wire struct {
	listener net.Listener
	self     raft.ServerAddress
	dial     func(address string, timeout time.Duration) (net.Conn, error)
	greet    func(hello) error // rejects a connection of the Raft library that is not for this node
	answer   func(net.Conn)    // handles a request
	cfg      Config

	accepted chan net.Conn
	done     chan struct{} // closed when the wire is closed
	cutOff   chan struct{} // closed when Raft's connections are cut
	group    sync.WaitGroup

	mu       sync.Mutex
	conns    map[net.Conn]bool // open connections; true if they carry Raft
	closed   bool
	isCutOff bool
}

// listen opens the wire. Connections are dialed only until ctx ends.
func (n *Node) listen(ctx context.Context, s *store) (*wire, error) {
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
	w := &wire{
		listener: l, self: serverAddress(address, s.incarnation), cfg: n.cfg,
		accepted: make(chan net.Conn), done: make(chan struct{}), cutOff: make(chan struct{}), conns: map[net.Conn]bool{},
	}
	w.dial = func(address string, timeout time.Duration) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		cfg := n.cfg
		if own, _ := splitAddress(w.self); address == own {
			// The library asks this node itself to stand for election when it is the only voter. The
			// others may reach it by an address that means nothing here, behind a proxy or NAT.
			cfg.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return dialSelf(ctx, l.Addr().String()) }
		}
		return dialNode(ctx, cfg, address)
	}
	w.greet = n.greet
	w.answer = func(c net.Conn) { n.answer(ctx, c) }
	return w, nil
}

func listenTCP(ctx context.Context, address string) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(ctx, "tcp", address)
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}

// dialNode connects to a node, with TLS if the cluster has it.
func dialNode(ctx context.Context, cfg Config, address string) (net.Conn, error) {
	conn, err := cfg.Dial(ctx, address)
	if err != nil || cfg.TLS == nil {
		return conn, err
	}
	secure, err := cfg.TLS.client(conn, address)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secure, nil
}

// run accepts connections until the wire is closed.
func (w *wire) run() {
	slots := make(chan struct{}, maxGreeting)
	for {
		conn, err := w.listener.Accept()
		if err != nil {
			select {
			case <-w.done:
				return
			case <-time.After(redialAfter): // out of file descriptors, most likely
				continue
			}
		}
		if !w.keep(conn, false) {
			continue
		}
		slots <- struct{}{}
		w.group.Go(func() {
			defer func() { <-slots }()
			if err := w.receive(conn); err != nil {
				w.cfg.Logger.Debug("rejecting a connection", "from", conn.RemoteAddr().String(), "err", err)
				w.drop(conn)
			}
		})
	}
}

// receive does the handshake of a connection, and passes the connection to the Raft library or answers its request.
func (w *wire) receive(raw net.Conn) error {
	conn := raw
	if w.cfg.TLS != nil {
		var err error
		if conn, err = w.cfg.TLS.server(raw); err != nil {
			return err
		}
	}
	if err := conn.SetDeadline(time.Now().Add(greetingTimeout)); err != nil {
		return fmt.Errorf("setting the handshake timeout: %w", err)
	}
	purpose, err := readPurpose(conn)
	if err != nil {
		return err
	}
	if purpose == forPeer {
		w.answer(conn)
		w.drop(raw)
		return nil
	}
	data, err := readFrame(conn, maxHello)
	if err != nil {
		return err
	}
	h, err := decodeHello(data)
	if err != nil {
		return fmt.Errorf("reading the handshake: %w", err)
	}
	if err := w.greet(h); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return fmt.Errorf("accepting a connection: %w", err)
	}
	if !w.keep(raw, true) {
		return nil
	}
	select {
	case w.accepted <- inbound{tracked{conn, func() { w.drop(raw) }}}:
		return nil
	case <-w.cutOff:
		return errors.New("this node is disconnected from the cluster")
	}
}

// tracked is a connection that is removed from the wire when it is closed.
type tracked struct {
	net.Conn

	forget func()
}

func (t tracked) Close() error {
	err := t.Conn.Close()
	t.forget()
	return err
}

// inbound is an incoming connection of Raft. Every read error becomes io.EOF: the library logs all others as errors,
// but a connection may end at any moment.
type inbound struct{ tracked }

func (c inbound) Read(b []byte) (int, error) {
	n, err := c.tracked.Read(b)
	if err != nil {
		err = io.EOF
	}
	return n, err
}

// keep registers a connection, so that closing the wire closes it. If the wire is closed already, or Raft's
// connections are cut and this is one, keep closes it and returns false.
func (w *wire) keep(conn net.Conn, forRaft bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.isCutOff && forRaft {
		delete(w.conns, conn)
		_ = conn.Close() // nothing was sent on it
		return false
	}
	w.conns[conn] = forRaft
	return true
}

func (w *wire) drop(conn net.Conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.conns, conn)
	_ = conn.Close() // its request was answered, or never will be
}

// cut closes all connections of Raft, and prevents new ones. Requests of other nodes are still answered. On a nil wire it does nothing.
func (w *wire) cut() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isCutOff {
		return
	}
	w.isCutOff = true
	close(w.cutOff)
	for conn, raft := range w.conns {
		if raft {
			_ = conn.Close() // to end it is the purpose
		}
	}
}

// close closes the listener and all connections, and waits for the goroutines that use them.
func (w *wire) close() error {
	if w == nil {
		return nil
	}
	w.cut()
	w.mu.Lock()
	w.closed = true
	close(w.done)
	for conn := range w.conns {
		_ = conn.Close() // to end it is the purpose
	}
	w.mu.Unlock()
	err := w.listener.Close()
	w.group.Wait()
	if err != nil {
		return fmt.Errorf("closing the listener: %w", err)
	}
	return nil
}
