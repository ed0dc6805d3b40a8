package supervisor

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// RemovedFault is the error of a pipeline that has left the config file without being dropped.
func RemovedFault(name string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("pipeline %s is no longer in the config file, so no node runs it", name),
		Risk: "on Postgres, the pipeline's replication slot retains WAL, which can fill the database's disk",
		Fix:  fmt.Sprintf("kafkasync pipeline drop %s --yes; or add the pipeline back to the config file", name),
	}
}

// withReplacementGaps returns a run that also records gaps if the pipeline takes the place of a removed one.
// The removed pipeline published the changes of a table up to its last position, and the new one publishes
// them from its first. The gap between the two is stored before that first position, so that no crash in
// between hides it.
func withReplacementGaps(name string, managed func() Pipelines, status func() raftstate.Status, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		state := status().Pipelines
		begun := slices.ContainsFunc(state, func(p raftstate.Pipeline) bool { return p.Name == name && slices.ContainsFunc(p.Gaps, LacksChanges) })
		removed := managed().Removed(state)
		if lease.Position() != "" || begun || len(removed) == 0 {
			return run(ctx, lease)
		}
		return run(ctx, &replacementLease{Lease: lease, removed: removed})
	}
}

// replacementLease is the lease of a pipeline that has no position yet and may take the place of a removed
// one.
type replacementLease struct {
	pipeline.Lease

	removed []raftstate.Pipeline
}

func (l *replacementLease) Commit(ctx context.Context, p source.Position) error {
	if l.Position() == "" {
		if gaps := l.missed(p); len(gaps) > 0 {
			if err := l.Cover(ctx, l.Covered(), gaps); err != nil {
				return err
			}
		}
	}
	return l.Lease.Commit(ctx, p)
}

// missed returns the gaps between the last positions of the removed pipelines and the first position of this
// one.
func (l *replacementLease) missed(to source.Position) (gaps []source.Gap) {
	for _, c := range l.Covered() {
		for _, p := range l.removed {
			if p.Position != "" && p.Position != to && slices.Contains(cluster.TableNames(p.Covered), c.Table) {
				gaps = append(gaps, source.Gap{
					Table: c.Table, From: p.Position, To: to,
					Cause: fmt.Sprintf("the table's previous pipeline, %s, was renamed or removed from the config file", p.Name),
				})
			}
		}
	}
	return gaps
}

// dropped remembers that an operator has dropped a pipeline that this node's file still has. Otherwise this node would begin it anew as
// soon as it leads: with a slot that nobody expects, and for which the server keeps its log. A node that starts knows of no drop.
type dropped struct{ marked atomic.Bool }

// remembered is what the cluster remembers of a pipeline. *raftstate.Lease implements it.
type remembered interface {
	Position() source.Position
	Declared() bool
}

// refusal returns why a pipeline must not run under its lease; nil if it may. The cluster remembers something of it if the drop has failed, or if
// another node was started since and has begun it anew. Then it runs here, too.
func (d *dropped) refusal(pipeline string, r remembered) error {
	if !d.marked.Load() {
		return nil
	}
	if r.Position() != "" || r.Declared() {
		d.marked.Store(false)
		return nil
	}
	return DroppedFault(pipeline)
}

// DroppedFault is the error of a pipeline that was dropped and is still in the config file.
func DroppedFault(pipeline string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("pipeline %s was dropped", pipeline),
		Fix: "remove the pipeline from the config file of every node; or restart every node to start the pipeline from scratch at " +
			"the current position in the WAL or binlog",
	}
}

// LacksChanges reports whether a gap lacks changes. The rows from before a first start lack none.
func LacksChanges(g source.Gap) bool { return g.Cause != source.Existing }
