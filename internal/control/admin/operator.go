// Package admin executes admin commands on the leader, and forwards them there from other nodes. It
// does not depend on HTTP.
package admin

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Operator executes admin commands, or forwards them to the leader. Where possible, it validates a
// command before interrupting the pipeline.
type Operator struct {
	Peers      cluster.Peers
	Membership Membership
	Pipelines  supervisor.Pipelines
	Hold       cluster.HoldFunc
	Name       Name
	Stores     Stores
	Delays     Delays
	Consumers  Consumers // may be nil
	Roster     *roster.Roster
	Reload     func(context.Context, api.Reload) (api.Result, error) // nil without a config file
	Logger     *slog.Logger
	Kafka      *Kafka // nil with the embedded broker

	// ClusterStatus returns the status of the cluster, if this node is the leader.
	ClusterStatus func(context.Context) (api.Status, error)
	// RefuseUnknownGroup returns a fault if Kafka has no such consumer group. It may be nil.
	RefuseUnknownGroup func(ctx context.Context, name string) *kafkasync.Fault

	// Executed is told of each operator's command that has been executed on this node, except for
	// dry runs and 'store wait'. It must not block, and may be nil.
	Executed func(cmd api.Command, result api.Result, began time.Time)
}

// Stores executes the commands about stores. It is implemented by *leader.Leader.
type Stores interface {
	ExecuteStoreCommand(ctx context.Context, cmd api.ManageStore) (api.Result, error)
	Wait(ctx context.Context, cmd api.WaitForStore) (api.Result, error)
	Pause(ctx context.Context, cmd api.PauseStore) (api.Result, error)
	Explain(ctx context.Context, cmd api.ExplainDocument) (api.Result, error)
	HandleHeartbeat(ctx context.Context, cmd api.StoreHeartbeat) (api.Result, error)
	LongPollAllStores(ctx context.Context, cmd api.AllStoresLongPoll) (api.Result, error)
	AllowTargetTakeover(ctx context.Context, pipeline string) error
	StoresToTakeOver(pipeline string) []string
	TableStores(pipeline string) []string
}

// Delays gives access to this node's delayers, which re-send messages after a delay.
type Delays interface {
	// AcknowledgeLostMessages records that an operator knows about the delay messages lost so
	// far. It returns how many of these losses had not been acknowledged before.
	AcknowledgeLostMessages() uint64
}

// ExecuteCommand executes a command, or describes its effect for a dry run. It waits for an
// election to end. After an *api.Refusal nothing was changed, or the command is safe to repeat.
func (op *Operator) ExecuteCommand(ctx context.Context, cmd api.Command) (api.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()

	switch cmd.(type) {
	case api.ChangeMembers, api.Transfer: // raftstate forwards these; see changeCluster
		return op.executeLocally(ctx, cmd)
	case api.Reload: // each node has its own config file
		return op.executeLocally(ctx, cmd)
	}
	if isFromStoreProcess(cmd) { // the process turns to another node, which is faster than waiting
		return op.executeOnLeader(ctx, cmd)
	}

	began := time.Now()
	var result api.Result
	err := cluster.OutlastElection(ctx, electionWaitOf(cmd), func() (err error) {
		result, err = op.executeOnLeader(ctx, withTimeSpent(cmd, time.Since(began)))
		return err
	})
	return result, err
}

// executeOnLeader makes one attempt to execute a command on the node that leads.
func (op *Operator) executeOnLeader(ctx context.Context, cmd api.Command) (api.Result, error) {
	s := op.Peers.Status()

	// Without a leader, this node's state may be stale. Report only the missing leader, because a
	// more specific error could be wrong.
	if s.Leader == "" {
		return api.Result{}, cluster.NotLeaderError(s)
	}
	if cluster.IsLeader(s) {
		return op.executeAsLeader(ctx, cmd)
	}
	return op.forwardToLeader(ctx, cmd)
}

// executeAsLeader executes a command on this node, unless another node has become the leader.
func (op *Operator) executeAsLeader(ctx context.Context, cmd api.Command) (api.Result, error) {
	if isFromStoreProcess(cmd) { // too frequent to ask a quorum
		return op.executeLocally(ctx, cmd)
	}

	if err := cluster.ConfirmLeader(ctx, op.Peers); err != nil {
		return api.Result{}, err
	}

	result, err := op.executeLocally(ctx, cmd)
	if errors.Is(err, cluster.ErrInterrupted) || errors.Is(err, raftstate.ErrLeadershipLost) {
		return api.Result{}, interruptedError(cmd, raftstate.ErrLeadershipLost)
	}
	return result, err
}

// executeLocally executes a command on this node, and logs the outcome.
func (op *Operator) executeLocally(ctx context.Context, cmd api.Command) (api.Result, error) {
	began := time.Now()

	var result api.Result
	kind, err := kindOfCommand(cmd)
	if err == nil {
		result, err = kind.execute(op, ctx, cmd)
	}
	// These commands are too frequent to log, and their senders receive any error.
	if _, waits := cmd.(api.WaitForStore); waits || isFromStoreProcess(cmd) {
		return result, err
	}

	if err == nil && result.Done && op.Executed != nil {
		op.Executed(cmd, result, began)
	}

	switch {
	case err != nil:
		op.Logger.InfoContext(ctx, "admin command not executed", "order", cmd.CommandLine(), "err", err)
	case result.Explanation != nil: // its text can quote row data
		op.Logger.InfoContext(ctx, "admin command executed", "order", cmd.CommandLine(), "result", result.Explanation.Reason)
	case result.Done:
		op.Logger.InfoContext(ctx, "admin command executed", "order", cmd.CommandLine(), "result", result.Text)
	}
	return result, err
}

// submitToSupervisor interrupts a pipeline, calls `do` while holding the pipeline's lease, and
// returns the outcome.
func (op *Operator) submitToSupervisor(
	ctx context.Context, m *supervisor.Pipeline, do func(context.Context, *raftstate.Lease) error,
) error {
	if err := cluster.RequireLeader(op.Peers); err != nil {
		return err
	}

	err := m.Supervisor.Submit(ctx, do)
	switch {
	case errors.Is(err, supervisor.ErrBusy):
		return api.Refuse(api.Conflict, supervisor.ErrBusy.Error(), "", "retry in a moment")
	case errors.Is(err, raftstate.ErrStopped):
		return api.Refuse(api.Unavailable, "this node is stopping", "", "retry once the node has restarted")
	}
	return err
}

// listNewAndOpenEndedGaps returns the pipeline's gaps that are new or have no end position yet. A
// gap is new if it is not in the list `before`.
func (op *Operator) listNewAndOpenEndedGaps(pipelineName string, before []source.Gap) []api.Gap {
	known := slicesx.Set(before)

	var gaps []api.Gap
	for _, g := range cluster.PipelineState(op.Peers, pipelineName).Gaps {
		if g.To == "" || !known[g] {
			gaps = append(gaps, status.GapStatusOf(pipelineName, g, op.Pipelines.BackfillMode(pipelineName)))
		}
	}
	return gaps
}

// positionText formats a position for a message.
func positionText(p source.Position) string {
	if p == "" {
		return "the initial position"
	}
	return string(p.Published())
}

// formatAfterPositionPhrase returns " after <p> and", or "" if p is empty. The phrase is part of a
// message such as "Changes after <p> and before that position are skipped".
func formatAfterPositionPhrase(p source.Position) string {
	if p == "" {
		return ""
	}
	return " after " + string(p) + " and"
}
