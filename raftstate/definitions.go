package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// passDefinitionsToNextEpoch stamps a pipeline's definitions with the epoch that is about to be
// granted. If the current epoch has no stamp, an earlier release has handled the DDL meanwhile, and
// the definitions are deleted instead.
//
// The stamp precedes the grant. In the other order, a crash between the two would look like an
// earlier release, and the migrations of that outage would go unnoticed.
func (n *Node) passDefinitionsToNextEpoch(ctx context.Context, pipeline string) error {
	if bucketValue(n.machine, state.DefinitionsBucket(), pipeline) == "" {
		return nil
	}

	epoch := n.machine.epoch(pipeline)
	command := state.DefinitionsEpochBucket().BuildPutCommand(pipeline, epoch+1)
	if bucketValue(n.machine, state.DefinitionsEpochBucket(), pipeline) < epoch {
		command = state.DefinitionsBucket().BuildPutCommand(pipeline, "")
	}

	_, err := n.propose(ctx, command)
	return err
}

// Definitions implements source.MigrationState.
func (l *Lease) Definitions() string {
	return bucketValue(l.node.machine, state.DefinitionsBucket(), l.pipeline)
}

// SaveDefinitions implements source.MigrationState.
func (l *Lease) SaveDefinitions(ctx context.Context, encoded string) error {
	if encoded == l.Definitions() {
		return nil
	}

	if err := putForLease(ctx, l, state.DefinitionsEpochBucket(), l.epoch); err != nil {
		return fmt.Errorf("stamping the table definitions of pipeline %q: %w", l.pipeline, err)
	}
	if err := putForLease(ctx, l, state.DefinitionsBucket(), encoded); err != nil {
		return fmt.Errorf("storing the table definitions of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// DefinitionsHorizon implements source.MigrationState.
func (l *Lease) DefinitionsHorizon() source.Horizon {
	return source.Horizon(bucketValue(l.node.machine, state.DefinitionsHorizonBucket(), l.pipeline))
}

// SaveDefinitionsHorizon implements source.MigrationState.
func (l *Lease) SaveDefinitionsHorizon(ctx context.Context, h source.Horizon) error {
	if err := putForLease(ctx, l, state.DefinitionsHorizonBucket(), string(h)); err != nil {
		return fmt.Errorf("storing the horizon of the table definitions of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// putForLease stores a value under the lease's pipeline, unless it is there already. A bucket's
// command carries no epoch, so only this node's state can show that the lease is outdated.
func putForLease[T comparable](ctx context.Context, l *Lease, bucket state.Bucket[T], value T) error {
	if l.node.machine.epoch(l.pipeline) != l.epoch {
		return ErrFenced
	}
	if bucketValue(l.node.machine, bucket, l.pipeline) == value {
		return nil
	}

	_, err := l.node.propose(ctx, bucket.BuildPutCommand(l.pipeline, value))
	return err
}
