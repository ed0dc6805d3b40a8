package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// noopReplicationSlots implements the methods for replication slots and publications as no-ops.
// MySQL and MariaDB have neither, so there is nothing to create or remove on the server.
type noopReplicationSlots struct{}

func (noopReplicationSlots) DropSlot(context.Context) error                      { return nil }
func (noopReplicationSlots) DropServerObjects(context.Context) ([]string, error) { return nil, nil }
func (noopReplicationSlots) UnpublishTableSQL(string) string                     { return "" }
func (noopReplicationSlots) UnpublishTablesWithFailingDML(context.Context, source.Position) error {
	return nil
}
func (noopReplicationSlots) RetainedBytes() int64 { return 0 }
func (noopReplicationSlots) RequireOwnSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (noopReplicationSlots) DropFormerSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

func (noopReplicationSlots) DropOldSlotsSQL(context.Context) ([]string, error) { return nil, nil }
func (noopReplicationSlots) UsesSlotOfRemovedPipeline(string, source.Position, source.Position) bool {
	return false
}

func (noopReplicationSlots) DropObjectsOfPipeline(context.Context, string, source.Position, []source.Coverage) (bool, []string, error) {
	return false, nil, nil
}
