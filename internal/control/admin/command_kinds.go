package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// commandKind defines how a node decodes, forwards and executes one kind of command.
type commandKind struct {
	// name identifies the kind between nodes. It is empty for commands that are not forwarded.
	name    string
	matches func(cmd api.Command) bool
	forward func(cmd api.Command) (Forwarded, error)
	decode  func(f Forwarded) (api.Command, error)
	execute func(op *Operator, ctx context.Context, cmd api.Command) (api.Result, error)
}

// commandKinds lists all kinds of admin commands. A new kind also needs a route in package web.
func commandKinds() []commandKind {
	return []commandKind{
		newCommandKind("recover", (*Operator).recoverPipeline, func(cmd *api.Recover) *string { return &cmd.Pipeline }),
		newCommandKind("adopt", (*Operator).adopt, nil),
		newCommandKind("position", (*Operator).setPosition, func(cmd *api.SetPosition) *string { return &cmd.Pipeline }),
		newCommandKind("forget", (*Operator).forgetTable, nil),
		newCommandKind("drop", (*Operator).drop, func(cmd *api.Drop) *string { return &cmd.Pipeline }),
		newCommandKind("pause", (*Operator).pause, func(cmd *api.Pause) *string { return &cmd.Pipeline }),
		newCommandKind("resume", (*Operator).resume, func(cmd *api.Resume) *string { return &cmd.Pipeline }),
		newCommandKind("backfill", (*Operator).startBackfill, nil),
		newCommandKind("backfill/steer", (*Operator).changeBackfillState, nil),
		newCommandKind("gap/close", (*Operator).closeGaps, nil),
		newCommandKind("acknowledge", (*Operator).acknowledgeLostMessages, nil),
		newCommandKind("consumer/forget", (*Operator).forgetConsumer, nil),
		newCommandKind("consumer/rebuild", (*Operator).rebuildConsumer, nil),
		newCommandKind("consumer/explain", (*Operator).explainRow, nil),
		newCommandKind("consumer/letters", (*Operator).settleLetters, nil),
		newCommandKind("consumer/skip", (*Operator).skipMessage, nil),
		newCommandKind("deletes", (*Operator).decideDeletes, nil),

		newStoreCommandKind("store/steer", Stores.ExecuteStoreCommand),
		newStoreCommandKind("store/wait", Stores.Wait),
		newStoreCommandKind("store/pause", Stores.Pause),
		newStoreCommandKind("store/explain", Stores.Explain),
		newStoreCommandKind("store/report", Stores.HandleHeartbeat),
		newStoreCommandKind("stores/listen", Stores.LongPollAllStores),

		newCommandKind("", (*Operator).reload, nil),
		newCommandKind("", (*Operator).changeMembers, nil), // raftstate forwards these two
		newCommandKind("", (*Operator).transferLeadership, nil),
	}
}

// newCommandKind returns a commandKind that executes its commands by calling `do`.
//
// Some commands omit the pipeline name from their JSON, because the HTTP API takes it from the URL
// path. For these, pipelineField returns a pointer to the command's pipeline field. For all others,
// pipelineField is nil.
func newCommandKind[O api.Command](
	name string, do func(*Operator, context.Context, O) (api.Result, error), pipelineField func(*O) *string,
) commandKind {
	return commandKind{
		name: name,
		matches: func(cmd api.Command) bool {
			_, ok := cmd.(O)
			return ok
		},

		forward: func(cmd api.Command) (f Forwarded, err error) {
			command := cmd.(O)
			f.Kind = name
			if pipelineField != nil {
				f.Pipeline = *pipelineField(&command)
			}
			f.Command, err = json.Marshal(command)
			return f, err
		},

		// Reject unknown fields, as the HTTP API does. Ignoring a field could make the command do
		// the opposite of what was intended.
		decode: func(f Forwarded) (api.Command, error) {
			var command O
			dec := json.NewDecoder(strings.NewReader(string(f.Command)))
			dec.DisallowUnknownFields()
			if err := dec.Decode(&command); err != nil {
				return nil, fmt.Errorf("reading a command of kind %s: %w", name, err)
			}

			if pipelineField != nil {
				*pipelineField(&command) = f.Pipeline
			}
			return command, nil
		},

		execute: func(op *Operator, ctx context.Context, cmd api.Command) (api.Result, error) {
			return do(op, ctx, cmd.(O))
		},
	}
}

// newStoreCommandKind returns a commandKind that a method of Operator.Stores executes.
func newStoreCommandKind[O api.Command](name string, do func(Stores, context.Context, O) (api.Result, error)) commandKind {
	return newCommandKind(name, func(op *Operator, ctx context.Context, cmd O) (api.Result, error) { return do(op.Stores, ctx, cmd) }, nil)
}

func kindOfCommand(cmd api.Command) (commandKind, error) {
	kinds := commandKinds()
	at := slices.IndexFunc(kinds, func(k commandKind) bool { return k.matches(cmd) })
	if at < 0 {
		return commandKind{}, fmt.Errorf("unknown command type %T", cmd)
	}
	return kinds[at], nil
}

func (op *Operator) reload(ctx context.Context, cmd api.Reload) (api.Result, error) {
	if op.Reload == nil {
		return api.Result{}, api.Refuse(api.Conflict, "this node has no config file to reload", "", "")
	}
	return op.Reload(ctx, cmd)
}
