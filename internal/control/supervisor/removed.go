package supervisor

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// PipelineNotInConfigFault is the error of a pipeline that was removed from the config file without
// being dropped.
func PipelineNotInConfigFault(name string) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.Removed,
		What:  fmt.Sprintf("pipeline %s is no longer in the config file, so no node runs it", name),
		Risk:  "on Postgres, the pipeline's replication slot retains WAL, which can fill the database's disk",
	}).WithFix(step.Command("kafkasync pipeline drop "+name+" --yes") + "; or add the pipeline back to the config file")
}

// leaseAfterRename returns a lease that records gaps (missed changes) if a new pipeline replaces
// a removed one, as after a rename. Neither pipeline publishes the changes between the old one's
// last position and the new one's first. The gaps are stored before that first position is
// committed, so that a crash cannot hide them.
func (s *Supervisor) leaseAfterRename(lease pipeline.Lease) pipeline.Lease {
	state := s.raft.Status().Pipelines
	begun := slices.ContainsFunc(state, func(p raftstate.Pipeline) bool {
		return p.Name == s.name && slices.ContainsFunc(p.Gaps, HasMissedChanges)
	})
	removed := s.siblings().RemovedFromConfig(state)

	if lease.Position() != "" || begun || len(removed) == 0 {
		return lease
	}
	return &renamedPipelineLease{Lease: lease, removed: removed}
}

// renamedPipelineLease wraps the lease of a new pipeline, if other pipelines have been removed from
// the config file. The new pipeline may be a removed pipeline under a new name. The wrapper records
// the changes that were missed between the old pipeline's end and the new one's start.
type renamedPipelineLease struct {
	pipeline.Lease

	removed []raftstate.Pipeline
}

// Commit stores the checkpoint p. If p is the pipeline's first checkpoint, the pipeline may be
// replacing one that was renamed or removed. Commit then first records the changes between the old
// pipeline's last checkpoint and p as missed.
func (l *renamedPipelineLease) Commit(ctx context.Context, p source.Position) error {
	if l.Position() == "" {
		if gaps := l.gapsSinceOldPipeline(p); len(gaps) > 0 {
			if err := l.SaveCapturedTables(ctx, l.CapturedTables(), gaps); err != nil {
				return err
			}
		}
	}
	return l.Lease.Commit(ctx, p)
}

// gapsSinceOldPipeline returns a range of missed changes for each table that this pipeline
// has taken over from a removed pipeline. The range runs from the removed pipeline's last
// checkpoint to firstCheckpoint, where this pipeline begins.
func (l *renamedPipelineLease) gapsSinceOldPipeline(firstCheckpoint source.Position) (gaps []source.Gap) {
	for _, p := range l.removed {
		had := slicesx.Set(cluster.TableNames(p.Covered))

		for _, c := range l.CapturedTables() {
			if p.Position != "" && p.Position != firstCheckpoint && had[c.Table] {
				gaps = append(gaps, source.Gap{
					Table: c.Table,
					From:  p.Position,
					To:    firstCheckpoint,
					Cause: fmt.Sprintf("the table's previous pipeline, %s, was renamed or removed from the config file", p.Name),
				})
			}
		}
	}
	return gaps
}

// dropMarker records that an operator has dropped a pipeline that is still in this node's config
// file. Without it, this node would restart the pipeline from scratch on becoming the leader, and
// create an unexpected slot that retains WAL. The marker does not survive a restart of the node.
type dropMarker struct{ marked atomic.Bool }

// storedState is a pipeline's replicated state. *raftstate.Lease implements it.
type storedState interface {
	Position() source.Position
	ServerSetupStarted() bool
}

// requireNotDropped returns an error if an operator has dropped the pipeline and it still has no
// state in Raft. If the pipeline does have state, either the drop failed or a restarted node has
// started the pipeline from scratch. This node then forgets the drop, and may run the pipeline
// again.
func (d *dropMarker) requireNotDropped(pipeline string, r storedState) error {
	if !d.marked.Load() {
		return nil
	}
	if r.Position() != "" || r.ServerSetupStarted() {
		d.marked.Store(false)
		return nil
	}
	return PipelineDroppedFault(pipeline)
}

// PipelineDroppedFault is the error of a pipeline that was dropped and is still in the config file.
func PipelineDroppedFault(pipeline string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.Dropped,
		What:  fmt.Sprintf("pipeline %s was dropped", pipeline),
		Fix: "remove the pipeline from the config file of every node; or restart every node to start the pipeline from scratch at " +
			"the current position in the WAL or binlog",
	}
}

// HasMissedChanges reports whether g records changes that were really missed. It returns false for
// a Gap that only marks a table's existing rows as awaiting their initial snapshot.
func HasMissedChanges(g source.Gap) bool { return g.Kind != source.GapInitial }
