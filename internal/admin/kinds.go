package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/api"
)

// commandKind is how a node reads, forwards and carries out one kind of order.
type commandKind struct {
	name     string // among nodes, also of other releases, so it never changes; "": the command is not forwarded
	is       func(o api.Order) bool
	forward  func(o api.Order) (Forwarded, error)
	read     func(f Forwarded) (api.Order, error)
	carryOut func(op *Operator, ctx context.Context, o api.Order) (api.Result, error)
}

// commandKinds lists all kinds. A new one also needs a route in package web.
func commandKinds() []commandKind {
	return []commandKind{
		kindOf("recover", (*Operator).recover, func(o *api.Recover) *string { return &o.Pipeline }),
		kindOf("position", (*Operator).setPosition, func(o *api.SetPosition) *string { return &o.Pipeline }),
		kindOf("forget", (*Operator).forget, nil),
		kindOf("drop", (*Operator).drop, func(o *api.Drop) *string { return &o.Pipeline }),
		kindOf("pause", (*Operator).pause, func(o *api.Pause) *string { return &o.Pipeline }),
		kindOf("resume", (*Operator).resume, func(o *api.Resume) *string { return &o.Pipeline }),
		kindOf("backfill", (*Operator).startBackfill, nil),
		kindOf("backfill/steer", (*Operator).steerBackfill, nil),
		kindOf("gap/close", (*Operator).closeGap, nil),
		kindOf("acknowledge", (*Operator).acknowledge, nil),
		kindOf("store/steer", (*Operator).steerStore, nil),
		kindOf("store/wait", (*Operator).waitStore, nil),
		kindOf("store/report", (*Operator).reportStore, nil),
		kindOf("store/listen", (*Operator).listenStore, nil),
		kindOf("", (*Operator).reload, nil),
		kindOf("", (*Operator).changeMembers, nil), // raftstate forwards these two
		kindOf("", (*Operator).transfer, nil),
	}
}

// kindOf returns a kind of command, given the method that carries it out. apart returns the pipeline of a command whose JSON lacks it,
// because over HTTP it stands in the path.
func kindOf[O api.Order](name string, do func(*Operator, context.Context, O) (api.Result, error), apart func(*O) *string) commandKind {
	return commandKind{
		name: name,
		is: func(o api.Order) bool {
			_, ok := o.(O)
			return ok
		},
		forward: func(o api.Order) (f Forwarded, err error) {
			command := o.(O)
			f.Kind = name
			if apart != nil {
				f.Pipeline = *apart(&command)
			}
			f.Order, err = json.Marshal(command)
			return f, err
		},
		// Like the HTTP API, this refuses unknown fields: a command that is carried out without one of its fields could do the opposite
		// of its purpose.
		read: func(f Forwarded) (api.Order, error) {
			var command O
			dec := json.NewDecoder(strings.NewReader(string(f.Order)))
			dec.DisallowUnknownFields()
			if err := dec.Decode(&command); err != nil {
				return nil, fmt.Errorf("reading a command of kind %s: %w", name, err)
			}
			if apart != nil {
				*apart(&command) = f.Pipeline
			}
			return command, nil
		},
		carryOut: func(op *Operator, ctx context.Context, o api.Order) (api.Result, error) { return do(op, ctx, o.(O)) },
	}
}

// kindOfCommand returns the kind of a command.
func kindOfCommand(o api.Order) (commandKind, error) {
	kinds := commandKinds()
	at := slices.IndexFunc(kinds, func(k commandKind) bool { return k.is(o) })
	if at < 0 {
		return commandKind{}, fmt.Errorf("unknown command type %T", o)
	}
	return kinds[at], nil
}

func (op *Operator) reload(ctx context.Context, o api.Reload) (api.Result, error) {
	if op.Reload == nil {
		return api.Result{}, api.Refuse(api.Conflict, "this node has no config file to reload", "", "")
	}
	return op.Reload(ctx, o)
}

func (op *Operator) steerStore(ctx context.Context, o api.SteerStore) (api.Result, error) {
	return op.Stores.Steer(ctx, o)
}

func (op *Operator) reportStore(ctx context.Context, o api.ReportStore) (api.Result, error) {
	return op.Stores.Report(ctx, o)
}

func (op *Operator) listenStore(ctx context.Context, o api.ListenStore) (api.Result, error) {
	return op.Stores.Listen(ctx, o)
}

func (op *Operator) waitStore(ctx context.Context, o api.WaitStore) (api.Result, error) {
	return op.Stores.Wait(ctx, o)
}
