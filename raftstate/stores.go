package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Stores returns this node's copy of the encoded state of each store, by store name.
func (n *Node) Stores() map[string]string {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return state.StoreRecordsBucket().All(&n.machine.state)
}

// EncodedStoreState returns the encoded state of the named store (a search index or cache kept
// equal to a query), as far as this node has applied the log. It returns "" for an unknown store.
func (n *Node) EncodedStoreState(name string) string {
	return bucketValue(n.machine, state.StoreRecordsBucket(), name)
}

// UpdateStoreState updates a store's record, and returns once a quorum has stored it. The callback
// gets the old record and returns the new one; "" means no record. Only the leader may call it, and
// calls for the same store must not overlap.
func (n *Node) UpdateStoreState(ctx context.Context, name string, change func(record string) (string, error)) error {
	// Apply all committed entries first. Otherwise a newly elected leader could start from an
	// outdated record, and so overwrite the previous leader's last update.
	if err := n.Barrier(ctx); err != nil {
		return fmt.Errorf("reading the replicated state of store %s: %w", name, err)
	}

	changed, err := change(n.EncodedStoreState(name))
	if err != nil {
		return err
	}

	if _, err := n.propose(ctx, state.StoreRecordsBucket().Put(name, changed)); err != nil {
		return fmt.Errorf("saving the replicated state of store %s: %w", name, err)
	}
	return nil
}

// OwnershipValue returns the value of a key in state.OwnershipBucket, as far as this node
// has applied the log. These values keep two kafkasync installations from writing to the same index
// or cache.
func (n *Node) OwnershipValue(key string) string {
	return bucketValue(n.machine, state.OwnershipBucket(), key)
}

// UpdateOwnershipValue updates one key of the data that records which kafkasync installation
// may write to an index or cache. The callback gets the old value and returns the new one; "" means
// no value. The call returns once a quorum has stored the new value. Only the leader may call it,
// and calls for the same key must not overlap.
func (n *Node) UpdateOwnershipValue(ctx context.Context, key string, change func(value string) string) error {
	if err := n.Barrier(ctx); err != nil {
		return fmt.Errorf("reading the ownership of the stores' targets: %w", err)
	}
	if _, err := n.propose(ctx, state.OwnershipBucket().Put(key, change(n.OwnershipValue(key)))); err != nil {
		return fmt.Errorf("saving the ownership of the stores' targets: %w", err)
	}
	return nil
}
