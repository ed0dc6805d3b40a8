package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// markInterval is how often a store that writes increments the counter that it keeps both in
	// the target and in Raft (see Marker). A restore from a backup sets the target's counter back,
	// and so is detected, unless the backup was taken after the last increment.
	markInterval = time.Minute
	// A SQL table removes its old tombstones with each increment, so the increments continue for
	// this long after the last write.
	tombstoneCleanupTime = 2 * time.Hour
)

// marking decides whether the counter needs an increment. A backup that is newer than the last
// write lacks nothing, and each increment costs a Raft entry and an update of an index's mapping.
type marking struct {
	writes    writes
	changedAt time.Time // when writes was first seen
	covered   bool      // the counter was incremented after that
}

// writes changes after any process has written to a live generation.
type writes struct {
	digest string // see record.Answer.Writes
	swept  int64
}

// observe notes the writes so far. After a start, or a time in which another process was in
// charge, earlier writes may be uncovered.
func (m *marking) observe(answer *record.Answer, known *record.Generation) {
	now := writes{answer.Writes, known.Swept}
	if now != m.writes || m.changedAt.IsZero() || !answer.InCharge || known.Phase() != record.Following {
		*m = marking{writes: now, changedAt: time.Now()}
	}
}

// checkAndRaiseMark is checkMark. If this process is in charge of the store, it also increments the
// counter when that is due.
func (m *monitor) checkAndRaiseMark(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	gen := m.gen
	m.marking.observe(answer, known)

	hasTombstones := gen.target.Watcher != nil && time.Since(m.marking.changedAt) < tombstoneCleanupTime
	isDue := answer.InCharge && answer.Now.Sub(known.Marked) >= markInterval
	if !gen.hasMark(known) || !isDue || m.marking.covered && !hasTombstones {
		return gen.checkMark(ctx, known)
	}

	next := known.Mark + 1
	if err := gen.target.Marker.CheckAndRaiseDataLossCounter(ctx, gen.name, known.Mark, next); err != nil {
		return err
	}

	err := gen.leader.Send(ctx, record.Event{Generation: gen.name, Mark: next})
	m.marking.covered = err == nil
	return err
}

// checkMark returns ErrDataLost if the target was wiped or restored from a backup. It detects that
// from a counter that is kept both in the target and in Raft (see Marker): the target's copy is
// then missing or lower.
func (gen *generation) checkMark(ctx context.Context, known *record.Generation) error {
	if !gen.hasMark(known) {
		return nil
	}
	return gen.target.Marker.CheckAndRaiseDataLossCounter(ctx, gen.name, known.Mark, known.Mark)
}

func (gen *generation) hasMark(known *record.Generation) bool {
	return known.Stage != record.Planned && gen.target.Marker != nil && known.Outdated == ""
}
