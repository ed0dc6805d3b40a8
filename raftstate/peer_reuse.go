package raftstate

import (
	"context"
	"net"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// A follower forwards several requests a second to the leader, so it keeps those connections. All
// other requests are rare, and also serve to find out what a new connection reaches.
//
// Before a further request, the caller sends the byte forPeer, and the leader echoes it. If the
// leader has gone meanwhile, the caller thus knows that its request was not executed.

// keptConnTimeout is how long a node waits for a further request on a connection.
const keptConnTimeout = redial.MaxAge

// peerConn is the caller's end of a connection for peer requests.
type peerConn struct {
	*handshake.Conn

	address string
	epoch   uint64 // see redial.Idle; 0 if the connection is not to be kept
}

// connect returns a connection on which the node awaits a request of the given kind.
func (c *peerClient) connect(ctx context.Context, address string, kind requestKind) (*peerConn, error) {
	ctx, cancel := context.WithTimeout(ctx, StallTimeout)
	defer cancel()

	var epoch uint64
	if kind == askLeader {
		var kept *peerConn
		if kept, epoch = c.takeKeptConn(ctx, address); kept != nil {
			return kept, nil
		}
	}

	conn, err := c.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write([]byte{forPeer}); err != nil {
		_ = conn.Close() // it has carried no request
		return nil, newHangUpError(err, false)
	}
	return &peerConn{conn, address, epoch}, nil
}

// takeKeptConn returns a kept connection that works, or else the epoch for a new one.
func (c *peerClient) takeKeptConn(ctx context.Context, address string) (_ *peerConn, epoch uint64) {
	for {
		kept, epoch := c.kept.Take()
		if kept == nil || kept.address == address && kept.announceRequest(ctx) {
			return kept, epoch
		}

		_ = kept.Close()  // it has carried no further request
		c.kept.End(epoch) // the others are of no more use either
	}
}

// announceRequest reports whether the node awaits a further request.
func (c *peerConn) announceRequest(ctx context.Context) bool {
	unhook := interruptWhenDone(ctx, c)

	_, err := c.Write([]byte{forPeer})
	if err == nil {
		_, err = readConnType(c)
	}
	return unhook() && err == nil
}

// release keeps or closes a connection after a request.
func (c *peerClient) release(conn *peerConn, usable bool) {
	if usable && conn.epoch != 0 {
		c.kept.Put(conn, conn.epoch)
		return
	}
	_ = conn.Close() // the response has been read or abandoned
}

// interruptWhenDone fails the reads and writes of a connection once ctx ends. unhook reports
// whether the connection was spared.
func interruptWhenDone(ctx context.Context, conn net.Conn) (unhook func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}

// awaitFurtherRequest reports whether the caller has announced another request, and still has a
// valid token.
func (m *mux) awaitFurtherRequest(conn *handshake.Conn) bool {
	if conn.SetDeadline(time.Now().Add(keptConnTimeout)) != nil {
		return false
	}
	if connType, err := readConnType(conn); err != nil || connType != forPeer || !m.gate.accepts(conn) {
		return false
	}

	if conn.SetDeadline(time.Now().Add(handshakeTimeout)) != nil {
		return false
	}
	_, err := conn.Write([]byte{forPeer})
	return err == nil
}
