package supervisor

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

var (
	errInterruptedByCommand = errors.New("an admin command is running")
	// ErrBusy is returned while another command for the same pipeline runs.
	ErrBusy = errors.New("another command is running for this pipeline")
)

// command is a function to call under a pipeline's lease while the pipeline is not running.
type command struct {
	do       func(ctx context.Context, l *raftstate.Lease) error
	deadline time.Time
	done     chan error // receives the result, if the supervisor accepted the command
}

// commandQueue hands commands to a supervisor, one at a time.
type commandQueue struct {
	busy  atomic.Bool
	queue chan *command
	ended chan struct{} // closed when the supervisor stops accepting commands
}

func newCommandQueue() *commandQueue {
	return &commandQueue{queue: make(chan *command), ended: make(chan struct{})}
}

// submit passes a command to the supervisor and returns its result. Once accepted, the command runs
// to completion even if ctx is canceled, because a half-executed command would be worse.
func (q *commandQueue) submit(ctx context.Context, do func(context.Context, *raftstate.Lease) error) error {
	if !q.busy.CompareAndSwap(false, true) {
		return ErrBusy
	}
	defer q.busy.Store(false)

	ctx, cancel := context.WithTimeoutCause(ctx, cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	deadline, _ := ctx.Deadline()
	cmd := &command{do: do, deadline: deadline, done: make(chan error, 1)}
	select {
	case q.queue <- cmd:
		return <-cmd.done
	case <-q.ended:
		return raftstate.ErrStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// next waits for a command. It returns nil when ctx is canceled or timeout fires.
func (q *commandQueue) next(ctx context.Context, timeout <-chan time.Time) *command {
	select {
	case next := <-q.queue:
		return next
	case <-timeout:
	case <-ctx.Done():
	}
	return nil
}

func (q *commandQueue) close() { close(q.ended) }
