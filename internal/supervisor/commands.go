package supervisor

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

var (
	errInterruptedByCommand = errors.New("an admin command is running")
	// ErrBusy is returned while another command for the same pipeline runs.
	ErrBusy = errors.New("another command is running for this pipeline")
)

// command is a function to be called under a pipeline's lease, while the pipeline does not run.
type command struct {
	do       func(ctx context.Context, l *raftstate.Lease) error
	deadline time.Time
	done     chan error // gets one value once the command has been received
}

// carryOut calls do under a lease that hold takes.
func (o *command) carryOut(ctx context.Context, name string,
	hold func(context.Context, string, func(context.Context, *raftstate.Lease) error) error,
) error {
	ctx, cancel := context.WithDeadlineCause(ctx, o.deadline, cluster.ErrTimeout)
	defer cancel()
	err := hold(ctx, name, o.do)
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", context.Cause(ctx), err) // libraries return only "deadline exceeded"
	}
	return err
}

// commandQueue hands commands to a supervisor, one at a time.
type commandQueue struct {
	busy  atomic.Bool
	queue chan *command
	ended chan struct{} // closed when the supervisor receives no more commands
}

func newCommandQueue() *commandQueue {
	return &commandQueue{queue: make(chan *command), ended: make(chan struct{})}
}

// submit hands a command to the supervisor and returns the outcome. Once the supervisor has received it, the
// order is carried out even if ctx ends: half of it would be worse than all.
func (o *commandQueue) submit(ctx context.Context, do func(context.Context, *raftstate.Lease) error) error {
	if !o.busy.CompareAndSwap(false, true) {
		return ErrBusy
	}
	defer o.busy.Store(false)
	ctx, cancel := context.WithTimeoutCause(ctx, cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	given := &command{do: do, deadline: deadline, done: make(chan error, 1)}
	select {
	case o.queue <- given:
		return <-given.done
	case <-o.ended:
		return raftstate.ErrStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// next waits for a command, and returns nil when ctx has ended or the pause is over.
func (o *commandQueue) next(ctx context.Context, over <-chan time.Time) *command {
	select {
	case next := <-o.queue:
		return next
	case <-over:
	case <-ctx.Done():
	}
	return nil
}

func (o *commandQueue) close() { close(o.ended) }
