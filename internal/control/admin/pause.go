package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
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
		text = "Pipeline %s is paused at %s. The pause survives restarts. " +
			"To resume, run '" + supervisor.ResumeCommand(name) + "'. Nothing is lost as long as the server retains the WAL or binlog. " +
			"'kafkasync status' shows whether the WAL or binlog is at risk. " +
			"Any stores keep reading the database; 'kafkasync store pause --all' stops them."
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
