package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Events returns the encoded journal of events, as far as this node has applied the log. It is ""
// until the state is migrated, because an old journal can quote row data.
func (n *Node) Events() string {
	if !n.machine.isMigrated() {
		return ""
	}
	return bucketValue(n.machine, state.EventsBucket(), state.EventsKey)
}

// SaveEvents replaces the journal of events, and returns once a quorum has stored it. Only the
// leader may call it.
func (n *Node) SaveEvents(ctx context.Context, encoded string) error {
	_, err := n.propose(ctx, state.EventsBucket().Put(state.EventsKey, encoded))
	return err
}
