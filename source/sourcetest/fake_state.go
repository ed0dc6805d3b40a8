package sourcetest

import (
	"context"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/source"
)

// FakeState is an in-process source.Memory, the replicated state that a source keeps between runs.
// Each FakeState belongs to one run of a pipeline, with its own epoch.
type FakeState struct {
	// Lost is the error that VerifyLease returns. Set it to simulate losing the lease.
	Lost error

	epoch  uint64
	before bool // declared by an earlier run
	state  *clusterState
}

// clusterState is the state that the runs of one cluster share.
type clusterState struct {
	mu       sync.Mutex
	declared bool
	covered  []source.Coverage
	intact   source.Position
	earlier  source.Position
	gaps     []source.Gap
}

// NewState returns the state of a new cluster, which has not started to set up the database.
func NewState() *FakeState { return &FakeState{epoch: 1, state: &clusterState{}} }

// NewResumedState returns the state after a crash during the first start. The crashed run had
// recorded that it was about to create its slot and other server objects, and had saved nothing
// else.
func NewResumedState() *FakeState {
	return &FakeState{epoch: 1, before: true, state: &clusterState{declared: true}}
}

// NextRun simulates a restart of the pipeline: the result has the same shared state and the next
// epoch.
func (n *FakeState) NextRun() *FakeState {
	return &FakeState{epoch: n.epoch + 1, before: n.WasSetupEverStarted(), state: n.state}
}

// SetupStarted implements source.SetupRecord.
func (n *FakeState) SetupStarted() bool { return n.before }

// MarkSetupStarted implements source.SetupRecord.
func (n *FakeState) MarkSetupStarted(context.Context) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.declared = true
	return nil
}

// WasSetupEverStarted reports whether this run or an earlier one has called MarkSetupStarted.
func (n *FakeState) WasSetupEverStarted() bool {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.declared
}

// CapturedTables implements source.Register.
func (n *FakeState) CapturedTables() []source.Coverage {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.covered)
}

// SaveCapturedTables implements source.Register.
func (n *FakeState) SaveCapturedTables(_ context.Context, covered []source.Coverage, gaps []source.Gap) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.covered = slices.Clone(covered)
	n.state.gaps = append(n.state.gaps, gaps...)
	return nil
}

// SourceState implements source.Register.
func (n *FakeState) SourceState() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.intact
}

// EarlierPosition implements source.Register.
func (n *FakeState) EarlierPosition() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.earlier
}

// SetEarlierPosition sets the position that the pipeline supposedly had a few minutes ago.
func (n *FakeState) SetEarlierPosition(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.earlier = p
}

// SetSourceState implements source.Register. The real implementation persists the value only with
// the next checkpoint, but in this fake it survives a restart of the pipeline at once.
func (n *FakeState) SetSourceState(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.intact = p
}

// Gaps returns the records of missed changes that were passed to SaveCapturedTables.
func (n *FakeState) Gaps() []source.Gap {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.gaps)
}

// Cluster implements source.Lease.
func (n *FakeState) Cluster() string { return "5eed5eed-0000-4000-8000-000000000000" }

// Epoch implements source.Lease.
func (n *FakeState) Epoch() uint64 { return n.epoch }

// Verify implements source.Lease.
func (n *FakeState) Verify(context.Context) error { return n.Lost }
