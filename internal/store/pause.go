package store

import (
	"context"
	"sync"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// runChecksUnlessPaused runs the tasks that belong to no generation, and stops them for a pause.
// They start only after the leader's first answer, because a pause outlasts a restart.
func (s *Store) runChecksUnlessPaused(ctx context.Context) {
	active := func(a *record.Answer) bool { return !a.Now.IsZero() && !a.Record.IsPaused() }
	for ctx.Err() == nil && s.leader.Await(ctx, active) == nil {
		s.runChecksUntilPaused(ctx)
	}
}

func (s *Store) runChecksUntilPaused(ctx context.Context) {
	s.checking.Store(true)
	defer s.checking.Store(false)
	defer s.reach.Store(&record.Reach{})
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	counting := s.meter.Charging(ctx, write.Loads)
	tasks.Go(func() { s.repeatTask(ctx, "test target", checkQueryInterval, s.probeTarget) })
	tasks.Go(func() { s.repeatTask(ctx, "examine query", checkQueryInterval, s.checkQuery) })
	tasks.Go(func() { s.repeatTask(ctx, "hand over", afterReport, (&handover{store: s}).check) })
	tasks.Go(func() { s.repeatTask(ctx, cleanupTask, afterReport, s.removeReplacedGenerations) })
	tasks.Go(func() { s.repeatTask(counting, "count new query", afterReport, s.blockDestructiveQueryChange) })
	_ = s.leader.Await(ctx, func(a *record.Answer) bool { return a.Record.IsPaused() }) // fails only when ctx ends
}

// hasPausedLocked reports whether all work has ended for a pause. The caller holds s.mu.
func (s *Store) hasPausedLocked() bool {
	return s.leader.CachedState().Record.IsPaused() && len(s.stopped) == 0 && !s.checking.Load()
}
