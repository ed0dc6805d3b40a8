package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
)

func (op *Operator) pause(ctx context.Context, cmd api.Pause) (api.Result, error) {
	return op.setPaused(ctx, cmd.Pipeline, true)
}

func (op *Operator) resume(ctx context.Context, cmd api.Resume) (api.Result, error) {
	return op.setPaused(ctx, cmd.Pipeline, false)
}

// setPaused pauses or resumes a pipeline. The command interrupts the current run, and the next run
// reads the new state. Resuming also restarts a stopped pipeline.
func (op *Operator) setPaused(ctx context.Context, name string, pause bool) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, name)
	if err != nil {
		return api.Result{}, err
	}

	since := cluster.PipelineState(op.Peers, name).Paused
	stopped := m.Status.Snapshot(time.Now()).State == pipeline.Stopped
	result := api.Result{Done: true}
	text := "Pipeline %s resumes at %s."
	switch {
	case pause && !since.IsZero():
		result.Text = fmt.Sprintf("Pipeline %s has been paused since %s.", name, since.Format(time.DateTime+" MST"))
		return result, cluster.RequireLeader(op.Peers)
	case !pause && since.IsZero() && !stopped:
		result.Text = fmt.Sprintf("Pipeline %s is not paused.", name)
		return result, cluster.RequireLeader(op.Peers)
	case pause:
		unreachable, err := op.checkPauseSupport(ctx)
		if err != nil {
			return api.Result{}, err
		}
		text = "Pipeline %s is paused at %s. The pause survives restarts. " +
			"To resume, run '" + supervisor.ResumeCommand(name) + "'. Nothing is lost as long as the server retains the WAL or binlog. " +
			"'kafkasync status' shows whether the WAL or binlog is at risk. " +
			"Any stores keep reading the database; 'kafkasync store pause --all' stops them."
		if len(unreachable) > 0 {
			text += " There was no response from " + human.FormatNodeIDs(unreachable) + ". Older releases ignore the pause, " +
				"so do not let a node that runs an older release become the leader."
		}
		since = time.Now()
	default:
		since = time.Time{}
	}

	err = op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		result.Text = fmt.Sprintf(text, name, positionText(l.Position()))
		return l.SetPipelinePausedSince(ctx, since)
	})
	return result, err
}

// checkPauseSupport rejects a pause if any node runs an earlier release, which would run the
// pipeline if it became the leader. It returns the unreachable nodes. They do not block the pause,
// because they may be down for the same maintenance.
func (op *Operator) checkPauseSupport(ctx context.Context) (unreachable []string, err error) {
	replies := cluster.PollNodes[cluster.SelfReport](ctx, op.Peers, cluster.OtherNodeIDs(op.Peers.Status()), cluster.AskSelfReport, nil)
	if older := cluster.OutdatedNodes(raftstate.PausesSince, replies); len(older) > 0 {
		return nil, api.Refuse(api.Unavailable, "the release on "+human.FormatNodeIDs(older)+" does not support pausing", "",
			"upgrade "+human.FormatNodeIDs(older)+", so that all nodes run the same release")
	}
	return cluster.SilentNodes(replies), nil
}
