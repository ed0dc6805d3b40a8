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

	epoch, heldSince    uint64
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
	partitions   map[string]source.Partitions
}

// NewState returns the state of a new cluster, which has not started to set up the database.
func NewState() *FakeState { return &FakeState{epoch: 1, heldSince: 1, state: &clusterState{}} }

// NewStateAfterCrashInSetup returns the state after a crash during the first start. The crashed run
// had recorded that it was about to create its slot and other server objects, and had saved nothing
// else.
func NewStateAfterCrashInSetup() *FakeState {
	return &FakeState{epoch: 1, heldSince: 1, setupStartedEarlier: true, state: &clusterState{setupStarted: true}}
}

// AfterPipelineRestart simulates a restart of the pipeline: the result has the same shared state
// and the next epoch.
func (s *FakeState) AfterPipelineRestart() *FakeState {
	return &FakeState{epoch: s.epoch + 1, heldSince: s.heldSince, setupStartedEarlier: s.WasServerSetupEverStarted(), state: s.state}
}

// AfterAnotherLeader is like AfterPipelineRestart, but another node has held the lease in between.
func (s *FakeState) AfterAnotherLeader() *FakeState {
	next := s.AfterPipelineRestart().AfterPipelineRestart()
	next.heldSince = next.epoch
	return next
}

// ServerSetupStarted implements source.SetupRecord.
func (s *FakeState) ServerSetupStarted() bool { return s.setupStartedEarlier }

// MarkServerSetupStarted implements source.SetupRecord.
func (s *FakeState) MarkServerSetupStarted(context.Context) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.setupStarted = true
	return nil
}

// SlotClaim implements source.SetupRecord.
func (s *FakeState) SlotClaim() source.SlotClaim {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.claim
}

// SaveSlotClaim implements source.SetupRecord.
func (s *FakeState) SaveSlotClaim(_ context.Context, claim source.SlotClaim) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.claim = claim
	return nil
}

// WasServerSetupEverStarted reports whether this run or an earlier one has called
// MarkServerSetupStarted.
func (s *FakeState) WasServerSetupEverStarted() bool {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.setupStarted
}

// CapturedTables implements source.CaptureState.
func (s *FakeState) CapturedTables() []source.Coverage {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return slices.Clone(s.state.covered)
}

// SaveCapturedTables implements source.CaptureState.
func (s *FakeState) SaveCapturedTables(_ context.Context, covered []source.Coverage, gaps []source.Gap) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.covered = slices.Clone(covered)
	s.state.gaps = append(s.state.gaps, gaps...)
	return nil
}

// SourceSpecificState implements source.CaptureState.
func (s *FakeState) SourceSpecificState() source.Position {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.sourceState
}

// PositionMinutesAgo implements source.CaptureState.
func (s *FakeState) PositionMinutesAgo() source.Position {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.earlier
}

// SetPositionMinutesAgo sets the value that PositionMinutesAgo returns.
func (s *FakeState) SetPositionMinutesAgo(p source.Position) {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.earlier = p
}

// SetSourceSpecificState implements source.CaptureState. The real implementation persists the value
// only with the next checkpoint. This fake persists it immediately.
func (s *FakeState) SetSourceSpecificState(p source.Position) {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.sourceState = p
}

// Gaps returns the records of missed changes that were passed to SaveCapturedTables.
func (s *FakeState) Gaps() []source.Gap {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return slices.Clone(s.state.gaps)
}

// Definitions implements source.MigrationState.
func (s *FakeState) Definitions() string {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.definitions
}

// SaveDefinitions implements source.MigrationState.
func (s *FakeState) SaveDefinitions(_ context.Context, encoded string) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.definitions = encoded
	return nil
}

// DefinitionsHorizon implements source.MigrationState.
func (s *FakeState) DefinitionsHorizon() source.Horizon {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.horizon
}

// SaveDefinitionsHorizon implements source.MigrationState.
func (s *FakeState) SaveDefinitionsHorizon(_ context.Context, h source.Horizon) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.horizon = h
	return nil
}

// AddNotices implements source.MigrationState.
func (s *FakeState) AddNotices(_ context.Context, notices []source.Notice) error {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.notices = append(s.state.notices, notices...)
	return nil
}

// Notices returns all notices that were passed to AddNotices.
func (s *FakeState) Notices() []source.Notice {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return slices.Clone(s.state.notices)
}

var _ source.PartitionQueue = (*FakeState)(nil)

// QueuePartitions implements source.PartitionQueue.
func (s *FakeState) QueuePartitions(_ context.Context, table string, p source.Partitions) (bool, error) {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()

	if s.state.partitions == nil {
		s.state.partitions = map[string]source.Partitions{}
	}
	s.state.partitions[table] = s.state.partitions[table].Union(p)
	return true, nil
}

// QueuedPartitions returns all partitions of a table that were passed to QueuePartitions.
func (s *FakeState) QueuedPartitions(table string) source.Partitions {
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	return s.state.partitions[table]
}

// ClusterID implements source.Lease.
func (s *FakeState) ClusterID() string { return "5eed5eed-0000-4000-8000-000000000000" }

// LeaseEpoch implements source.Lease.
func (s *FakeState) LeaseEpoch() uint64 { return s.epoch }

// HeldSinceEpoch implements source.Lease.
func (s *FakeState) HeldSinceEpoch() uint64 { return s.heldSince }

// VerifyLease implements source.Lease.
func (s *FakeState) VerifyLease(context.Context) error { return s.Lost }
