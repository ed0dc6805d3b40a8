package raftstate

import (
	"cmp"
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
	// delayedTopicsChanged is used under mu. Otherwise a watcher could read the old topics, then
	// wait for the next change, and so miss one.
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
	if err := requireKnownFormat(&m.state); err != nil {
		m.haltOnDecodeError(fmt.Sprintf("entry %d of the Raft log", entry.Index), err)
		return outcome{err: m.err}
	}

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
	if err == nil {
		err = requireKnownFormat(&s)
	}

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

// EncodedState returns a snapshot of the state, as far as this node has applied the log. Nodes with
// equal states return equal bytes.
func (n *Node) EncodedState() []byte {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return state.EncodeSnapshot(n.machine.state)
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

func (m *stateMachine) patchFor(c state.Patchable) state.Command {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return c.Patch(&m.state)
}

func (m *stateMachine) putsToDeletePipeline(pipeline string) []state.Put {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.PutsToDeletePipeline(pipeline)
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
		ClusterID: m.state.ClusterID(),
		Pairs:     slices.Clone(m.state.DelayedTopics()),
		Pipelines: m.lister.Pipelines(&m.state),
	}
}

// snapshot is the encoded state at one index of the log; Apply may continue while it is written.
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

// bucketValue reads a key from this node's copy of the replicated state, which may be stale.
func bucketValue[T any](m *stateMachine, bucket state.Bucket[T], key string) T {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return bucket.Get(&m.state, key)
}
