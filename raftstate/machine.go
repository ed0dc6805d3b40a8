package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// stateMachine is the Raft state machine. The library calls Apply, Snapshot and Restore from one
// goroutine; the other methods may be called from any goroutine.
type stateMachine struct {
	mu     sync.RWMutex
	state  state.State
	lister state.Lister
	err    error         // why the machine has stopped applying entries
	broken chan struct{} // closed when err is set
	// delayedTopicsChanged is used under mu. Otherwise a watcher could read the old topics, then wait
	// for the next change, and so miss one.
	delayedTopicsChanged wait.Signal

	// observe is called under mu with the outcome of every entry; nil except in tests.
	observe func(entry *raft.Log, out outcome)
}

// outcome is the result of applying a command, which Node.propose returns. Errors of Raft itself
// are reported separately.
type outcome struct {
	record state.PipelineState
	err    error
}

func newStateMachine() *stateMachine {
	return &stateMachine{state: state.New(), broken: make(chan struct{})}
}

// Apply applies a committed entry. It stops permanently at an entry that it cannot decode, because
// skipping the entry would make this node's state diverge.
func (m *stateMachine) Apply(entry *raft.Log) any {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.err != nil {
		return outcome{err: m.err}
	}

	c, err := state.Decode(entry.Data)
	if err != nil {
		m.haltOnDecodeError(fmt.Sprintf("entry %d of the Raft log", entry.Index), err)
		return outcome{err: m.err}
	}

	revision := m.state.DelayRevision()
	r, err := m.state.Apply(c)
	// Notify watchers if the list of delayed topics has changed. The revision increases when
	// either the topics or the rules change, and SetDelayRules changes only the rules.
	if _, registers := c.(state.SetDelayRules); !registers && m.state.DelayRevision() != revision {
		m.delayedTopicsChanged.Broadcast()
	}

	out := outcome{record: r, err: err}
	if m.observe != nil {
		m.observe(entry, out)
	}
	return out
}

// haltOnDecodeError halts the machine because this version of kafkasync cannot decode an entry or
// snapshot. m.mu must be held, and m.err must be nil.
func (m *stateMachine) haltOnDecodeError(what string, cause error) {
	m.err = &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  what + " cannot be read by this version of kafkasync",
		Fix:   "upgrade this node to the newest kafkasync version that has run in this cluster; do not delete its data directory",
		Err:   cause,
	}
	close(m.broken)
}

// Snapshot implements raft.FSM. It fails if the state machine has halted at an undecodable entry,
// because that entry must stay in the log for a newer release to apply.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.err != nil {
		return nil, m.err
	}
	return snapshot(state.EncodeSnapshot(m.state)), nil
}

// Restore replaces the state with a snapshot, or leaves it unchanged on failure. The Raft library
// closes the reader.
//
// A snapshot written by a newer release halts the state machine, and every later Restore fails too.
// At startup the library would otherwise fall back to an older snapshot, and then replay log
// entries that this release cannot read either.
func (m *stateMachine) Restore(from io.ReadCloser) error {
	data, err := io.ReadAll(from)
	if err != nil {
		return fmt.Errorf("reading snapshot: %w", err)
	}
	s, err := state.DecodeSnapshot(data)

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err == nil && errors.Is(err, state.ErrNewer) {
		m.haltOnDecodeError("a snapshot of the cluster's state", err)
	}
	if err := cmp.Or(m.err, err); err != nil {
		return fmt.Errorf("restoring snapshot: %w", err)
	}

	m.state = s
	m.delayedTopicsChanged.Broadcast() // a spurious wakeup is harmless
	return nil
}

func (m *stateMachine) clusterID() string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.ClusterID()
}

// epoch returns the epoch of the pipeline's newest lease, as far as this node has applied the log.
func (m *stateMachine) epoch(pipeline string) uint64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.PipelineState(pipeline).Epoch
}

func (m *stateMachine) failure() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.err
}

func (m *stateMachine) delayedTopics() ([]kafkasync.Pair, <-chan struct{}) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return slices.Clone(m.state.DelayedTopics()), m.delayedTopicsChanged.Next()
}

// delayRulesOfMember returns the delay rules (topic glob and delay) that a member has
// registered. The state never modifies the returned slice.
func (m *stateMachine) delayRulesOfMember(member string) []DelayRule {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.DelayRules()[member]
}

// delayedTopicsAndRules returns the topics with a delay, the delay rules of all
// members, and a revision number that grows whenever either list changes. All three are read under
// one lock.
func (m *stateMachine) delayedTopicsAndRules() (topics []kafkasync.Pair, rules []DelayRule, revision uint64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.DelayedTopics(), slices.Concat(slices.Collect(maps.Values(m.state.DelayRules()))...), m.state.DelayRevision()
}

// status returns the part of Status that the replicated state holds.
func (m *stateMachine) status() Status {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return Status{
		ClusterID:  m.state.ClusterID(),
		Backfilled: m.state.HasAppliedBackfillCommand(),
		Pairs:      slices.Clone(m.state.DelayedTopics()),
		Pipelines:  m.lister.Pipelines(&m.state),
	}
}

// snapshot is the encoded state at one index of the log; Apply may go on while it is written.
type snapshot []byte

// Persist writes the snapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		if cancelErr := sink.Cancel(); cancelErr != nil {
			return fmt.Errorf("writing a Raft snapshot: %w; cancelling the snapshot also failed: %w", err, cancelErr)
		}
		return fmt.Errorf("writing snapshot: %w", err)
	}

	if err := sink.Close(); err != nil {
		return fmt.Errorf("closing snapshot: %w", err)
	}
	return nil
}

// Release implements raft.FSMSnapshot and does nothing.
func (s snapshot) Release() {}

// propose stores c in the Raft log. It returns the pipeline's state once a quorum has stored c and
// this node has applied it. If ctx ends first, or leadership is lost, c may still be stored.
func (n *Node) propose(ctx context.Context, c state.Command) (state.PipelineState, error) {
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

// Barrier returns once this node has applied all committed entries. Only the leader may call it.
func (n *Node) Barrier(ctx context.Context) error {
	var term uint64
	err := n.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future {
		term = r.CurrentTerm()
		return r.Barrier(0)
	})
	if err != nil {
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

// bucketValue reads a key from this node's copy of the replicated state, which may be stale.
func bucketValue[T any](m *stateMachine, bucket state.Bucket[T], key string) T {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return bucket.Get(&m.state, key)
}
