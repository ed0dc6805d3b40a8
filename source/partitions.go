package source

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Partitions selects some partitions of a Postgres table. Both lists hold OIDs in ascending order.
// A table without partitions counts as its own only partition.
type Partitions struct {
	// Arrived have rows that the WAL may not have shown.
	Arrived []uint32 `json:"arrived,omitempty"`
	// Departed have left the table. The rows of those that still exist are sent as deletes.
	Departed []uint32 `json:"departed,omitempty"`
}

// IsZero reports whether no partition is selected.
func (p Partitions) IsZero() bool { return len(p.Arrived) == 0 && len(p.Departed) == 0 }

// Union returns the partitions that either selects.
func (p Partitions) Union(other Partitions) Partitions {
	return Partitions{
		Arrived:  slicesx.SortedSet(p.Arrived, other.Arrived),
		Departed: slicesx.SortedSet(p.Departed, other.Departed),
	}
}

// PartitionQueue is implemented by the PipelineState of a running pipeline.
type PartitionQueue interface {
	// QueuePartitions returns once a quorum has stored a backfill of a table's partitions. queued
	// is false if the pipeline starts no backfills by itself.
	QueuePartitions(ctx context.Context, table string, p Partitions) (queued bool, err error)
}
