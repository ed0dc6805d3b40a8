package admintest

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Source is an in-memory source that also implements source.Server. A test sets its fields to
// choose what the methods return.
type Source struct {
	*sourcetest.Memory

	// statements that DropServerObjects leaves to the operator
	Left              []string
	OldSlots          []string                        // the result of DropOldSlotsSQL
	GuardFault        atomic.Pointer[kafkasync.Fault] // the error of CheckLogRetained
	SeekSkipsNothing  bool
	HasRemovedSlots   bool  // the result of UsesSlotOfRemovedPipeline
	ForeignSlot       error // the result of RequireOwnSlot
	KeepWritableCalls atomic.Int32
	ReachError        func() error // the result of CheckReachable; may be nil
}

// CheckReachable implements source.Server.
func (s *Source) CheckReachable(context.Context) error {
	if s.ReachError == nil {
		return nil
	}
	return s.ReachError()
}

// NewCaughtUpCheck implements source.Server.
func (*Source) NewCaughtUpCheck(context.Context, source.Position) (passed func(source.Position) bool, _ error) {
	return nil, errors.ErrUnsupported
}

// StreamServerID implements source.Server.
func (*Source) StreamServerID() string { return "" }

// CheckLogRetained implements source.Server.
func (s *Source) CheckLogRetained(_ context.Context, at source.Position, _ time.Time) (source.RetainedLog, error) {
	if gone := s.GuardFault.Load(); gone != nil {
		return source.RetainedLog{}, gone
	}
	return source.RetainedLog{Bytes: 4096, Data: "log behind " + string(at)}, nil
}

// UnpublishTablesWithFailingDML implements source.Server.
func (s *Source) UnpublishTablesWithFailingDML(context.Context, source.Position) error {
	s.KeepWritableCalls.Add(1)
	return nil
}

// CaptureProblems implements source.Server.
func (s *Source) CaptureProblems() map[string]error { return nil }

// RetainedBytes implements source.Server.
func (s *Source) RetainedBytes() int64 { return 4096 }

// UnpublishTableSQL implements source.Server.
func (s *Source) UnpublishTableSQL(table string) string {
	return "ALTER PUBLICATION p DROP TABLE " + table
}

// PrepareFirstStart implements source.Source. It claims the slot "first" at the very first start.
func (s *Source) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (source.Position, error) {
	at, err := s.Memory.PrepareFirstStart(ctx, memory)
	if err != nil || memory.ServerSetupStarted() {
		return at, err
	}
	return at, memory.SaveSlotClaim(ctx, source.SlotClaim{Name: "first"})
}

// RequireOwnSlot implements source.Server.
func (s *Source) RequireOwnSlot(context.Context, source.Position, source.PipelineState) error {
	return s.ForeignSlot
}

// AdoptSlotWithoutGap implements source.SlotAdopter. The slot is at the end of the log.
func (s *Source) AdoptSlotWithoutGap(ctx context.Context, _ source.PipelineState) (source.Position, error) {
	return s.Memory.PrepareFirstStart(ctx, sourcetest.NewState())
}

// DropFormerSlot implements source.Server.
func (s *Source) DropFormerSlot(context.Context, source.Position, source.PipelineState) error {
	return nil
}

// DropOldSlotsSQL implements source.Server.
func (s *Source) DropOldSlotsSQL(context.Context) ([]string, error) { return s.OldSlots, nil }

// DropServerObjects implements source.Server.
func (s *Source) DropServerObjects(ctx context.Context) ([]string, error) {
	_, err := s.Memory.DropServerObjects(ctx)
	return s.Left, err
}

// UsesSlotOfRemovedPipeline implements source.Server. It returns HasRemovedSlots, provided that
// both the removed pipeline and this source's own pipeline have a position.
func (s *Source) UsesSlotOfRemovedPipeline(_ string, removedPosition, ownPosition source.Position) bool {
	return s.HasRemovedSlots && removedPosition != "" && ownPosition != ""
}

// DropObjectsOfPipeline implements source.Server. It finds a slot only for the pipeline named
// "shop".
func (s *Source) DropObjectsOfPipeline(
	_ context.Context, pipeline string, at source.Position, covered []source.Coverage,
) (bool, []string, error) {
	return pipeline == "shop" && at != "" && len(covered) > 0, s.Left, nil
}

// ValidateSeek implements source.Server.
func (s *Source) ValidateSeek(ctx context.Context, from, to source.Position) (bool, error) {
	skips, err := s.Memory.ValidateSeek(ctx, from, to)
	return skips && !s.SeekSkipsNothing, err
}
