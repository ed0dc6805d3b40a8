package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// consumersKey is the only key of state.ConsumersBucket.
const consumersKey = "groups"

// Consumers returns the encoded consumer groups, as far as this node has applied the log.
func (n *Node) Consumers() string {
	return bucketValue(n.machine, state.ConsumersBucket(), consumersKey)
}

// SaveConsumers replaces the consumer groups, and returns once a quorum has stored them.
func (n *Node) SaveConsumers(ctx context.Context, encoded string) error {
	_, err := n.proposeAsPatch(ctx, state.ConsumersBucket().Put(consumersKey, encoded))
	return err
}
