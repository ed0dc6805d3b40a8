package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// DeferredRowsSince is the lowest feature level (see Level) at which a leader looks up the deferred
// rows that another node has saved.
const DeferredRowsSince = state.DeferredRowsSince

// DeferredRows returns a pipeline's encoded deferred rows, as far as this node has applied the log.
func (n *Node) DeferredRows(pipeline string) string {
	return bucketValue(n.machine, state.DeferredRowsBucket(), pipeline)
}

// SaveDeferredRows replaces a pipeline's deferred rows, and returns once a quorum has stored them.
// Only the holder of the pipeline's lease may call it.
func (n *Node) SaveDeferredRows(ctx context.Context, pipeline, encoded string) error {
	_, err := n.propose(ctx, state.DeferredRowsBucket().BuildPutCommand(pipeline, encoded))
	return err
}
