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
)

const (
	peerDialTimeout = 2 * time.Second
	// peerTimeout bounds a request whose context has no deadline.
	peerTimeout = 10 * time.Second
	// maxPeerTimeout bounds every request: an admin command may take 25 s on the leader.
	maxPeerTimeout = 28 * time.Second
)

// caller sends requests to other nodes. The requests are those of peer.go.
type caller struct {
	cfg     Config
	cluster func() string // ID of the cluster that this node belongs to; "" before it has joined one
}

// call sends a request to the node at an address and returns its answer.
func (c *caller) call(ctx context.Context, address string, kind question, body []byte) (_ []byte, err error) {
	limit := maxPeerTimeout
	if _, bounded := ctx.Deadline(); !bounded {
		limit = peerTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	dialing, stop := context.WithTimeout(ctx, peerDialTimeout)
	defer stop()
	conn, err := dialNode(dialing, c.cfg, address)
	if err != nil {
		return nil, fmt.Errorf("querying the node at %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // the answer was read, or will not come any more
	unhook := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer unhook()
	deadline, _ := ctx.Deadline()
	q := request{question: kind, cluster: c.cluster(), wait: max(time.Until(deadline), time.Millisecond), body: body}
	_, err = conn.Write(putFrame([]byte{forPeer, wireVersion}, q.bytes()))
	var data []byte
	if err == nil {
		data, err = readFrame(conn, maxFrame)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, fmt.Errorf("querying the node at %s: %w", address, errors.Join(context.Cause(ctx), err))
	case err != nil:
		return nil, fmt.Errorf("querying the node at %s: %w", address, refusalOf(err))
	}
	answer, err := decodeAnswer(data)
	if err != nil {
		return nil, fmt.Errorf("querying the node at %s: %w", address, err)
	}
	return answer, nil
}

// refusal is the error for a node that takes a connection and ends it without an answer. If it does so again and again, the TLS
// settings of the two nodes do not fit together.
type refusal struct{ err error }

func (r *refusal) Error() string { return r.err.Error() }
func (r *refusal) Unwrap() error { return r.err }

// refusalOf returns the refusal without what differs from one to the next of the same cause: nodes log each new reason.
func refusalOf(err error) *refusal {
	var op *net.OpError
	if errors.As(err, &op) { // it names a port that is new each time
		err = op.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(syscall.Errno)) {
		err = errors.New("connection closed")
	}
	return &refusal{err}
}

// info asks the node at an address for its nodeInfo.
func (c *caller) info(ctx context.Context, address string) (nodeInfo, error) {
	data, err := c.call(ctx, address, askNodeInfo, nil)
	if err != nil {
		return nodeInfo{}, err
	}
	w, err := decodeNodeInfo(data)
	if err != nil {
		return nodeInfo{}, fmt.Errorf("reading the identity of the node at %s: %w", address, err)
	}
	return w, nil
}

// poll asks the nodes at all addresses at once for their nodeInfo.
func (c *caller) poll(ctx context.Context, of []Peer) poll {
	ctx, cancel := context.WithTimeout(ctx, max(4*c.cfg.ElectionTimeout, peerDialTimeout))
	defer cancel()
	var (
		mu    sync.Mutex
		group sync.WaitGroup
		s     = poll{refusals: map[Peer]error{}}
	)
	for _, p := range of {
		group.Go(func() {
			w, err := c.info(ctx, p.Address)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				c.cfg.Logger.Debug("a node is unreachable", "node", p.ID, "err", err)
				s.missing = append(s.missing, p)
				if refused := new(refusal); errors.As(err, &refused) {
					s.refusals[p] = refused
				}
				return
			}
			s.replies = append(s.replies, reply{w, p})
		})
	}
	group.Wait()
	slices.SortFunc(s.replies, func(a, b reply) int { return strings.Compare(a.asked.ID, b.asked.ID) })
	slices.SortFunc(s.missing, func(a, b Peer) int { return strings.Compare(a.ID, b.ID) })
	return s
}

// poll holds the answers of the nodes that were asked, and the nodes that did not answer.
type poll struct {
	replies  []reply
	missing  []Peer
	refusals map[Peer]error // of those missing, the nodes that have ended the connection, and how
}

// reply is the answer of the node at the address of asked. That may be another node than the one expected there.
type reply struct {
	nodeInfo

	asked Peer
}

// Ask passes the payload to Config.Answer on the leader, which may be this node, and returns its answer. It fails
// with ErrNoLeader if no leader is known, and with ErrLeadershipLost if the node that was asked no longer leads.
func (n *Node) Ask(ctx context.Context, payload []byte) ([]byte, error) {
	answer, err := n.toLeader(ctx, askLeader, payload, func(*raft.Raft) ([]byte, error) { return n.reply(ctx, payload) })
	if err != nil {
		return nil, fmt.Errorf("querying the leader: %w", err)
	}
	return answer, nil
}

// AskNode passes the payload to Config.Answer on a member, whether or not it leads, and returns its answer.
func (n *Node) AskNode(ctx context.Context, id string, payload []byte) ([]byte, error) {
	if id == n.cfg.ID {
		return n.reply(ctx, payload)
	}
	r, err := n.running()
	if err != nil {
		return nil, fmt.Errorf("querying node %q: %w", id, err)
	}
	m, ok := newest(n.moves.members(r), id)
	if !ok {
		return nil, fmt.Errorf("querying node %q: %w", id, ErrNotMember)
	}
	address, _ := splitAddress(m.Address)
	answer, err := n.caller.call(ctx, address, askMember, payload)
	if err != nil {
		return nil, fmt.Errorf("querying node %q: %w", id, err)
	}
	return answer, nil
}

// toLeader calls here if this node leads, else sends the request to the leader.
func (n *Node) toLeader(ctx context.Context, kind question, body []byte, here func(*raft.Raft) ([]byte, error)) ([]byte, error) {
	r, err := n.running()
	if err != nil {
		return nil, err
	}
	if r.State() == raft.Leader {
		return here(r)
	}
	member, _ := r.LeaderWithID()
	if member == "" {
		return nil, ErrNoLeader
	}
	address, _ := splitAddress(member)
	return n.caller.call(ctx, address, kind, body)
}

// newest returns the incarnation of a node that was added last.
func newest(members []raft.Server, node string) (raft.Server, bool) {
	for _, v := range slices.Backward(members) {
		if nodeOf(v.ID) == node {
			return v, true
		}
	}
	return raft.Server{}, false
}
