package raftstate

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// stream implements raft.StreamLayer on top of the mux.
type stream struct {
	mux              *mux
	addressOverrides *addressOverrides
	from             func() (cluster string, member raft.ServerID)
	closed           chan struct{}
}

// Accept returns the next connection of a Raft peer. The handshake has already verified that the
// connection is meant for this node and its current data directory.
func (s *stream) Accept() (net.Conn, error) {
	select {
	case conn := <-s.mux.accepted:
		return conn, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Dial returns a connection to a member that follows the member's address.
func (s *stream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := s.dial(to, timeout)
	if err != nil {
		return nil, err
	}

	reopen := func() (net.Conn, error) {
		// The handshake has no response, so ask first: a wrong DNS record or a rejected certificate
		// must not end a working connection. A node that replaces the member asks to join.
		address, incarnation := splitAddress(s.addressOverrides.currentAddress(to))
		if info, err := s.mux.identify(address); err != nil || info.incarnation != incarnation {
			return nil, cmp.Or(err, redial.ErrOtherServer)
		}
		return s.dial(to, timeout)
	}
	return &renewingConn{Conn: conn, dialed: time.Now(), reopen: reopen}, nil
}

// dial connects to a member. The handshake names the member's data directory ID, so a different
// node at the same address rejects the connection. dial retries until the timeout, because after
// each failed Dial the Raft library backs off exponentially, up to ten seconds. That would delay
// replication to a node that has just come back, as in a rolling restart.
func (s *stream) dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if _, incarnation := splitAddress(to); incarnation == pendingDataDirID {
		return nil, errors.New("the node was added to the cluster but has not joined yet")
	}

	deadline := time.Now().Add(timeout)
	for {
		address, incarnation := splitAddress(s.addressOverrides.currentAddress(to))
		conn, err := s.mux.dial(address, time.Until(deadline))
		if err == nil {
			return s.sendRaftHandshake(conn, incarnation, deadline)
		}

		pause := redialAfter
		if IsRefusal(err) || errors.As(err, new(*hangUpError)) { // a handshake costs both nodes CPU time
			pause = s.mux.cfg.ElectionTimeout
		}
		if time.Until(deadline) < pause {
			return nil, err
		}
		select {
		case <-time.After(pause):
		case <-s.mux.cutOff:
			return nil, errors.Join(err, net.ErrClosed)
		}
	}
}

func (s *stream) sendRaftHandshake(conn net.Conn, incarnation string, deadline time.Time) (net.Conn, error) {
	cluster, member := s.from()
	h := raftHandshake{cluster: cluster, incarnation: incarnation, from: string(member)}

	err := conn.SetDeadline(deadline)
	if err == nil {
		_, err = conn.Write(appendFrame([]byte{forRaft}, h.encode()))
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	if !s.mux.trackConn(conn, true) {
		return nil, net.ErrClosed
	}
	return trackedConn{conn, func() { s.mux.closeConn(conn) }}, nil
}

// Close closes all connections of Raft. The library calls it once.
func (s *stream) Close() error {
	s.mux.closeRaftConns()
	close(s.closed)
	return nil
}

// Addr returns the address of this member in the Raft configuration.
func (s *stream) Addr() net.Addr { return memberAddr(s.mux.self) }

type memberAddr raft.ServerAddress

func (memberAddr) Network() string  { return "tcp" }
func (a memberAddr) String() string { return string(a) }

// After the gate's handshake, the dialer sends one byte, the connection type. Frames follow, each a
// four-byte big-endian length and a payload. On a Raft connection, the dialer sends one frame, a
// raftHandshake, and then hands the connection to the Raft library.
const (
	forRaft = 'R'
	forPeer = 'P'
)

const (
	maxHandshakeFrame = 1 << 10
	maxFrame          = 16 << 20
	maxAnswerFrame    = 64 << 20 // the full status takes up to 1 KB for each table
)

// raftHandshake is the first frame of a Raft connection. It contains the ID of the data directory
// (`incarnation`) that the dialer expects to reach. The ID is needed because the listening node may
// have lost its data directory, or a different node may have taken over the address.
type raftHandshake struct {
	cluster     string
	incarnation string // of the node that is called
	from        string // member ID of the caller
}

func (h raftHandshake) encode() []byte {
	b := codec.PutString(nil, h.cluster)
	b = codec.PutString(b, h.incarnation)
	return codec.PutString(b, h.from)
}

func decodeRaftHandshake(data []byte) (raftHandshake, error) {
	r := &codec.Reader{Rest: data}
	h := raftHandshake{cluster: r.Text(), incarnation: r.Text(), from: r.Text()}
	return h, r.CheckFullyDecoded()
}

func readRaftHandshake(from io.Reader) (raftHandshake, error) {
	data, err := readFrame(from, maxHandshakeFrame)
	if err != nil {
		return raftHandshake{}, err
	}
	h, err := decodeRaftHandshake(data)
	if err != nil {
		return raftHandshake{}, fmt.Errorf("reading the handshake: %w", err)
	}
	return h, nil
}

// appendFrame appends a frame.
func appendFrame(b, payload []byte) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(payload))), payload...)
}

// readFrame reads one frame, and no byte after it.
func readFrame(from io.Reader, limit uint32) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(from, length[:]); err != nil {
		return nil, fmt.Errorf("reading a frame: %w", err)
	}

	n := binary.BigEndian.Uint32(length[:])
	if n > limit {
		return nil, fmt.Errorf("reading a frame of %d bytes: at most %d are allowed", n, limit)
	}

	payload := make([]byte, n)
	if _, err := io.ReadFull(from, payload); err != nil {
		return nil, fmt.Errorf("reading a frame: %w", err)
	}
	return payload, nil
}

// readConnType returns forRaft or forPeer.
func readConnType(from io.Reader) (byte, error) {
	connType, err := readByte(from)
	if err != nil {
		return 0, fmt.Errorf("reading the connection type: %w", err)
	}
	if connType != forRaft && connType != forPeer {
		return 0, errNotANode
	}
	return connType, nil
}

func readByte(from io.Reader) (byte, error) {
	var one [1]byte
	_, err := io.ReadFull(from, one[:])
	return one[0], err
}

const (
	connectionsPerPeer = 3
	// rpcTimeout bounds a Raft RPC to an unresponsive node. Elections react to a lost connection
	// much sooner.
	rpcTimeout = 5 * time.Second
)

// closableTransport is a raft.Transport that can be closed.
type closableTransport interface {
	raft.Transport
	raft.WithClose
}

// newTransport returns the Raft transport. A single node without an address gets an in-memory
// loopback transport.
func (n *Node) newTransport(s *storage, w *mux) closableTransport {
	if w == nil {
		address, t := raft.NewInmemTransport(serverAddress(n.cfg.ID, s.incarnation))
		t.Connect(address, t)
		return t
	}

	from := func() (string, raft.ServerID) { return s.clusterID(), serverID(n.cfg.ID, s.incarnation) }
	conns := &stream{mux: w, addressOverrides: &n.addressOverrides, from: from, closed: make(chan struct{})}
	return newNetworkTransport(conns, newLogAdapter(n.cfg.Logger))
}

// newNetworkTransport returns a transport with pipelining disabled. With the default of two RPCs in
// flight, a rejected AppendEntries can deadlock the pipeline (raft 1.7.3: pipelineDecode exits, and
// pipelineSend blocks without noticing). The peer then receives no more entries, and the leader
// cannot shut down. See https://github.com/hashicorp/raft/issues/612 for the symptom, and
// https://github.com/grafana/pyroscope/pull/5518 for an analysis.
func newNetworkTransport(s raft.StreamLayer, log hclog.Logger) *raft.NetworkTransport {
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          s,
		MaxPool:         connectionsPerPeer,
		MaxRPCsInFlight: 1,
		Timeout:         rpcTimeout,
		Logger:          log,
	})
}
