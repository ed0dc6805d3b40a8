package source

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// RowCount is about how many rows a table has, as far as its consumers were told. The delete guard
// compares a backfill with it.
type RowCount struct {
	Rows int64
	// Measured is set if a backfill or the catalog has given the number, and the log has shown each
	// insert and delete since.
	Measured bool
}

// RowCounter is implemented by the PipelineState of a running pipeline.
type RowCounter interface {
	// DoubtRowCounts records that rows of some tables have come or gone without a logged change.
	DoubtRowCounts(ctx context.Context, tables []string) error
}

// AddedRows returns by how much an insert, update or delete changes the number of current rows.
func (c *Change) AddedRows() int64 {
	switch {
	case c.History && c.Op == kafkasync.Updated:
		return -1
	case c.History:
		return 0
	case c.Op == kafkasync.Created:
		return 1
	case c.Op == kafkasync.Deleted:
		return -1
	}
	return 0
}

// MayHaveLostRows reports whether the gap freezes its table's RowCount, because any number of rows
// may have vanished unseen.
func (g Gap) MayHaveLostRows() bool { return g.Guarded() && g.Kind != GapInitial }
