package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// RowCount returns the stored count of a table, or the zero value.
func (n *Node) RowCount(pipeline, table string) source.RowCount {
	return bucketValue(n.machine, state.RowCountsBucket(pipeline), table)
}

// RowCount is Node.RowCount for the lease's pipeline.
func (l *Lease) RowCount(table string) source.RowCount { return l.node.RowCount(l.pipeline, table) }

// SaveRowCounts replaces the counts of some tables, and waits for a quorum.
func (l *Lease) SaveRowCounts(ctx context.Context, counts map[string]source.RowCount) error {
	if _, err := l.node.propose(ctx, state.SetRowCounts{Pipeline: l.pipeline, Epoch: l.epoch, Counts: counts}); err != nil {
		return fmt.Errorf("storing the row counts of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}
