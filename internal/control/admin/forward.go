package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

// responseTimeout limits a command, including its wait for a leader. It is longer than the
// command's own timeout, and shorter than the HTTP server's.
const responseTimeout = cluster.CommandTimeout + 3*time.Second

// Forwarded is a command sent to the leader. Pipeline is set for commands whose JSON omits the
// pipeline.
type Forwarded struct {
	Kind     string          `json:"kind"` // see commandKinds
	Pipeline string          `json:"pipeline"`
	Command  json.RawMessage `json:"order"`
}

func encodeForwarded(cmd api.Command) (Forwarded, error) {
	kind, err := kindOfCommand(cmd)
	if err == nil && kind.name == "" {
		err = fmt.Errorf("a command of type %T cannot be forwarded to the leader", cmd)
	}
	if err != nil {
		return Forwarded{}, err
	}
	return kind.forward(cmd)
}

func (f Forwarded) decodeCommand() (api.Command, error) {
	kinds := commandKinds()
	at := slices.IndexFunc(kinds, func(k commandKind) bool { return k.name == f.Kind && f.Kind != "" })
	if at < 0 {
		return nil, fmt.Errorf("unknown kind of command %q", f.Kind)
	}
	return kinds[at].decode(f)
}

// Outcome is the leader's response to a forwarded command.
type Outcome struct {
	Result api.Result       `json:"result"`
	Error  string           `json:"error"` // "" on success
	Code   int              `json:"code"`  // HTTP status of a refusal, otherwise 0
	Fault  *kafkasync.Fault `json:"fault"` // the structured error, if it is a Fault
	// Repeatable is set if the node was no longer the leader, and the command is safe to repeat.
	Repeatable bool `json:"repeatable,omitempty"`
}

func outcomeOf(result api.Result, err error) Outcome {
	v := Outcome{Result: result}
	if err == nil {
		return v
	}

	v.Error = err.Error()
	v.Repeatable = errors.Is(err, cluster.ErrRepeatable)
	if refused, ok := errors.AsType[*api.Refusal](err); ok {
		v.Code = refused.Code
	}
	if errors.As(err, new(*kafkasync.Fault)) {
		v.Fault = api.LastErrorOf(err).Fault
	}
	return v
}

// toError reconstructs the leader's error, with everything that callers inspect: the text, the
// Fault, and the status code of a refusal.
func (o Outcome) toError() error {
	switch {
	case o.Error == "":
		return nil
	case o.Fault == nil:
		return errors.New(o.Error)
	}

	if o.Code != 0 {
		return &api.Refusal{Code: o.Code, Fault: *o.Fault}
	}
	return o.Fault
}

// forwardToLeader sends a command to the leader and returns the outcome.
func (op *Operator) forwardToLeader(ctx context.Context, cmd api.Command) (api.Result, error) {
	d, err := encodeForwarded(cmd)
	if err != nil {
		return api.Result{}, err
	}

	// Only the node that received a command knows whether it has begun. So a command that must not
	// run twice waits for that node's answer, even after another node has been elected.
	ask := op.Peers.AskLeader
	if isSafeToRepeat(cmd) {
		ask = cluster.AskLeaderUntilReplaced(op.Peers)
	}

	v, err := cluster.SendRequest[Outcome](ctx, ask, cluster.AskCommand, d)
	switch {
	case errors.Is(err, raftstate.ErrNoLeader), errors.Is(err, raftstate.ErrLeadershipLost),
		errors.Is(err, raftstate.ErrStopped), errors.Is(err, raftstate.ErrNotSent):
		what := fmt.Sprintf("node %s reports that the cluster has no leader", op.Peers.Status().ID)
		refusal := api.Refuse(api.Unavailable, what, "", "retry after the election; 'kafkasync status' shows the leader")
		return api.Result{}, cluster.Mark(refusal, cluster.ErrRepeatable)
	case errors.Is(err, raftstate.ErrNoResponse):
		return api.Result{}, interruptedError(cmd, err)
	case err != nil:
		return api.Result{}, unknownOutcomeError(err)
	case v.Repeatable:
		return api.Result{}, cluster.Mark(v.toError(), cluster.ErrRepeatable)
	}
	return v.Result, v.toError()
}

// ExecuteForwarded executes a command that another node has forwarded to this one.
func (op *Operator) ExecuteForwarded(ctx context.Context, f Forwarded) (Outcome, error) {
	command, err := f.decodeCommand()
	if err != nil {
		return Outcome{}, err
	}
	return outcomeOf(op.executeAsLeader(ctx, command)), nil
}
