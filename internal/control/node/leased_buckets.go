package node

import (
	"context"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// leasedBuckets stores a pipeline's deferred rows, horizons and names. Their writers outlive a
// lease, but write only during a run, so the epoch of the last run fences them.
type leasedBuckets struct {
	raft     *raftstate.Node
	pipeline string
	epoch    atomic.Uint64
}

func (b *leasedBuckets) DeferredRows() string { return b.raft.DeferredRows(b.pipeline) }

func (b *leasedBuckets) SaveDeferredRows(ctx context.Context, encoded string) error {
	return b.raft.SaveDeferredRows(ctx, b.pipeline, b.epoch.Load(), encoded)
}

func (b *leasedBuckets) Horizons() []source.Horizon { return b.raft.Horizons() }

func (b *leasedBuckets) SaveHorizons(ctx context.Context, horizons []source.Horizon) error {
	return b.raft.SaveHorizons(ctx, b.pipeline, b.epoch.Load(), horizons)
}

func (b *leasedBuckets) Names() string { return b.raft.Names(b.pipeline) }

func (b *leasedBuckets) SaveNames(ctx context.Context, encoded string) error {
	return b.raft.SaveNames(ctx, b.pipeline, b.epoch.Load(), encoded)
}
