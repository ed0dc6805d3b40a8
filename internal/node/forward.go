package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// forwardLimit is longer than an order may take, and shorter than HTTP waits.
const forwardLimit = orderLimit + 3*time.Second

// forwarded is an order on its way to the leader, with the pipeline beside it if its JSON lacks that.
type forwarded struct {
	Kind     string          `json:"kind"` // see orderKinds
	Pipeline string          `json:"pipeline"`
	Order    json.RawMessage `json:"order"`
}

func forwardedOf(o api.Order) (forwarded, error) {
	kind, err := kindOfOrder(o)
	if err == nil && kind.name == "" {
		err = fmt.Errorf("an order of type %T is not for the leader", o)
	}
	if err != nil {
		return forwarded{}, err
	}
	return kind.forward(o)
}

// order returns the order that was forwarded.
func (f forwarded) order() (api.Order, error) {
	kinds := orderKinds()
	at := slices.IndexFunc(kinds, func(k orderKind) bool { return k.name == f.Kind && f.Kind != "" })
	if at < 0 {
		return nil, fmt.Errorf("an order of kind %q is unknown to this version", f.Kind)
	}
	return kinds[at].read(f)
}

// orderReply is the outcome of an order, which the leader returns to the node that forwarded it.
type orderReply struct {
	Result api.Result       `json:"result"`
	Error  string           `json:"error"` // "": the order was carried out
	Code   int              `json:"code"`  // HTTP status of a refusal; 0 if Error is none
	Fault  *kafkasync.Fault `json:"fault"` // Error as data; nil if it is no Fault
}

func orderReplyOf(result api.Result, err error) orderReply {
	v := orderReply{Result: result}
	if err == nil {
		return v
	}
	v.Error = err.Error()
	var refused *api.Refusal
	if errors.As(err, &refused) {
		v.Code = refused.Code
	}
	if found := (*kafkasync.Fault)(nil); errors.As(err, &found) {
		v.Fault = api.TroubleOf(err).Fault
	}
	return v
}

// failure returns the error that the reply was made from, with all that callers look at: the text, the Fault, and the code of a refusal.
func (r orderReply) failure() error {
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

// forward sends an order to the leader and returns the outcome.
func (op *operator) forward(ctx context.Context, o api.Order) (api.Result, error) {
	d, err := forwardedOf(o)
	if err != nil {
		return api.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, forwardLimit)
	defer cancel()
	v, err := ask[orderReply](ctx, op.peers.Ask, askOrder, d)
	switch {
	case errors.Is(err, raftstate.ErrNoLeader), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
		return api.Result{}, refuse(http.StatusServiceUnavailable, fmt.Sprintf("no node leads the cluster, as far as node %s knows", op.peers.Status().ID), "",
			"try again once one does: kafkasync status")
	case err != nil:
		return api.Result{}, fmt.Errorf("the order was given to the leader, and may have been carried out; look at 'kafkasync status': %w", err)
	}
	return v.Result, v.failure()
}

// lookEvery is how often a node checks who leads while it waits for a leader or its answer.
const lookEvery = 20 * time.Millisecond

// errDeposed means that the node which was asked does not lead any more.
var errDeposed = errors.New("it leads no more")

// askLeader asks the leader for the status of the cluster. It gives up with errDeposed once this node knows
// that the leader has changed: a leader that is frozen would never answer.
func (r *report) askLeader(ctx context.Context, leader string) (api.Status, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		tick := time.NewTicker(lookEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if r.peers.Status().Leader != leader {
					cancel(errDeposed)
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	status, err := ask[api.Status](ctx, r.peers.Ask, askStatus, nil)
	if err != nil && errors.Is(context.Cause(ctx), errDeposed) {
		err = errDeposed
	}
	return status, err
}

// awaitLeader waits until this node knows a leader, and reports whether it did before ctx ended.
func (r *report) awaitLeader(ctx context.Context) bool {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for r.peers.Status().Leader == "" {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
