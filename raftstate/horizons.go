package raftstate

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Horizons returns the horizons of all pipelines, as far as this node has applied the log.
func (n *Node) Horizons() (all []source.Horizon) {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	for _, horizons := range state.HorizonsBucket().All(&n.machine.state) {
		all = append(all, horizons...)
	}
	return all
}

// SaveHorizons replaces a pipeline's horizons, and returns once a quorum has stored them. epoch is
// that of the caller's lease.
func (n *Node) SaveHorizons(ctx context.Context, pipeline string, epoch uint64, horizons []source.Horizon) error {
	return n.putFenced(ctx, state.HorizonsBucket().Put(pipeline, horizons), epoch)
}
