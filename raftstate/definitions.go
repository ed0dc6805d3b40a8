package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Definitions implements source.MigrationState.
func (l *Lease) Definitions() string {
	return bucketValue(l.node.machine, state.DefinitionsBucket(), l.pipeline)
}

// SaveDefinitions implements source.MigrationState.
func (l *Lease) SaveDefinitions(ctx context.Context, encoded string) error {
	if encoded == l.Definitions() {
		return nil
	}

	if err := l.patch(ctx, state.DefinitionsBucket().Put(l.pipeline, encoded)); err != nil {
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
	if h == l.DefinitionsHorizon() {
		return nil
	}

	if err := l.put(ctx, state.DefinitionsHorizonBucket().Put(l.pipeline, string(h))); err != nil {
		return fmt.Errorf("storing the horizon of the table definitions of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}
