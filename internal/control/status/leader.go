package status

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// errDeposed means that the queried node is no longer the leader.
var errDeposed = errors.New("the node is no longer the leader")

// fetchStatusFromLeader asks the leader for the status of the cluster. It gives up with errDeposed
// once this node knows that the leader has changed: a leader that is frozen would never answer.
func (r *Collector) fetchStatusFromLeader(ctx context.Context, leader string) (api.Status, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for range wait.Ticks(ctx, cluster.LeaderPollInterval) {
			if r.Peers.Status().Leader != leader {
				cancel(errDeposed)
			}
		}
	}()
	status, err := cluster.SendRequest[api.Status](ctx, r.Peers.AskLeader, cluster.AskStatus, nil)
	if err != nil && errors.Is(context.Cause(ctx), errDeposed) {
		err = errDeposed
	}
	return status, err
}

// awaitLeader waits until this node knows a leader, and reports whether it did before ctx ended.
func (r *Collector) awaitLeader(ctx context.Context) bool {
	return wait.Poll(ctx, cluster.LeaderPollInterval, func() bool { return r.Peers.Status().Leader != "" })
}
