package status

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
)

// errDeposed means that the node which was asked does not lead any more.
var errDeposed = errors.New("the node is no longer the leader")

// askLeader asks the leader for the status of the cluster. It gives up with errDeposed once this
// node knows that the leader has changed: a leader that is frozen would never answer.
func (r *Collector) askLeader(ctx context.Context, leader string) (api.Status, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		tick := time.NewTicker(cluster.LeaderPollInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if r.Peers.Status().Leader != leader {
					cancel(errDeposed)
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	status, err := cluster.Ask[api.Status](ctx, r.Peers.Ask, cluster.AskStatus, nil)
	if err != nil && errors.Is(context.Cause(ctx), errDeposed) {
		err = errDeposed
	}
	return status, err
}

// awaitLeader waits until this node knows a leader, and reports whether it did before ctx ended.
func (r *Collector) awaitLeader(ctx context.Context) bool {
	tick := time.NewTicker(cluster.LeaderPollInterval)
	defer tick.Stop()
	for r.Peers.Status().Leader == "" {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
