package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// An address does not identify a node: pods swap their IP addresses, and DNS lags behind. So the
// body of askNamedMember is the ID of the node that is meant, followed by the payload. The node
// that receives it always responds with statusOK and its own ID. If it is the node that is meant,
// the encoded answer follows.

// answerIfNamed returns the response to askNamedMember.
func (n *Node) answerIfNamed(ctx context.Context, q request) ([]byte, error) {
	r := &codec.Reader{Rest: q.body}
	meant := r.Text()
	if r.Failed {
		return nil, codec.ErrMalformed
	}

	response := codec.PutString(nil, n.cfg.ID)
	if meant != n.cfg.ID {
		return response, nil
	}
	if err := n.checkCluster(q); err != nil {
		return append(response, encodeAnswer(nil, err)...), nil
	}
	return append(response, encodeAnswer(n.callRequestHandler(ctx, r.Rest))...), nil
}

// callMember passes the payload to Config.Answer on a node. If another node has its address, the
// payload is not executed, and the error is an OtherNodeError.
func (c *peerClient) callMember(ctx context.Context, p Peer, payload []byte) ([]byte, error) {
	response, err := c.call(ctx, p.Address, askNamedMember, append(codec.PutString(nil, p.ID), payload...))
	if err != nil {
		return nil, c.gate.explain(p.ID, err)
	}

	r := &codec.Reader{Rest: response}
	responder := r.Text()
	switch {
	case r.Failed:
		return nil, fmt.Errorf("querying the node at %s: %w", p.Address, codec.ErrMalformed)
	case responder != p.ID:
		return nil, &OtherNodeError{Address: p.Address, ID: responder}
	}
	return decodeAnswerFrom(p.Address, r.Rest)
}

// OtherNodeError means that a request has reached a node for which it was not meant. It matches
// ErrNotSent, because the request had no effect.
type OtherNodeError struct {
	Address string
	ID      string // of the node that has responded
}

func (e *OtherNodeError) Error() string {
	return fmt.Sprintf("node %s responds at %s instead", e.ID, e.Address)
}

// Is reports whether target is ErrNotSent.
func (e *OtherNodeError) Is(target error) bool { return target == ErrNotSent }
