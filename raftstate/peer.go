package raftstate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// The peer protocol carries one request at a time: see also peer_reuse.go. The request frame holds
// the request's kind, the caller's cluster ID ("" if none yet), the caller's timeout in
// milliseconds, and a body. The response frame holds a status byte and a body.

// requestKind identifies a request on the wire. The comment on each value says which node serves
// the request, and how.
type requestKind byte

const (
	askNodeInfo      requestKind = 1 + iota // any node: its nodeInfo, see node_info.go
	askJoin                                 // the leader: admit the caller, or store its new address
	askSetDelayRules                        // the leader: register the caller's delay rules
	askAdd                                  // the leader: AddMember
	askRemove                               // the leader: RemoveMember
	askTransfer                             // the leader: TransferLeadership
	askLeader                               // the leader: Config.Answer
	askProcessID                            // any node: its member ID, and Node.process
	askNamedMember                          // the node that it names: Config.Answer, see peer_named.go
)

// status is the first byte of a response.
type status byte

const (
	statusOK        status = iota // followed by the answer
	statusFailed                  // followed by the error's text
	statusNotLeader               // followed by the error's text
	statusFault                   // followed by a kafkasync.Fault
	statusNotMember               // followed by the error's text
)

// request is a request from one node to another.
type request struct {
	kind    requestKind
	cluster string
	wait    time.Duration
	body    []byte
}

func (r request) encode() []byte {
	b := codec.PutString([]byte{byte(r.kind)}, r.cluster)
	return append(codec.PutInt(b, r.wait.Milliseconds()), r.body...)
}

func decodeRequest(data []byte) (request, error) {
	r := &codec.Reader{Rest: data}
	q := request{kind: requestKind(r.Byte()), cluster: r.Text(), wait: time.Duration(r.Int()) * time.Millisecond}
	if r.Failed || q.wait <= 0 {
		return request{}, codec.ErrMalformed
	}
	q.body = r.Rest
	return q, nil
}

func encodeAnswer(body []byte, err error) []byte {
	var fault *kafkasync.Fault
	switch {
	case err == nil:
		return append([]byte{byte(statusOK)}, body...)
	case errors.As(err, &fault):
		cause := ""
		if fault.Err != nil {
			cause = fault.Err.Error()
		}
		b := codec.PutString([]byte{byte(statusFault), byte(fault.Class)}, fault.What)
		b = codec.PutString(b, fault.Risk)
		b = codec.PutString(b, fault.Fix)
		return codec.PutString(b, cause)
	case errors.Is(err, ErrLeadershipLost):
		return codec.PutString([]byte{byte(statusNotLeader)}, err.Error())
	case errors.Is(err, ErrNotMember):
		return codec.PutString([]byte{byte(statusNotMember)}, err.Error())
	default:
		return codec.PutString([]byte{byte(statusFailed)}, err.Error())
	}
}

func decodeAnswer(data []byte) ([]byte, error) {
	r := &codec.Reader{Rest: data}
	switch s := status(r.Byte()); s {
	case statusOK:
		if r.Failed {
			return nil, codec.ErrMalformed
		}
		return r.Rest, nil
	case statusFault:
		f := &kafkasync.Fault{Class: kafkasync.Class(r.Byte()), What: r.Text(), Risk: r.Text(), Fix: r.Text()}
		if cause := r.Text(); cause != "" {
			f.Err = errors.New(cause)
		}
		return nil, errors.Join(r.CheckFullyDecoded(), f)
	case statusNotLeader:
		return nil, decodeRemoteError(r, ErrLeadershipLost)
	case statusNotMember:
		return nil, decodeRemoteError(r, ErrNotMember)
	case statusFailed:
		text := r.Text()
		return nil, errors.Join(r.CheckFullyDecoded(), errors.New(text))
	default:
		return nil, fmt.Errorf("decoding a response with the unknown status %d: %w", s, codec.ErrMalformed)
	}
}

// decodeRemoteError decodes another node's error so that it wraps the given sentinel error.
func decodeRemoteError(r *codec.Reader, sentinel error) error {
	text := strings.TrimPrefix(r.Text(), sentinel.Error())
	return errors.Join(r.CheckFullyDecoded(), fmt.Errorf("%w%s", sentinel, text))
}

// serveRequest reads and answers one request.
func (n *Node) serveRequest(ctx context.Context, conn net.Conn) error {
	data, err := readFrame(conn, maxFrame)
	if err != nil {
		return fmt.Errorf("reading a request: %w", err)
	}
	q, err := decodeRequest(data)
	if err != nil {
		return fmt.Errorf("reading a request: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, min(q.wait, maxPeerTimeout))
	defer cancel()
	if err := conn.SetDeadline(time.Now().Add(min(q.wait, maxPeerTimeout))); err != nil {
		return fmt.Errorf("setting the timeout of a request: %w", err)
	}

	body, err := n.handlePeerRequest(ctx, q)
	out := encodeAnswer(body, err)
	if len(out) > maxAnswerFrame {
		out = encodeAnswer(nil, fmt.Errorf("the response has %d bytes, but the maximum is %d", len(out), maxAnswerFrame))
	}
	if _, err := conn.Write(appendFrame(nil, out)); err != nil {
		return fmt.Errorf("responding to a request: %w", err)
	}
	return nil
}

// handlePeerRequest executes a request of another node and returns the answer's body.
func (n *Node) handlePeerRequest(ctx context.Context, q request) ([]byte, error) {
	if q.kind == askNodeInfo {
		w, err := n.ownNodeInfo()
		if err != nil {
			return nil, err
		}
		return w.encode(), nil
	}

	if q.kind == askNamedMember {
		return n.answerIfNamed(ctx, q)
	}

	if err := n.checkCluster(q); err != nil {
		return nil, err
	}
	if q.kind == askProcessID {
		return codec.PutString(codec.PutString(nil, string(n.memberID())), n.processID), nil
	}

	r, err := n.raftIfLeader()
	if err != nil {
		return nil, err
	}

	body := &codec.Reader{Rest: q.body}
	switch q.kind {
	case askLeader:
		return n.callRequestHandler(ctx, q.body)
	case askJoin:
		id := body.Text()
		incarnation := body.Text()
		address := body.Text()
		if err := body.CheckFullyDecoded(); err != nil {
			return nil, err
		}
		return codec.PutString(nil, n.localClusterID()), n.membership.admitNode(ctx, r, id, incarnation, address)
	case askSetDelayRules:
		return nil, n.saveForwardedDelayRules(ctx, q.body)
	case askAdd:
		p := Peer{ID: body.Text(), Address: body.Text()}
		if err := body.CheckFullyDecoded(); err != nil {
			return nil, err
		}
		return nil, n.membership.add(ctx, r, p)
	case askRemove:
		id := body.Text()
		if err := body.CheckFullyDecoded(); err != nil {
			return nil, err
		}
		return nil, n.removeMember(ctx, r, id)
	case askTransfer:
		to := body.Text()
		if err := body.CheckFullyDecoded(); err != nil {
			return nil, err
		}
		return nil, n.requestLeadershipTransfer(ctx, to)
	default:
		return nil, fmt.Errorf("reading a request of the unknown kind %d: %w", q.kind, codec.ErrMalformed)
	}
}

// checkCluster rejects a request from another cluster. Only a node that joins may have none.
func (n *Node) checkCluster(q request) error {
	if own := n.localClusterID(); q.cluster != own && (q.kind != askJoin || q.cluster != "") {
		return fmt.Errorf("this node belongs to cluster %q, but the request is for cluster %q", own, q.cluster)
	}
	return nil
}

func (n *Node) callRequestHandler(ctx context.Context, payload []byte) ([]byte, error) {
	if n.cfg.Answer == nil {
		return nil, errors.New("this node does not accept requests from other nodes")
	}
	return n.cfg.Answer(ctx, payload)
}

// checkRaftHandshake rejects a Raft connection that is not meant for this node. If this node has
// not joined a cluster yet, a valid handshake shows that a leader has admitted the node. The node
// then adopts the leader's cluster ID and stops searching for a cluster.
func (n *Node) checkRaftHandshake(h raftHandshake) error {
	n.mu.Lock()
	s := n.storage
	r := n.raft
	n.mu.Unlock()

	switch {
	case s == nil || h.incarnation != s.incarnation:
		select {
		case n.staleCallers <- nodeIDOf(raft.ServerID(h.from)):
		default: // one is enough
		}
		return fmt.Errorf("member %s expects this node to have a different data directory; the directory may have been replaced", h.from)
	case r != nil && h.cluster != s.clusterID():
		return fmt.Errorf("member %s belongs to cluster %s, but this node belongs to a different cluster", h.from, h.cluster)
	case r != nil:
		return nil
	}

	if err := s.setClusterID(h.cluster); err != nil {
		return err
	}
	// Wake joinOrBootstrap, so that this node starts Raft. The leader's incoming connection waits
	// until Raft is running.
	n.admit.Do(func() { close(n.admitted) })
	return nil
}

// identifyMember implements gate.identifyMember.
func (n *Node) identifyMember(h raftHandshake) (id string, ok bool) {
	own, err := n.ownNodeInfo()
	isSender := func(m raft.Server) bool { return string(m.ID) == h.from }

	ok = err == nil && h.cluster == own.cluster && h.incarnation == own.incarnation && slices.ContainsFunc(own.members, isSender)
	return nodeIDOf(raft.ServerID(h.from)), ok
}

// raftIfLeader returns the Raft instance; it fails with ErrLeadershipLost on a node that does not
// lead.
func (n *Node) raftIfLeader() (*raft.Raft, error) {
	r, err := n.raftIfRunning()
	if err != nil {
		return nil, err
	}
	if r.State() != raft.Leader {
		return nil, ErrLeadershipLost
	}
	return r, nil
}

// raftIfRunning returns the Raft instance; it fails with ErrStopped on a node that has not opened,
// or has closed.
func (n *Node) raftIfRunning() (*raft.Raft, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.raft == nil || n.phase == closed {
		return nil, ErrStopped
	}
	return n.raft, nil
}
