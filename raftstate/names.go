package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Names returns a pipeline's encoded record of names, as far as this node has applied the log.
func (n *Node) Names(pipeline string) string {
	return bucketValue(n.machine, state.NamesBucket(), pipeline)
}

// SaveNames replaces a pipeline's record of names, and returns once a quorum has stored it. epoch
// is that of the caller's lease.
func (n *Node) SaveNames(ctx context.Context, pipeline string, epoch uint64, encoded string) error {
	return n.putFenced(ctx, state.NamesBucket().Put(pipeline, encoded), epoch)
}
