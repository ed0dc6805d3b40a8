package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// eventsKey is the only key of state.EventsBucket.
const eventsKey = "journal"

// Events returns the encoded journal of events, as far as this node has applied the log.
func (n *Node) Events() string { return bucketValue(n.machine, state.EventsBucket(), eventsKey) }

// SaveEvents replaces the journal of events, and returns once a quorum has stored it. Only the
// leader may call it.
func (n *Node) SaveEvents(ctx context.Context, encoded string) error {
	_, err := n.propose(ctx, state.EventsBucket().BuildPutCommand(eventsKey, encoded))
	return err
}
