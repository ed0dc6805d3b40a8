package raftstate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// StallTimeout is how long a node must be silent before a decision may rest on its absence. It
// outlasts a stall of the machine that asks, or of the one that answers.
const StallTimeout = 2*time.Second + wait.MaxStall

const (
	// pollTimeout bounds one round of a poll that is repeated until it succeeds.
	pollTimeout = 2 * time.Second
	// peerTimeout bounds a request whose context has no deadline.
	peerTimeout = 10 * time.Second
	// maxPeerTimeout bounds every request: an admin command may take 25 s on the leader.
	maxPeerTimeout = 28 * time.Second
)

// peerClient sends peer protocol requests (see peer.go) to other nodes.
type peerClient struct {
	cfg     Config
	gate    *gate
	cluster func() string // this node's cluster ID; "" before it has joined a cluster

	kept redial.Idle[*peerConn] // to the leader: see peer_reuse.go
}

// call sends a request to the node at an address and returns its answer.
func (c *peerClient) call(ctx context.Context, address string, kind requestKind, body []byte) ([]byte, error) {
	data, _, err := c.exchange(ctx, address, kind, body)
	if err != nil {
		return nil, err
	}
	return decodeAnswerFrom(address, data)
}

// exchange sends a request to the node at an address and returns the encoded response. See
// handshake.Conn for sameToken.
func (c *peerClient) exchange(
	ctx context.Context, address string, kind requestKind, body []byte,
) (data []byte, sameToken bool, err error) {
	limit := maxPeerTimeout
	if _, bounded := ctx.Deadline(); !bounded {
		limit = peerTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	conn, err := c.connect(ctx, address, kind)
	if err != nil {
		return nil, false, fmt.Errorf("querying the node at %s: %w", address, &dialError{err})
	}

	unhook := interruptWhenDone(ctx, conn)
	defer func() { c.release(conn, unhook() && err == nil) }()

	deadline, _ := ctx.Deadline()
	q := request{kind: kind, cluster: c.cluster(), wait: max(time.Until(deadline), time.Millisecond), body: body}
	_, err = conn.Write(appendFrame(nil, q.encode()))
	if err == nil {
		data, err = readFrame(conn, maxAnswerFrame)
	}

	switch {
	case err != nil && ctx.Err() != nil:
		return nil, false, fmt.Errorf("querying the node at %s: %w", address, errors.Join(context.Cause(ctx), err))
	case err != nil:
		return nil, false, fmt.Errorf("querying the node at %s: %w", address, newHangUpError(err, true))
	}
	return data, conn.SameToken, nil
}

func (c *peerClient) dial(ctx context.Context, address string) (*handshake.Conn, error) {
	raw, err := c.cfg.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return c.gate.call(ctx, raw, address)
}

func decodeAnswerFrom(address string, data []byte) ([]byte, error) {
	answer, err := decodeAnswer(data)
	if err != nil {
		return nil, fmt.Errorf("querying the node at %s: %w", address, err)
	}
	return answer, nil
}

// dialError matches ErrNotSent, and has the text of its cause.
type dialError struct{ err error }

func (d *dialError) Error() string        { return d.err.Error() }
func (d *dialError) Unwrap() error        { return d.err }
func (d *dialError) Is(target error) bool { return target == ErrNotSent }

// hangUpError means that a node accepted a connection and closed it without responding. If that
// keeps happening, see ErrHungUp.
type hangUpError struct {
	err  error
	sent bool // the node may have received a request
}

func (e *hangUpError) Error() string { return e.err.Error() }
func (e *hangUpError) Unwrap() error { return e.err }

func (e *hangUpError) Is(target error) bool {
	if e.sent {
		return target == ErrNoResponse
	}
	return target == ErrHungUp
}

// newHangUpError strips from err the details that vary between attempts. Nodes log every change of
// the error text, so one cause must always produce the same text.
func newHangUpError(err error, sent bool) *hangUpError {
	if op, ok := errors.AsType[*net.OpError](err); ok { // its text contains an ephemeral port
		err = op.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(syscall.Errno)) {
		err = errors.New("connection closed")
	}
	return &hangUpError{err, sent}
}

// fetchNodeInfo asks the node at an address for its nodeInfo.
func (c *peerClient) fetchNodeInfo(ctx context.Context, address string) (nodeInfo, error) {
	data, sameToken, err := c.exchange(ctx, address, askNodeInfo, nil)
	if err == nil {
		data, err = decodeAnswerFrom(address, data)
	}
	if err != nil {
		return nodeInfo{}, err
	}

	w, err := decodeNodeInfo(data)
	if err != nil {
		return nodeInfo{}, fmt.Errorf("reading the identity of the node at %s: %w", address, err)
	}
	w.sameToken = sameToken
	return w, nil
}

// pollNodes requests the nodeInfo of the given nodes concurrently.
func (c *peerClient) pollNodes(ctx context.Context, peers []Peer) pollResult {
	return c.pollNodesWithTimeout(ctx, pollTimeout, peers)
}

// pollNodesWithTimeout is like pollNodes. A long election timeout extends the given timeout.
func (c *peerClient) pollNodesWithTimeout(ctx context.Context, timeout time.Duration, peers []Peer) pollResult {
	ctx, cancel := context.WithTimeout(ctx, max(4*c.cfg.ElectionTimeout, timeout))
	defer cancel()

	var (
		mu    sync.Mutex
		group sync.WaitGroup
		s     = pollResult{hangUps: map[Peer]error{}, refusals: map[Peer]error{}, standIns: map[Peer]string{}}
	)

	for _, p := range peers {
		group.Go(func() {
			w, err := c.fetchNodeInfo(ctx, p.Address)
			err = c.gate.explain(p.ID, err)

			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				c.cfg.Logger.Debug("a node is unreachable", "node", p.ID, "err", err)
				s.missing = append(s.missing, p)
				if refused := new(hangUpError); errors.As(err, &refused) {
					s.hangUps[p] = refused
				}
				if reason := refusalIn(err); reason != nil {
					s.refusals[p] = reason
				}
			case w.id != p.ID:
				s.missing = append(s.missing, p)
				s.standIns[p] = w.id
			default:
				s.replies = append(s.replies, reply{w, p})
			}
		})
	}
	group.Wait()

	slices.SortFunc(s.replies, func(a, b reply) int { return strings.Compare(a.asked.ID, b.asked.ID) })
	slices.SortFunc(s.missing, func(a, b Peer) int { return strings.Compare(a.ID, b.ID) })
	return s
}

// pollResult holds the replies to a poll, and the nodes that did not respond.
type pollResult struct {
	replies []reply
	missing []Peer
	hangUps map[Peer]error // missing nodes that closed the connection, with the error
	// refusals holds the missing nodes that have another token or format: see refusalIn.
	refusals map[Peer]error
	// standIns holds the missing nodes at whose address another node responded, with that node's
	// ID.
	standIns map[Peer]string
}

// reply is the response to a poll from the node that was asked.
type reply struct {
	nodeInfo

	asked Peer
}

// AskLeader passes the payload to Config.Answer on the leader, which may be this node, and returns
// its answer. It fails with ErrNoLeader if no leader is known, and with ErrLeadershipLost if the
// node that was asked no longer leads.
func (n *Node) AskLeader(ctx context.Context, payload []byte) ([]byte, error) {
	answer, err := n.runOnLeader(ctx, askLeader, payload, func(*raft.Raft) ([]byte, error) { return n.callRequestHandler(ctx, payload) })
	if err != nil {
		return nil, fmt.Errorf("querying the leader: %w", err)
	}
	return answer, nil
}

// AskNode passes the payload to Config.Answer on a member, whether or not it leads, and returns its
// answer. No other node answers in its place: see OtherNodeError.
func (n *Node) AskNode(ctx context.Context, id string, payload []byte) ([]byte, error) {
	if id == n.cfg.ID {
		return n.callRequestHandler(ctx, payload)
	}

	r, err := n.raftIfRunning()
	if err != nil {
		return nil, fmt.Errorf("querying node %q: %w", id, err)
	}
	m, ok := newestMemberOfNode(n.addressOverrides.membersWithCurrentAddresses(r), id)
	if !ok {
		return nil, fmt.Errorf("querying node %q: %w", id, ErrNotMember)
	}

	answer, err := n.caller.callMember(ctx, peerOf(m), payload)
	if errors.As(err, new(*OtherNodeError)) {
		n.addressOverrides.current.Store(false)
	}
	if err != nil {
		return nil, fmt.Errorf("querying node %q: %w", id, err)
	}
	return answer, nil
}

// runOnLeader calls local if this node is the leader, and otherwise forwards the request to the
// leader.
func (n *Node) runOnLeader(ctx context.Context, kind requestKind, body []byte, local func(*raft.Raft) ([]byte, error)) ([]byte, error) {
	r, err := n.raftIfRunning()
	if err != nil {
		return nil, err
	}
	if r.State() == raft.Leader {
		return local(r)
	}

	member, _ := r.LeaderWithID()
	if member == "" {
		return nil, ErrNoLeader
	}
	address, _ := splitAddress(member)
	return n.caller.call(ctx, address, kind, body)
}

// newestMemberOfNode returns the most recently added Raft member of a node. A node that
// has replaced its data directory can briefly have several.
func newestMemberOfNode(members []raft.Server, node string) (raft.Server, bool) {
	for _, v := range slices.Backward(members) {
		if nodeIDOf(v.ID) == node {
			return v, true
		}
	}
	return raft.Server{}, false
}
