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
	return &FakeState{epoch: n.epoch + 1, before: n.WasDeclared(), state: n.state}
}

// Declared implements source.Intent.
func (n *FakeState) Declared() bool { return n.before }

// Declare implements source.Intent.
func (n *FakeState) Declare(context.Context) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.declared = true
	return nil
}

// WasDeclared reports whether this run or an earlier one declared its intent.
func (n *FakeState) WasDeclared() bool {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.declared
}

// Covered implements source.Register.
func (n *FakeState) Covered() []source.Coverage {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.covered)
}

// Cover implements source.Register.
func (n *FakeState) Cover(_ context.Context, covered []source.Coverage, gaps []source.Gap) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.covered = slices.Clone(covered)
	n.state.gaps = append(n.state.gaps, gaps...)
	return nil
}

// Intact implements source.Register.
func (n *FakeState) Intact() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.intact
}

// Earlier implements source.Register.
func (n *FakeState) Earlier() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.earlier
}

// SetEarlier sets what EarlierPosition returns.
func (n *FakeState) SetEarlier(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.earlier = p
}

// SetIntact implements source.Register. Later runs see the position at once, because there are no
// commits here.
func (n *FakeState) SetIntact(p source.Position) {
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
