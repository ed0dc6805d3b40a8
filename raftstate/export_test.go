package raftstate

import (
	"context"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// TransportOver returns the transport with which a node's Raft library uses a network.
func TransportOver(s raft.StreamLayer) *raft.NetworkTransport {
	return newNetworkTransport(s, hclog.NewNullLogger())
}

// Applied is the effect of a log entry on one node.
type Applied struct {
	Index    uint64
	Entry    string // its bytes
	Refused  bool
	Epoch    uint64          // the pipeline's epoch after the entry
	Position source.Position // the committed position; "" for other commands
}

// ObserveApply calls fn for every entry that the node applies from now on.
func (n *Node) ObserveApply(fn func(Applied)) {
	n.machine.mu.Lock()
	defer n.machine.mu.Unlock()
	n.machine.observe = func(entry *raft.Log, out outcome) {
		a := Applied{Index: entry.Index, Entry: string(entry.Data), Refused: out.err != nil, Epoch: out.record.Epoch}
		if c, err := state.Decode(entry.Data); err == nil {
			if c, ok := c.(state.Commit); ok {
				a.Position = c.Position
			}
		}
		fn(a)
	}
}

// Incarnations returns the suffrage of each member, by its ID in the Raft configuration.
func (n *Node) Incarnations() map[string]string {
	members := map[string]string{}
	r, err := n.raftIfRunning()
	if err != nil {
		return members
	}
	for _, m := range r.GetConfiguration().Configuration().Servers {
		members[string(m.ID)] = m.Suffrage.String()
	}
	return members
}

// TakeSnapshot replaces the node's log, except for its newest entries, by a snapshot.
func (n *Node) TakeSnapshot() error {
	r, err := n.raftIfRunning()
	if err != nil {
		return err
	}
	return r.Snapshot().Error()
}

// MemberID returns the ID of this node's incarnation. The node must have opened its directory.
func (n *Node) MemberID() string { return string(n.memberID()) }

// Propose stores a command.
func (n *Node) Propose(ctx context.Context, c state.Command) error {
	_, err := n.propose(ctx, c)
	return err
}

// ProposeUnmigrated stores a command without migrating the state first, as format 11 did.
func (n *Node) ProposeUnmigrated(ctx context.Context, c state.Command) error {
	_, err := n.appendCommand(ctx, c)
	return err
}
