package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// stalenessKey is the only key of its bucket, so that all stores together cost one write.
const stalenessKey = "stores"

// Staleness returns the encoded staleness of the stores, as far as this node has applied the log.
func (n *Node) Staleness() string {
	return bucketValue(n.machine, state.StalenessBucket(), stalenessKey)
}

// SaveStaleness replaces the staleness of the stores, and returns once a quorum has stored it.
func (n *Node) SaveStaleness(ctx context.Context, encoded string) error {
	_, err := n.propose(ctx, state.StalenessBucket().Put(stalenessKey, encoded))
	return err
}
