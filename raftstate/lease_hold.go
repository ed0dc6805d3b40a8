package raftstate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// HoldLease waits until this node is the leader, acquires the pipeline's lease, and returns the
// result of fn. The context of fn is canceled when ctx is, when this node loses leadership
// (context.Cause is ErrLeadershipLost), or when Run is stopping (ErrStopped). fn must then return,
// but may first commit what is already durable.
//
// Every call gets its own epoch. A concurrent call for the same pipeline fails with ErrHeld.
func (n *Node) HoldLease(ctx context.Context, pipeline string, fn func(ctx context.Context, l *Lease) error) error {
	if pipeline == "" {
		return errors.New("acquiring a pipeline's lease: the pipeline has no name")
	}

	leave, err := n.registerHoldLeaseCall(pipeline)
	if err != nil {
		return fmt.Errorf("acquiring the lease of pipeline %q: %w", pipeline, err)
	}
	defer leave()

	for {
		t, err := n.awaitLeadership(ctx)
		if err != nil {
			return fmt.Errorf("waiting for the lease of pipeline %q: %w", pipeline, err)
		}

		l, err := n.acquireLease(ctx, t, pipeline)
		if err != nil && !errors.Is(err, ErrLeadershipLost) {
			return fmt.Errorf("acquiring the lease of pipeline %q: %w", pipeline, err)
		}
		if err == nil && n.tryRegisterLeaseHolder(t) {
			return callWithLease(ctx, t, l, fn)
		}

		// Raft rejected the command because this node is losing leadership, but trackLeadership may
		// not have noticed yet. Wait until it closes t.ended, instead of retrying in a busy loop.
		// The timeout is for a failed leadership transfer: Raft then rejects commands briefly
		// although this node stays the leader, so t.ended is never closed.
		select {
		case <-t.ended:
		case <-ctx.Done():
		case <-time.After(n.cfg.ElectionTimeout / 2):
		}
	}
}

// registerHoldLeaseCall records that a HoldLease call is running for a pipeline. It fails if
// another such call is running already.
func (n *Node) registerHoldLeaseCall(pipeline string) (leave func(), err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.phase >= closing {
		return nil, ErrStopped
	}
	if _, ok := n.held[pipeline]; ok {
		return nil, ErrHeld
	}

	n.held[pipeline] = struct{}{}
	n.holds.Add(1)

	return func() {
		n.mu.Lock()
		delete(n.held, pipeline)
		n.mu.Unlock()
		n.holds.Done()
	}, nil
}

// awaitLeadership waits until this node leads, and returns its term.
func (n *Node) awaitLeadership(ctx context.Context) (*leadershipTerm, error) {
	for {
		n.mu.Lock()
		phase := n.phase
		t := n.term
		changed := n.changed.Next()
		n.mu.Unlock()

		if phase >= closing {
			return nil, ErrStopped
		}
		if ctx.Err() == nil && t != nil {
			return t, nil
		}

		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-changed:
		}
	}
}

// tryRegisterLeaseHolder adds a lease holder to t.holders. It returns false if t, this node's term
// as leader, has already ended.
func (n *Node) tryRegisterLeaseHolder(t *leadershipTerm) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.term != t {
		return false
	}

	t.holders.Add(1)
	return true
}

// acquireLease grants the pipeline's lease to this node, and assigns the cluster ID if there is
// none yet. It first applies all committed entries, so that it cannot overlook an existing ID and
// assign a second one.
func (n *Node) acquireLease(ctx context.Context, t *leadershipTerm, pipeline string) (*Lease, error) {
	if err := n.Barrier(ctx); err != nil {
		return nil, err
	}
	if n.machine.clusterID() == "" {
		if err := n.assignClusterID(ctx, t); err != nil {
			return nil, err
		}
	}

	r, err := n.propose(ctx, state.GrantLease{Pipeline: pipeline, Holder: n.cfg.ID, Micros: time.Now().UnixMicro()})
	if err != nil {
		return nil, err
	}

	return newLease(n, pipeline, r), nil
}

// assignClusterID stores the cluster ID before the first lease is granted. It first waits until a
// majority of the members are voters. If this node were the only voter, the lease would be stored
// only on its disk, and be lost with that disk.
func (n *Node) assignClusterID(ctx context.Context, t *leadershipTerm) error {
	for {
		r, err := n.raftIfLeader()
		if err != nil {
			return err
		}

		members := r.GetConfiguration().Configuration().Servers
		voters := 0
		for _, m := range members {
			if m.Suffrage == raft.Voter {
				voters++
			}
		}
		if voters > len(members)/2 {
			break
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-t.ended:
			return t.cause
		case <-time.After(maintainInterval):
		}
	}

	// The loop above has waited for nodes to be promoted to voters. This entry follows those
	// promotions in the Raft log, so a quorum of all the voters must store it. The cluster ID
	// therefore survives the loss of this node's disk.
	if _, err := n.propose(ctx, state.SetClusterID{ClusterID: n.localClusterID()}); err != nil {
		return fmt.Errorf("storing the cluster id: %w", err)
	}
	return nil
}

// callWithLease calls fn with a context that ends when ctx ends, or when this node's term as leader
// ends.
func callWithLease(ctx context.Context, t *leadershipTerm, l *Lease, fn func(context.Context, *Lease) error) error {
	held, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	defer func() {
		cancel(nil)
		<-watched
		t.holders.Done()
	}()

	go func() {
		defer close(watched)
		select {
		case <-t.ended:
			cancel(t.cause)
		case <-held.Done():
		}
	}()

	return fn(held, l)
}
