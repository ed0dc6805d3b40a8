package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// propose stores c in the Raft log. It returns the pipeline's state once a quorum has stored c and
// this node has applied it. If ctx ends first, or leadership is lost, c may still be stored.
func (n *Node) propose(ctx context.Context, c state.Command) (state.PipelineState, error) {
	if !n.machine.isMigrated() {
		if err := n.Barrier(ctx); err != nil {
			return state.PipelineState{}, err
		}
	}
	return n.appendCommand(ctx, c)
}

// proposeAsPatch is propose for a command whose value is large, and changes little.
func (n *Node) proposeAsPatch(ctx context.Context, c state.Patchable) (state.PipelineState, error) {
	r, err := n.propose(ctx, n.machine.patchFor(c))
	if errors.Is(err, state.ErrStalePatch) { // another write of the value was under way
		return n.propose(ctx, c)
	}
	return r, err
}

// putFenced stores a value under a pipeline's name, if epoch is that of its newest lease.
func (n *Node) putFenced(ctx context.Context, c state.Put, epoch uint64) error {
	if epoch == 0 { // it would lift the fence
		return fmt.Errorf("pipeline %q has no lease: %w", c.Key, ErrFenced)
	}

	c.Epoch = epoch
	_, err := n.propose(ctx, c)
	return err
}

// maxConcurrentCommands is how many commands wait for a quorum together. There can be one for each
// table.
const maxConcurrentCommands = 256

// storeConcurrently stores commands in any order. Raft replicates concurrent ones in one round trip.
func storeConcurrently(
	ctx context.Context, commands []state.Command, store func(context.Context, state.Command) (state.PipelineState, error),
) error {
	for batch := range slices.Chunk(commands, maxConcurrentCommands) {
		errs := slicesx.MapConcurrently(batch, func(c state.Command) error {
			_, err := store(ctx, c)
			return err
		})
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// appendCommand is propose without the wait for the migration.
func (n *Node) appendCommand(ctx context.Context, c state.Command) (state.PipelineState, error) {
	data := state.Encode(c)
	var applied raft.ApplyFuture
	err := n.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future {
		applied = r.Apply(data, 0)
		return applied
	})
	if err != nil {
		return state.PipelineState{}, err
	}

	out, ok := applied.Response().(outcome)
	if !ok {
		return state.PipelineState{}, fmt.Errorf("applying command %d: Raft returned a response of the unexpected type %T",
			data[0], applied.Response())
	}
	return out.record, out.err
}

// Barrier returns once this node has applied all committed entries, and the state has today's
// format. Only the leader may call it.
func (n *Node) Barrier(ctx context.Context) error {
	var term uint64
	err := n.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future {
		term = r.CurrentTerm()
		return r.Barrier(0)
	})
	if err != nil {
		return err
	}

	if err := n.migrate(ctx); err != nil {
		return err
	}

	n.appliedTerm.Store(term)
	return nil
}

// ConfirmLeadership returns nil once a quorum has confirmed that this node leads, and the node has
// applied the entries of all earlier leaders. Its state is then current. Status alone proves
// neither: a new leader may lag behind its log, and a stalled one learns late of its successor.
//
// It writes to the Raft log only until one Barrier of the term has passed.
func (n *Node) ConfirmLeadership(ctx context.Context) error {
	r, err := n.raftIfLeader()
	if err != nil {
		return err
	}

	if n.appliedTerm.Load() != r.CurrentTerm() {
		return n.Barrier(ctx)
	}
	return n.awaitRaftOperation(ctx, (*raft.Raft).VerifyLeader)
}

// awaitRaftOperation starts a Raft operation and waits until a quorum has stored it. A raft.Future
// takes no context, so a separate goroutine waits for the future.
//
// That goroutine ends when the quorum responds or the operation fails. If the quorum is lost, the
// operation fails after the leader lease timeout. If the disk hangs, the operation fails after
// Config.DiskTimeout, but only if another node could take over; otherwise the goroutine keeps
// waiting.
func (n *Node) awaitRaftOperation(ctx context.Context, start func(*raft.Raft) raft.Future) error {
	r, err := n.acquireRaftForOperation()
	if err != nil {
		return err
	}

	answered := make(chan error, 1)
	go func() {
		defer n.inflight.Done()
		answered <- start(r).Error()
	}()

	select {
	case <-ctx.Done():
		return fmt.Errorf("waiting for a quorum to commit a Raft log entry (the entry may still be committed later): %w", context.Cause(ctx))
	case err := <-answered:
		return translateRaftError(err)
	}
}

// acquireRaftForOperation returns the Raft instance, or ErrStopped if Raft is not running. On
// success, the caller must call n.inflight.Done.
func (n *Node) acquireRaftForOperation() (*raft.Raft, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.raft == nil || n.phase == closed {
		return nil, ErrStopped
	}
	n.inflight.Add(1)
	return n.raft, nil
}

// translateRaftError maps errors of the Raft library to this package's sentinel errors.
func translateRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", ErrLeadershipLost, err)
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", ErrStopped, err)
	default:
		return err
	}
}
