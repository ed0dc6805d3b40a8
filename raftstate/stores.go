package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Stores returns the records of the stores by their names, as far as this node has applied the log.
func (n *Node) Stores() map[string]string {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return state.StoreRecordsBucket().All(&n.machine.state)
}

// Store returns the record of one store, as far as this node has applied the log; "" if it has
// none.
func (n *Node) Store(name string) string {
	return bucketValue(n.machine, state.StoreRecordsBucket(), name)
}

// ChangeStore replaces a store's record with the result of change, and returns once a quorum has
// stored it. "" means no record. Only the leader may call it, and calls for the same store must not
// overlap.
func (n *Node) ChangeStore(ctx context.Context, name string, change func(record string) (string, error)) error {
	// Without the barrier, a newly elected leader could change a record that its predecessor has
	// already replaced.
	if err := n.barrier(ctx); err != nil {
		return fmt.Errorf("reading the replicated state of store %s: %w", name, err)
	}
	changed, err := change(n.Store(name))
	if err != nil {
		return err
	}
	if _, err := n.propose(ctx, state.StoreRecordsBucket().Put(name, changed)); err != nil {
		return fmt.Errorf("saving the replicated state of store %s: %w", name, err)
	}
	return nil
}

// Ownership returns a value from state.Ownership (the installation's ID, or a store's permission to
// take over a target), as far as this node has applied the log.
func (n *Node) Ownership(key string) string {
	return bucketValue(n.machine, state.TargetOwnershipBucket(), key)
}

// ChangeOwnership replaces the value that Ownership returns for key with the result of change. The
// rules of ChangeStore apply.
func (n *Node) ChangeOwnership(ctx context.Context, key string, change func(value string) string) error {
	if err := n.barrier(ctx); err != nil {
		return fmt.Errorf("reading the ownership of the stores' targets: %w", err)
	}
	if _, err := n.propose(ctx, state.TargetOwnershipBucket().Put(key, change(n.Ownership(key)))); err != nil {
		return fmt.Errorf("saving the ownership of the stores' targets: %w", err)
	}
	return nil
}

// Topics returns the acknowledged Kafka offsets that Lease.SaveTopicOffsets stored last for a
// pipeline, as far as this node has applied the log.
func (n *Node) Topics(pipeline string) []string {
	return bucketValue(n.machine, state.TopicOffsetsBucket(), pipeline)
}

// Barrier returns once this node has applied all committed entries. Only the leader may call it.
func (n *Node) Barrier(ctx context.Context) error { return n.barrier(ctx) }
