package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// slotless implements the methods for replication slots and publications as no-ops. MySQL and
// MariaDB have neither, so there is nothing to create or remove on the server.
type slotless struct{}

func (slotless) Release(context.Context) error                                    { return nil }
func (slotless) DropServerObjects(context.Context) ([]string, error)              { return nil, nil }
func (slotless) UnpublishTableSQL(string) string                                  { return "" }
func (slotless) UnpublishUnwritableTables(context.Context, source.Position) error { return nil }
func (slotless) RetainedBytes() int64                                             { return 0 }
func (slotless) RequireOwnSlot(context.Context, source.Position) error            { return nil }
func (slotless) DropOldSlotsSQL(context.Context) ([]string, error)                { return nil, nil }
func (slotless) UsesSlotOfPipeline(string, source.Position, source.Position) bool { return false }

func (slotless) DropObjectsOfPipeline(context.Context, string, source.Position, []source.Coverage) (bool, []string, error) {
	return false, nil, nil
}
