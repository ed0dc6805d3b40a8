package sourcetest

import (
	"context"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/source"
)

// FakeState is a source.Memory that keeps the state of a cluster in one process. Each
// Notes belongs to one run, with its own epoch.
type FakeState struct {
	// Lost is the result of Verify.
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

// NewState returns a memory in which nothing has been declared yet.
func NewState() *FakeState { return &FakeState{epoch: 1, state: &clusterState{}} }

// NewResumedState returns a memory in which an earlier run has declared its intent, and done
// nothing else.
func NewResumedState() *FakeState {
	return &FakeState{epoch: 1, before: true, state: &clusterState{declared: true}}
}

// NextRun returns the memory of the next run, with the same state and the next epoch.
func (n *FakeState) NextRun() *FakeState {
	return &FakeState{epoch: n.epoch + 1, before: n.WasSetupEverStarted(), state: n.state}
}

// SetupStarted implements source.Intent.
func (n *FakeState) SetupStarted() bool { return n.before }

// MarkSetupStarted implements source.Intent.
func (n *FakeState) MarkSetupStarted(context.Context) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.declared = true
	return nil
}

// WasSetupEverStarted reports whether this run or an earlier one declared its intent.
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

// SetEarlierPosition sets what EarlierPosition returns.
func (n *FakeState) SetEarlierPosition(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.earlier = p
}

// SetSourceState implements source.Register. Later runs see the position at once, because there are
// no commits here.
func (n *FakeState) SetSourceState(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.intact = p
}

// Gaps returns the gaps that were added by SaveCapturedTables.
func (n *FakeState) Gaps() []source.Gap {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.gaps)
}

// Cluster implements source.Tenure.
func (n *FakeState) Cluster() string { return "5eed5eed-0000-4000-8000-000000000000" }

// Epoch implements source.Tenure.
func (n *FakeState) Epoch() uint64 { return n.epoch }

// Verify implements source.Tenure.
func (n *FakeState) Verify(context.Context) error { return n.Lost }
