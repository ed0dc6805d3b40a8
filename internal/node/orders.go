package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// orderLimit bounds an order, from its arrival to its answer. The run that it interrupts may take
// 7 s of it to end; HTTP cuts an answer off at 30 s.
const orderLimit = 25 * time.Second

var (
	errOrdered = errors.New("an operator's order is carried out")
	errBusy    = errors.New("another order for this pipeline is being carried out")
	errLate    = fmt.Errorf("the order took longer than %s; look at 'kafkasync status' for how far it came", orderLimit)
)

// order is a function to be called under a pipeline's lease, while the pipeline does not run.
type order struct {
	do       func(ctx context.Context, l *raftstate.Lease) error
	deadline time.Time
	done     chan error // gets one value once the order has been received
}

// carryOut calls do under a lease that hold takes.
func (o *order) carryOut(ctx context.Context, name string,
	hold func(context.Context, string, func(context.Context, *raftstate.Lease) error) error,
) error {
	ctx, cancel := context.WithDeadlineCause(ctx, o.deadline, errLate)
	defer cancel()
	err := hold(ctx, name, o.do)
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", context.Cause(ctx), err) // libraries return only "deadline exceeded"
	}
	return err
}

// orders hands orders to a supervisor, one at a time.
type orders struct {
	busy  atomic.Bool
	queue chan *order
	ended chan struct{} // closed when the supervisor receives no more orders
}

func newOrders() *orders { return &orders{queue: make(chan *order), ended: make(chan struct{})} }

// submit hands an order to the supervisor and returns the outcome. Once the supervisor has received it, the
// order is carried out even if ctx ends: half of it would be worse than all.
func (o *orders) submit(ctx context.Context, do func(context.Context, *raftstate.Lease) error) error {
	if !o.busy.CompareAndSwap(false, true) {
		return errBusy
	}
	defer o.busy.Store(false)
	ctx, cancel := context.WithTimeoutCause(ctx, orderLimit, errLate)
	defer cancel()
	deadline, _ := ctx.Deadline()
	given := &order{do: do, deadline: deadline, done: make(chan error, 1)}
	select {
	case o.queue <- given:
		return <-given.done
	case <-o.ended:
		return raftstate.ErrStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// next waits for an order, and returns nil when ctx has ended or the pause is over.
func (o *orders) next(ctx context.Context, over <-chan time.Time) *order {
	select {
	case next := <-o.queue:
		return next
	case <-over:
	case <-ctx.Done():
	}
	return nil
}

func (o *orders) close() { close(o.ended) }

// orderKind is how a node reads, forwards and carries out one kind of order.
type orderKind struct {
	name     string // among nodes, also of other releases, so it never changes; "": the order is not forwarded
	is       func(o api.Order) bool
	forward  func(o api.Order) (forwarded, error)
	read     func(f forwarded) (api.Order, error)
	carryOut func(op *operator, ctx context.Context, o api.Order) (api.Result, error)
}

// orderKinds lists all kinds. A new one also needs a route in package web.
func orderKinds() []orderKind {
	return []orderKind{
		kindOf("recover", (*operator).recover, func(o *api.Recover) *string { return &o.Pipeline }),
		kindOf("position", (*operator).setPosition, func(o *api.SetPosition) *string { return &o.Pipeline }),
		kindOf("forget", (*operator).forget, nil),
		kindOf("drop", (*operator).drop, func(o *api.Drop) *string { return &o.Pipeline }),
		kindOf("pause", (*operator).pause, func(o *api.Pause) *string { return &o.Pipeline }),
		kindOf("resume", (*operator).resume, func(o *api.Resume) *string { return &o.Pipeline }),
		kindOf("backfill", (*operator).startBackfill, nil),
		kindOf("backfill/steer", (*operator).steerBackfill, nil),
		kindOf("gap/close", (*operator).closeGap, nil),
		kindOf("acknowledge", (*operator).acknowledge, nil),
		kindOf("store/steer", (*operator).steerStore, nil),
		kindOf("store/report", (*operator).reportStore, nil),
		kindOf("", (*operator).changeMembers, nil), // raftstate forwards these two
		kindOf("", (*operator).transfer, nil),
	}
}

// kindOf returns a kind of order, given the method that carries it out. apart returns the pipeline of an order whose JSON lacks it,
// because over HTTP it stands in the path.
func kindOf[O api.Order](name string, do func(*operator, context.Context, O) (api.Result, error), apart func(*O) *string) orderKind {
	return orderKind{
		name: name,
		is: func(o api.Order) bool {
			_, ok := o.(O)
			return ok
		},
		forward: func(o api.Order) (f forwarded, err error) {
			order := o.(O)
			f.Kind = name
			if apart != nil {
				f.Pipeline = *apart(&order)
			}
			f.Order, err = json.Marshal(order)
			return f, err
		},
		// Like the HTTP API, this refuses unknown fields: an order that is carried out without one of its fields could do the opposite
		// of its purpose.
		read: func(f forwarded) (api.Order, error) {
			var order O
			dec := json.NewDecoder(strings.NewReader(string(f.Order)))
			dec.DisallowUnknownFields()
			if err := dec.Decode(&order); err != nil {
				return nil, fmt.Errorf("reading an order of kind %s: %w", name, err)
			}
			if apart != nil {
				*apart(&order) = f.Pipeline
			}
			return order, nil
		},
		carryOut: func(op *operator, ctx context.Context, o api.Order) (api.Result, error) { return do(op, ctx, o.(O)) },
	}
}

// kindOfOrder returns the kind of an order.
func kindOfOrder(o api.Order) (orderKind, error) {
	kinds := orderKinds()
	at := slices.IndexFunc(kinds, func(k orderKind) bool { return k.is(o) })
	if at < 0 {
		return orderKind{}, fmt.Errorf("an order of type %T is unknown", o)
	}
	return kinds[at], nil
}
