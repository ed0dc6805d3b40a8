package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// dropRemovedPipeline drops a pipeline that is no longer in the config file. The Raft state does
// not hold the address of its server, so the slot is searched for on all configured servers.
func (op *Operator) dropRemovedPipeline(ctx context.Context, cmd api.Drop, p raftstate.Pipeline) (api.Result, error) {
	if _, err := op.rejectIfPeerCapturesTables(ctx, p.Name, cluster.TableNames(p.Covered)...); err != nil {
		return api.Result{}, err
	}

	successor := op.findPipelineReusingSlot(p)
	if cmd.DryRun {
		removed := "The pipeline's slot and publication will be removed if their database server is still in the " +
			"config file. The publication is kept if another program may be using it."
		if successor != "" {
			removed = fmt.Sprintf("The slot and the publication are kept, because pipeline %s now uses the slot.", successor)
		}
		return api.Result{Text: fmt.Sprintf("Pipeline %s is no longer in the config file. "+
			"The pipeline's state and its position (%s) will be deleted from the cluster. "+
			"%s Topics and consumers are not affected.", p.Name, positionText(p.Position), removed)}, nil
	}

	if err := cluster.RequireLeader(op.Peers); err != nil {
		return api.Result{}, err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	result := api.Result{Done: true}
	hold := cluster.HoldOnlyAsLeader(op.Peers.Status, op.Hold)
	err := hold(ctx, p.Name, func(ctx context.Context, l *raftstate.Lease) error {
		if successor != "" {
			result.Text = fmt.Sprintf("Pipeline %s was dropped. The slot and the publication are kept, because pipeline %s now uses the slot.",
				p.Name, successor)
			return op.deletePipelineFromRaft(ctx, p.Name, l, &result)
		}

		found, left, err := op.dropSlotAndPublication(ctx, p.Name, l)
		if err != nil {
			return fmt.Errorf("removing the slot and the publication of pipeline %s: %w", p.Name, err)
		}

		result.Left = left
		result.Text = fmt.Sprintf("Pipeline %s was dropped.", p.Name)
		if !found && len(left) > 0 {
			result.Text += " The pipeline's slot was not found on the servers in the config file. " +
				"If the pipeline's server still exists, drop the slot on that server. The slot retains WAL until it is dropped."
		}
		return op.deletePipelineFromRaft(ctx, p.Name, l, &result)
	})
	if errors.Is(err, raftstate.ErrHeld) {
		return api.Result{}, api.Refuse(api.Conflict, supervisor.ErrBusy.Error(), "", "retry in a moment")
	}
	return result, err
}

// findPipelineReusingSlot returns the configured pipeline that now uses the slot of a removed
// pipeline, or "" if there is none.
func (op *Operator) findPipelineReusingSlot(p raftstate.Pipeline) string {
	for _, m := range op.Pipelines {
		if m.Source.UsesSlotOfRemovedPipeline(p.Name, p.Position, cluster.PipelineState(op.Peers, m.Name).Position) {
			return m.Name
		}
	}
	return ""
}

// dropSlotAndPublication drops the slot and publication of a removed pipeline. If they are not on a
// configured server, found is false, and `left` holds SQL statements with which an operator can
// drop them.
func (op *Operator) dropSlotAndPublication(ctx context.Context, name string, l *raftstate.Lease) (found bool, left []string, err error) {
	var errs []error
	for _, m := range op.Pipelines {
		if found, left, err = m.Source.DropObjectsOfPipeline(ctx, name, l.Position(), l.CapturedTables()); found {
			return true, left, err
		}
		errs = append(errs, err) // keep every error: the slot may be on a server that failed
	}
	return false, database.DropSlotAndPublicationSQL(name, l.Position()), errors.Join(errs...)
}

// MarkPipelineDropped records that a pipeline is being dropped, and reports whether it is in this
// node's config file.
func (op *Operator) MarkPipelineDropped(pipeline string) bool {
	m := op.Pipelines.Find(pipeline)
	if m != nil {
		m.Supervisor.MarkPipelineDropped()
	}
	return m != nil
}

// deletePipelineFromRaft deletes a pipeline from the Raft state. It first tells all nodes about the
// drop, so that no node restarts the pipeline from scratch, even if this node crashes. It adds the
// unreachable nodes to result.Text.
func (op *Operator) deletePipelineFromRaft(ctx context.Context, pipeline string, l *raftstate.Lease, result *api.Result) error {
	op.MarkPipelineDropped(pipeline)
	replies := cluster.PollNodes[bool](ctx, op.Peers, cluster.OtherNodeIDs(op.Peers.Status()), cluster.AskDropped, pipeline)
	if unreachable := cluster.SilentNodes(replies); len(unreachable) > 0 {
		result.Text += fmt.Sprintf(" There was no response from %s. Remove the pipeline from every config file; "+
			"otherwise a node that missed the drop starts the pipeline from scratch when it becomes the leader.", human.FormatNodeIDs(unreachable))
	}
	return l.DeletePipelineState(ctx)
}

// drop drops a pipeline, and lists what remains of it and of its stores.
func (op *Operator) drop(ctx context.Context, cmd api.Drop) (api.Result, error) {
	before := cluster.PipelineState(op.Peers, cmd.Pipeline)
	before.Name = cmd.Pipeline // it may never have run

	result, err := op.dropPipeline(ctx, cmd)
	if err != nil {
		return result, err
	}

	if result.Done {
		result.Remains = op.listRemains(ctx, &before)
	} else {
		result.Text += " The command then lists what remains, with the statements that remove it."
	}

	if op.Stores == nil {
		return result, nil
	}
	if names := op.Stores.TableStores(cmd.Pipeline); len(names) > 0 {
		result.Text += " The target tables of its stores (" + strings.Join(names, ", ") + ") remain, " +
			"as do their tables and functions in the schema kafkasync: see 'kafkasync store drop'."
	}
	return result, nil
}

// dropPipeline removes a pipeline from its server and then from the Raft state. A crash in between
// leaves a position without a slot, which stops the pipeline, and the command can be repeated. In
// the reverse order, a crash would leave an orphaned slot that retains WAL forever.
func (op *Operator) dropPipeline(ctx context.Context, cmd api.Drop) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		for _, p := range op.Pipelines.RemovedFromConfig(op.Peers.Status().Pipelines) {
			if p.Name == cmd.Pipeline {
				return op.dropRemovedPipeline(ctx, cmd, p)
			}
		}
		return api.Result{}, err
	}

	if cmd.DryRun {
		removed := "The slot and the publication will be removed from the server. The publication is kept if another program may be using it. "
		if m.Slotless {
			removed = "There is nothing to remove from the server. "
		}
		return api.Result{Text: fmt.Sprintf("Pipeline %s (position: %s) will be stopped. "+removed+
			"The cluster will delete the pipeline's position, its list of captured tables, and its gaps (missed changes). "+
			"Topics and consumers are not affected.",
			m.Name, positionText(cluster.PipelineState(op.Peers, m.Name).Position))}, nil
	}

	result := api.Result{Done: true}
	err = op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		result.Text = fmt.Sprintf("Pipeline %s was dropped. Remove the pipeline from the config file of every node. "+
			"Or, to start the pipeline from scratch at the database's current position, "+
			"keep it in the config files and restart every node.", m.Name)
		if l.ServerSetupStarted() {
			if err := m.Source.RequireOwnSlot(ctx, l.Position(), l); err != nil {
				return err
			}
			if err := m.Source.DropFormerSlot(ctx, l.Position(), l); err != nil {
				return err
			}
			left, err := m.Source.DropServerObjects(ctx)
			if err != nil {
				return fmt.Errorf("removing the slot and the publication of pipeline %s: %w", m.Name, err)
			}
			behind, err := buildLeftoverCleanupSQL(ctx, m, l.Position())
			if err != nil {
				return err
			}
			result.Left = append(left, behind...)
		} else {
			result.Text = fmt.Sprintf("Pipeline %s was dropped. The pipeline had not created anything on the database server, "+
				"so there was nothing to remove. Remove the pipeline from the config file.", m.Name)
		}
		return op.deletePipelineFromRaft(ctx, m.Name, l, &result)
	})
	return result, err
}

// buildLeftoverCleanupSQL returns SQL that drops the Postgres objects left over from an earlier
// config of the pipeline. If the pipeline still reads from Postgres, the SQL drops an old slot.
// Otherwise it drops the slot and the publication. `at` is the pipeline's position.
func buildLeftoverCleanupSQL(ctx context.Context, m *supervisor.Pipeline, at source.Position) ([]string, error) {
	if m.Slotless {
		return database.DropSlotAndPublicationSQL(m.Name, at), nil
	}
	statements, err := m.Source.DropOldSlotsSQL(ctx)
	if err != nil {
		return nil, fmt.Errorf("looking for a replication slot previously used by pipeline %s: %w", m.Name, err)
	}
	return statements, nil
}
