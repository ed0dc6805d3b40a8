// Package admin executes the operator's commands on the leader, and forwards them from other nodes. It knows no HTTP.
package admin

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/status"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Operator carries out the commands of a person, or forwards them to the leader. It refuses a command before it
// interrupts the pipeline, wherever that can be decided so early.
type Operator struct {
	Peers      cluster.Peers
	Membership Membership
	Pipelines  supervisor.Pipelines
	Hold       func(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error
	Stores     Stores
	Delays     Delays
	Reload     func(context.Context, api.Reload) (api.Result, error) // nil without a config file
	Logger     *slog.Logger
}

// Stores executes the commands about stores. It is implemented by *leader.Leader.
type Stores interface {
	Steer(ctx context.Context, o api.SteerStore) (api.Result, error)
	Wait(ctx context.Context, o api.WaitStore) (api.Result, error)
	Report(ctx context.Context, o api.ReportStore) (api.Result, error)
	Listen(ctx context.Context, o api.ListenStore) (api.Result, error)
	AdoptTargets(ctx context.Context, pipeline string) error
}

// Delays are the delayers of this node.
type Delays interface {
	// Acknowledge acknowledges the delay messages lost so far, and returns how many were not acknowledged before.
	Acknowledge() uint64
}

// Operate executes a command, or describes its effect for a dry run. After an *api.Refusal nothing was changed.
func (op *Operator) Operate(ctx context.Context, o api.Order) (api.Result, error) {
	if request, ok := o.(api.WaitStore); ok {
		o = op.awaitLeader(ctx, request)
	}
	switch o.(type) {
	case api.Members, api.Transfer: // raftstate forwards these to the leader
	case api.Reload: // each node has its own config file
	default:
		switch s := op.Peers.Status(); {
		case cluster.Leading(s):
		case s.Leader == "": // what this node knows of the pipelines may be old, and so would be the reason of another refusal
			return api.Result{}, cluster.RequireLeading(op.Peers)
		default:
			if err := op.checkReleases(ctx, o); err != nil {
				return api.Result{}, err
			}
			return op.forward(ctx, o)
		}
	}
	return op.carryOut(ctx, o)
}

// checkReleases refuses a pause, or a command about backfills, while a node of an earlier release may lead: it would not
// know the order, and could not explain that.
func (op *Operator) checkReleases(ctx context.Context, o api.Order) error {
	var pipeline string
	switch o := o.(type) {
	case api.StartBackfill:
		pipeline = o.Pipeline
	case api.CloseGap:
		pipeline = o.Pipeline
	case api.Pause:
		_, err := op.pausesObeyed(ctx)
		return err
	default:
		return nil
	}
	m, err := op.Pipelines.Require(op.Peers, pipeline)
	if err != nil {
		return nil //nolint:nilerr // the leader's file may have the pipeline although this node's has not
	}
	return m.Backfills.RequireReady(ctx)
}

// carryOut carries a command out on this node, and logs the outcome.
func (op *Operator) carryOut(ctx context.Context, o api.Order) (api.Result, error) {
	var result api.Result
	kind, err := kindOfCommand(o)
	if err == nil {
		result, err = kind.carryOut(op, ctx, o)
	}
	switch o.(type) {
	case api.ReportStore, api.ListenStore, api.WaitStore: // they come all the time, and their senders see the errors
		return result, err
	}
	switch {
	case err != nil:
		op.Logger.InfoContext(ctx, "admin command not executed", "order", o.Command(), "err", err)
	case result.Done:
		op.Logger.InfoContext(ctx, "admin command executed", "order", o.Command(), "result", result.Text)
	}
	return result, err
}

// submit interrupts a pipeline, calls do under its lease, and returns the outcome.
func (op *Operator) submit(ctx context.Context, m *supervisor.Pipeline, do func(context.Context, *raftstate.Lease) error) error {
	if err := cluster.RequireLeading(op.Peers); err != nil {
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

// newGaps lists the gaps of a pipeline that a command has made, which are not among those before, and those
// that have not ended.
func (op *Operator) newGaps(name string, before []source.Gap) []api.Gap {
	var gaps []api.Gap
	for _, g := range cluster.StateOf(op.Peers, name).Gaps {
		if g.To == "" || !slices.Contains(before, g) {
			gaps = append(gaps, status.GapOf(name, g, op.Pipelines.BackfillMode(name)))
		}
	}
	return gaps
}

// positionText returns a position for a sentence.
func positionText(p source.Position) string {
	if p == "" {
		return "the initial position"
	}
	return string(p)
}

// afterText returns the beginning of a range for a sentence that then names its end; "" without a position.
func afterText(p source.Position) string {
	if p == "" {
		return ""
	}
	return " after " + string(p) + " and"
}

// nodesText returns the IDs of nodes for a sentence: "node a", or "nodes a and b".
func nodesText(ids []string) string {
	if len(ids) == 1 {
		return "node " + ids[0]
	}
	return "nodes " + human.List(ids)
}

// awaitLeader lets a wait outlast the election of a node that has just started. It returns the
// request with the rest of its timeout.
func (op *Operator) awaitLeader(ctx context.Context, request api.WaitStore) api.WaitStore {
	timeout, err := request.Timeout()
	if err != nil || op.Peers.Status().Leader != "" {
		return request
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Without a leader, Operate refuses the request.
	_ = wait.Until(ctx, func() (bool, error) { return op.Peers.Status().Leader != "", nil })
	request.TimeoutSeconds = max(timeout-time.Since(began), time.Millisecond).Seconds()
	return request
}
