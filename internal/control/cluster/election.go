package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	// ElectionWait is how long a command waits for a leader. It covers a stall of two seconds and
	// several rounds of voting.
	ElectionWait = 10 * time.Second
	// LeaderPollInterval is how often a node checks which node is the leader while it waits for an
	// election or for the leader's response.
	LeaderPollInterval = 20 * time.Millisecond
)

var (
	// ErrRepeatable marks the error of an attempt that lacked a leader, and that is safe to repeat.
	ErrRepeatable = errors.New("the request may be repeated once there is a leader")
	// ErrInterrupted marks the error of an attempt that lost its leader midway. It may have taken
	// effect.
	ErrInterrupted = errors.New("the leader was lost during the request")
)

// Mark returns an error that has the text of err, and matches both err and mark.
func Mark(err, mark error) error { return &markedError{err, mark} }

type markedError struct{ err, mark error }

func (m *markedError) Error() string        { return m.err.Error() }
func (m *markedError) Unwrap() error        { return m.err }
func (m *markedError) Is(target error) bool { return target == m.mark }

// OutlastElection repeats an attempt for as long as it fails with ErrRepeatable, and returns its
// last error. It gives up when ctx ends, or when the timeout has passed since the first failure.
func OutlastElection(ctx context.Context, timeout time.Duration, attempt func() error) error {
	err := attempt()

	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for errors.Is(err, ErrRepeatable) && wait.For(waiting, LeaderPollInterval) {
		err = attempt()
	}
	return err
}

// RequireLeader returns an api.Refusal, marked ErrRepeatable, if this node is not the leader. A
// command may call it only while a repetition would be harmless.
func RequireLeader(peers Peers) error {
	s := peers.Status()
	if IsLeader(s) {
		return nil
	}
	return NotLeaderError(s)
}

// NotLeaderError returns the error of RequireLeader for a node with the status s.
func NotLeaderError(s raftstate.Status) error {
	fix := "retry once a leader has been elected"
	if s.Leader != "" && s.Leader != s.ID {
		fix = "send the command to node " + s.Leader
	}

	refusal := api.Refuse(api.Unavailable, fmt.Sprintf("node %s is not the leader", s.ID), "", fix)
	if s.Role == "stopped" { // this node will not learn of another leader
		return refusal
	}
	return Mark(refusal, ErrRepeatable)
}

// ConfirmLeader is like RequireLeader, but asks a quorum, and waits until this node's state is
// current. A node that has stalled is thus stopped before it begins a command, rather than midway.
func ConfirmLeader(ctx context.Context, peers Peers) error {
	err := peers.ConfirmLeadership(ctx)
	if errors.Is(err, raftstate.ErrLeadershipLost) || errors.Is(err, raftstate.ErrStopped) {
		return NotLeaderError(peers.Status())
	}
	return err
}

// RefusalIfNoLeader converts an error caused by a missing or changing leader to an api.Refusal with
// the code Unavailable, marked ErrRepeatable or ErrInterrupted. It returns other errors unchanged.
func RefusalIfNoLeader(err error) error {
	refusal := api.Refuse(api.Unavailable, "the cluster has no leader", "", "retry after the election; 'kafkasync status' shows the leader")

	switch {
	case errors.Is(err, raftstate.ErrNoLeader), errors.Is(err, raftstate.ErrNotSent):
		return Mark(refusal, ErrRepeatable)
	case errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped), errors.Is(err, raftstate.ErrNoResponse):
		return Mark(refusal, ErrInterrupted)
	}
	return err
}

// cancelWhen returns a context that ends with the cause raftstate.ErrLeadershipLost once lost
// returns true.
func cancelWhen(ctx context.Context, lost func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for range wait.Ticks(ctx, LeaderPollInterval) {
			if lost() {
				cancel(raftstate.ErrLeadershipLost)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// AskLeaderUntilReplaced is like Peers.AskLeader, but fails with raftstate.ErrLeadershipLost once
// this node knows of a successor: a leader that is frozen would never answer. It is for requests
// that are safe to repeat.
func AskLeaderUntilReplaced(peers Peers) func(context.Context, []byte) ([]byte, error) {
	return func(ctx context.Context, payload []byte) ([]byte, error) {
		asked := peers.Status().Leader
		ctx, cancel := cancelWhen(ctx, func() bool {
			leader := peers.Status().Leader
			return leader != "" && leader != asked
		})
		defer cancel()

		answer, err := peers.AskLeader(ctx, payload)
		if cause := context.Cause(ctx); err != nil && errors.Is(cause, raftstate.ErrLeadershipLost) {
			return nil, cause
		}
		return answer, err
	}
}

// HoldFunc calls fn under a pipeline's lease. It is implemented by (*raftstate.Node).HoldLease.
type HoldFunc func(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error

// HoldOnlyAsLeader adapts hold for commands. hold waits until this node leads again, which may be
// never. The result fails instead, with ErrRepeatable if fn has not been called.
func HoldOnlyAsLeader(status func() raftstate.Status, hold HoldFunc) HoldFunc {
	return func(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error {
		ctx, cancel := cancelWhen(ctx, func() bool { return !IsLeader(status()) })
		defer cancel()

		var began, interrupted bool
		err := hold(ctx, pipeline, func(ctx context.Context, l *raftstate.Lease) error {
			began = true
			err := fn(ctx, l)

			// Libraries report only "context canceled".
			interrupted = errors.Is(context.Cause(ctx), raftstate.ErrLeadershipLost)
			return err
		})

		switch {
		case err == nil:
			return nil
		case !began && errors.Is(err, raftstate.ErrLeadershipLost):
			return NotLeaderError(status())
		case interrupted:
			return Mark(err, ErrInterrupted)
		}
		return err
	}
}
