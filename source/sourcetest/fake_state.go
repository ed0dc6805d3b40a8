package sourcetest

import (
	"context"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/source"
)

// FakeState is a fake source.PipelineState, the replicated state that a source keeps across
// restarts. Each FakeState represents one run of a pipeline, with its own lease epoch.
type FakeState struct {
	// Lost is the error that VerifyLease returns. Set it to simulate losing the lease.
	Lost error

	epoch               uint64
	setupStartedEarlier bool // an earlier run called MarkServerSetupStarted
	state               *clusterState
}

// clusterState is the state that the runs of one cluster share.
type clusterState struct {
	mu           sync.Mutex
	setupStarted bool
	claim        source.SlotClaim
	covered      []source.Coverage
	sourceState  source.Position
	earlier      source.Position
	gaps         []source.Gap
	definitions  string
	horizon      source.Horizon
	notices      []source.Notice
}

// NewState returns the state of a new cluster, which has not started to set up the database.
func NewState() *FakeState { return &FakeState{epoch: 1, state: &clusterState{}} }

// NewStateAfterCrashInSetup returns the state after a crash during the first start. The crashed run
// had recorded that it was about to create its slot and other server objects, and had saved nothing
// else.
func NewStateAfterCrashInSetup() *FakeState {
	return &FakeState{epoch: 1, setupStartedEarlier: true, state: &clusterState{setupStarted: true}}
}

// AfterPipelineRestart simulates a restart of the pipeline: the result has the same shared state
// and the next epoch.
func (n *FakeState) AfterPipelineRestart() *FakeState {
	return &FakeState{epoch: n.epoch + 1, setupStartedEarlier: n.WasServerSetupEverStarted(), state: n.state}
}

// ServerSetupStarted implements source.SetupRecord.
func (n *FakeState) ServerSetupStarted() bool { return n.setupStartedEarlier }

// MarkServerSetupStarted implements source.SetupRecord.
func (n *FakeState) MarkServerSetupStarted(context.Context) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.setupStarted = true
	return nil
}

// SlotClaim implements source.SetupRecord.
func (n *FakeState) SlotClaim() source.SlotClaim {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.claim
}

// SaveSlotClaim implements source.SetupRecord.
func (n *FakeState) SaveSlotClaim(_ context.Context, claim source.SlotClaim) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.claim = claim
	return nil
}

// WasServerSetupEverStarted reports whether this run or an earlier one has called
// MarkServerSetupStarted.
func (n *FakeState) WasServerSetupEverStarted() bool {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.setupStarted
}

// CapturedTables implements source.CaptureState.
func (n *FakeState) CapturedTables() []source.Coverage {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.covered)
}

// SaveCapturedTables implements source.CaptureState.
func (n *FakeState) SaveCapturedTables(_ context.Context, covered []source.Coverage, gaps []source.Gap) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.covered = slices.Clone(covered)
	n.state.gaps = append(n.state.gaps, gaps...)
	return nil
}

// SourceSpecificState implements source.CaptureState.
func (n *FakeState) SourceSpecificState() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.sourceState
}

// PositionMinutesAgo implements source.CaptureState.
func (n *FakeState) PositionMinutesAgo() source.Position {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.earlier
}

// SetPositionMinutesAgo sets the value that PositionMinutesAgo returns.
func (n *FakeState) SetPositionMinutesAgo(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.earlier = p
}

// SetSourceSpecificState implements source.CaptureState. The real implementation persists the value
// only with the next checkpoint. This fake persists it immediately.
func (n *FakeState) SetSourceSpecificState(p source.Position) {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.sourceState = p
}

// Gaps returns the records of missed changes that were passed to SaveCapturedTables.
func (n *FakeState) Gaps() []source.Gap {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.gaps)
}

// Definitions implements source.MigrationState.
func (n *FakeState) Definitions() string {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.definitions
}

// SaveDefinitions implements source.MigrationState.
func (n *FakeState) SaveDefinitions(_ context.Context, encoded string) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.definitions = encoded
	return nil
}

// DefinitionsHorizon implements source.MigrationState.
func (n *FakeState) DefinitionsHorizon() source.Horizon {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return n.state.horizon
}

// SaveDefinitionsHorizon implements source.MigrationState.
func (n *FakeState) SaveDefinitionsHorizon(_ context.Context, h source.Horizon) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.horizon = h
	return nil
}

// AddNotices implements source.MigrationState.
func (n *FakeState) AddNotices(_ context.Context, notices []source.Notice) error {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	n.state.notices = append(n.state.notices, notices...)
	return nil
}

// Notices returns all notices that were passed to AddNotices.
func (n *FakeState) Notices() []source.Notice {
	n.state.mu.Lock()
	defer n.state.mu.Unlock()
	return slices.Clone(n.state.notices)
}

// ClusterID implements source.Lease.
func (n *FakeState) ClusterID() string { return "5eed5eed-0000-4000-8000-000000000000" }

// LeaseEpoch implements source.Lease.
func (n *FakeState) LeaseEpoch() uint64 { return n.epoch }

// VerifyLease implements source.Lease.
func (n *FakeState) VerifyLease(context.Context) error { return n.Lost }
