package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// DeferredRows returns a pipeline's encoded deferred rows, as far as this node has applied the log.
func (n *Node) DeferredRows(pipeline string) string {
	return bucketValue(n.machine, state.DeferredRowsBucket(), pipeline)
}

// SaveDeferredRows replaces a pipeline's deferred rows, and returns once a quorum has stored them.
// epoch is that of the caller's lease.
func (n *Node) SaveDeferredRows(ctx context.Context, pipeline string, epoch uint64, encoded string) error {
	return n.putFenced(ctx, state.DeferredRowsBucket().Put(pipeline, encoded), epoch)
}
