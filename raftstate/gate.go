package raftstate

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

// gate does the handshake of every connection between nodes. It lets only those pass whose other
// end has this node's token and format, and remembers the others.
type gate struct {
	cfg       Config
	keyring   keyring
	throwaway *tls.Config // the listener's certificate without Config.TLS
	// identifyMember returns the ID of the node that has sent h, if that is a member of this node's
	// cluster, and h is meant for this data directory.
	identifyMember func(h raftHandshake) (id string, ok bool)

	callers      handshake.Refusals // by host
	callees      handshake.Refusals // by address
	olderMembers handshake.Refusals // by node ID: see recordUnnumberedCaller
}

// open must be called before any connection is made.
func (g *gate) open(s *storage) (err error) {
	if g.throwaway, err = handshake.Throwaway(); err != nil {
		return err
	}
	return g.keyring.open(g.cfg, s)
}

// call does the caller's handshake with the node at an address. It closes raw if that fails.
func (g *gate) call(ctx context.Context, raw net.Conn, address string) (_ *handshake.Conn, err error) {
	defer func() {
		if err != nil {
			_ = raw.Close() // it has carried no request
		}
	}()

	side := handshake.Side{Keys: g.keyring.all(), Format: g.cfg.Format}
	if g.cfg.TLS != nil {
		if side.TLS, err = g.cfg.TLS.clientConfig(address); err != nil {
			return nil, err
		}
	}

	conn, err := g.checkFormat(side.Call(ctx, raw))
	switch {
	case err == nil:
		return conn, nil
	case ctx.Err() != nil:
		return nil, err
	case !IsRefusal(err):
		return nil, newHangUpError(err, false)
	}

	if g.callees.Record(handshake.Refusal{Who: address, Reason: err}) {
		g.cfg.Logger.WarnContext(ctx, "another node and this node refuse each other", "address", address,
			"err", RefusalFault("the node at "+address, g.cfg.ID, err))
	}
	return nil, err
}

// accept does the listener's handshake.
func (g *gate) accept(ctx context.Context, raw net.Conn) (_ *handshake.Conn, err error) {
	side := handshake.Side{Keys: g.keyring.all(), Format: g.cfg.Format, TLS: g.throwaway}
	if g.cfg.TLS != nil {
		if side.TLS, err = g.cfg.TLS.serverConfig(); err != nil {
			return nil, err
		}
	}

	conn, err := g.checkFormat(side.Accept(ctx, raw))
	if other, ok := errors.AsType[*handshake.OtherProtocolError](err); ok {
		err = g.recordUnnumberedCaller(other.Conn)
	}

	host := handshake.HostOf(raw.RemoteAddr().String())
	if IsRefusal(err) && g.callers.Record(handshake.Refusal{Who: host, Reason: err}) {
		g.cfg.Logger.WarnContext(ctx, "refused a connection from another node", "from", host,
			"err", RefusalFault("the node at "+host, g.cfg.ID, err))
	}
	return conn, err
}

func (g *gate) checkFormat(conn *handshake.Conn, err error) (*handshake.Conn, error) {
	if err == nil && conn.PeerFormat != g.cfg.Format {
		return nil, format.MismatchError{Ours: g.cfg.Format, Theirs: conn.PeerFormat}
	}
	return conn, err
}

// recordUnnumberedCaller returns why a caller without the handshake is refused. Up to v0.11.0, a
// node began with the connection type and the byte 1, and on a Raft connection, with a
// raftHandshake. Such a node hangs up when it is called, so this greeting is the only evidence of
// its release.
func (g *gate) recordUnnumberedCaller(conn net.Conn) error {
	connType, err := readConnType(conn)
	if err != nil {
		return err
	}
	if version, err := readByte(conn); err != nil || version != 1 {
		return errNotANode
	}

	older := format.MismatchError{Ours: g.cfg.Format, Theirs: format.Unnumbered}
	if connType != forRaft {
		return older
	}

	h, err := readRaftHandshake(conn)
	if err != nil {
		return err
	}
	if id, ok := g.identifyMember(h); ok {
		g.olderMembers.Record(handshake.Refusal{Who: id, Reason: older})
	}
	return older
}

// explain replaces a member's hang-up with its cause, if that member's old greeting keeps arriving.
func (g *gate) explain(id string, err error) error {
	if !errors.As(err, new(*hangUpError)) {
		return err
	}
	for _, r := range g.olderMembers.Within(g.callInterval()) {
		if r.Who == id {
			return &dialError{r.Reason}
		}
	}
	return err
}

// callInterval is the longest time between two calls of a node that leads, or seeks a leader.
func (g *gate) callInterval() time.Duration {
	return max(leaderlessTimeouts*g.cfg.ElectionTimeout, StallTimeout)
}

// refusedCaller returns one of the callers that keep being refused, and always the same one.
func (g *gate) refusedCaller() (handshake.Refusal, bool) {
	recent := g.callers.Within(g.callInterval())
	if len(recent) == 0 {
		return handshake.Refusal{}, false
	}
	return slices.MinFunc(recent, handshake.Refusal.Compare), true
}

// accepts reports whether the key of an open connection is still valid.
func (g *gate) accepts(conn *handshake.Conn) bool { return slices.Contains(g.keyring.all(), conn.Key) }

var errNotANode = errors.New("the remote end is not a kafkasync node")
