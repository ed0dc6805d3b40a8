package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// slotless implements the methods for replication slots and publications as no-ops. MySQL and
// MariaDB have neither, so there is nothing to create or remove on the server.
type slotless struct{}

func (slotless) Release(context.Context) error                           { return nil }
func (slotless) Dismantle(context.Context) ([]string, error)             { return nil, nil }
func (slotless) Withdraw(string) string                                  { return "" }
func (slotless) KeepWritable(context.Context, source.Position) error     { return nil }
func (slotless) RetainedBytes() int64                                    { return 0 }
func (slotless) RequireOwnSlot(context.Context, source.Position) error   { return nil }
func (slotless) Outdated(context.Context) ([]string, error)              { return nil, nil }
func (slotless) HasSlotOf(string, source.Position, source.Position) bool { return false }

func (slotless) DismantleRemoved(context.Context, string, source.Position, []source.Coverage) (bool, []string, error) {
	return false, nil, nil
}
