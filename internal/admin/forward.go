package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

// forwardTimeout is longer than a command may take, and shorter than HTTP waits.
const forwardTimeout = cluster.CommandTimeout + 3*time.Second

// Forwarded is a command on its way to the leader, with the pipeline beside it if its JSON lacks that.
type Forwarded struct {
	Kind     string          `json:"kind"` // see commandKinds
	Pipeline string          `json:"pipeline"`
	Order    json.RawMessage `json:"order"`
}

func forwardedOf(o api.Order) (Forwarded, error) {
	kind, err := kindOfCommand(o)
	if err == nil && kind.name == "" {
		err = fmt.Errorf("a command of type %T cannot be forwarded to the leader", o)
	}
	if err != nil {
		return Forwarded{}, err
	}
	return kind.forward(o)
}

// command returns the order that was forwarded.
func (f Forwarded) command() (api.Order, error) {
	kinds := commandKinds()
	at := slices.IndexFunc(kinds, func(k commandKind) bool { return k.name == f.Kind && f.Kind != "" })
	if at < 0 {
		return nil, fmt.Errorf("this release does not support commands of kind %q", f.Kind)
	}
	return kinds[at].read(f)
}

// Outcome is the outcome of a command, which the leader returns to the node that forwarded it.
type Outcome struct {
	Result api.Result       `json:"result"`
	Error  string           `json:"error"` // "": the command was carried out
	Code   int              `json:"code"`  // HTTP status of a refusal; 0 if Error is none
	Fault  *kafkasync.Fault `json:"fault"` // Error as data; nil if it is no Fault
}

func outcomeOf(result api.Result, err error) Outcome {
	v := Outcome{Result: result}
	if err == nil {
		return v
	}
	v.Error = err.Error()
	var refused *api.Refusal
	if errors.As(err, &refused) {
		v.Code = refused.Code
	}
	if found := (*kafkasync.Fault)(nil); errors.As(err, &found) {
		v.Fault = api.LastErrorOf(err).Fault
	}
	return v
}

// failure returns the error that the reply was made from, with all that callers look at: the text, the Fault, and the code of a refusal.
func (r Outcome) failure() error {
	switch {
	case r.Error == "":
		return nil
	case r.Fault == nil:
		return errors.New(r.Error)
	case r.Fault.Error() != r.Error: // an earlier release leaves out of the Fault what was being done, and the cause
		r.Fault = &kafkasync.Fault{What: r.Error}
	}
	if r.Code != 0 {
		return &api.Refusal{Code: r.Code, Fault: *r.Fault}
	}
	return r.Fault
}

// forward sends a command to the leader and returns the outcome.
func (op *Operator) forward(ctx context.Context, o api.Order) (api.Result, error) {
	d, err := forwardedOf(o)
	if err != nil {
		return api.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	v, err := cluster.Ask[Outcome](ctx, op.Peers.Ask, cluster.AskCommand, d)
	switch {
	case errors.Is(err, raftstate.ErrNoLeader), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
		return api.Result{}, api.Refuse(api.Unavailable, fmt.Sprintf("node %s reports that the cluster "+
			"has no leader", op.Peers.Status().ID), "",
			"retry after the election; 'kafkasync status' shows the leader")
	case err != nil:
		return api.Result{}, fmt.Errorf("the leader did not confirm the command, but may have executed it (check 'kafkasync status'): %w", err)
	}
	return v.Result, v.failure()
}

// ExecuteForwarded executes a command that another node has forwarded to this one.
func (op *Operator) ExecuteForwarded(ctx context.Context, f Forwarded) (Outcome, error) {
	command, err := f.command()
	if err != nil {
		return Outcome{}, err
	}
	return outcomeOf(op.carryOut(ctx, command)), nil
}
