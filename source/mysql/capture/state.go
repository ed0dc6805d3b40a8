package capture

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// State is what the trackers of a pipeline share. It outlives the streams.
type State struct {
	Selector       source.Selector
	SkipUnreadable bool // skip an unreadable event and record a gap, instead of stopping

	log           *slog.Logger
	warned        map[string]time.Time // when each warning was last logged
	originalNames map[string]string    // original names of renamed tables, by current name

	mu      sync.Mutex                  // status requests read skipped concurrently with the stream
	skipped map[string]*kafkasync.Fault // why each table is skipped as unpublishable

	missingGrant atomic.Pointer[missingGrant]
}

// NewState returns the state for a pipeline that has had no stream yet.
func NewState(selector source.Selector, skipUnreadable bool, log *slog.Logger) *State {
	return &State{
		Selector:       selector,
		SkipUnreadable: skipUnreadable,
		log:            log,
		warned:         map[string]time.Time{},
		skipped:        map[string]*kafkasync.Fault{},
		originalNames:  map[string]string{},
	}
}

// SkipTable records why a table is skipped, and logs a new reason.
func (s *State) SkipTable(ctx context.Context, table string, why error) {
	if s.setReason(table, why) {
		s.log.WarnContext(ctx, "skipping a table that cannot be published; consumers do not receive its changes", "table", table, "err", why)
	}
}

// setReason records why a table is skipped, and reports whether the reason is new.
func (s *State) setReason(table string, why error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	before := s.skipped[table]
	_, fault := kafkasync.FaultOf(why)
	s.skipped[table] = &fault
	return before == nil || before.Error() != fault.Error()
}

// IsSkipped reports whether a reason for skipping a table is on record.
func (s *State) IsSkipped(table string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.skipped[table] != nil
}

// Reasons returns why each table is skipped.
func (s *State) Reasons() map[string]*kafkasync.Fault {
	s.mu.Lock()
	defer s.mu.Unlock()

	return maps.Clone(s.skipped)
}

func (s *State) forgetSkipped(gone func(table string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	maps.DeleteFunc(s.skipped, func(table string, _ *kafkasync.Fault) bool { return gone(table) })
}

func (s *State) logGap(ctx context.Context, g source.Gap) {
	if s.AllowOncePerHour(g.Table + " " + g.Cause) {
		s.log.WarnContext(ctx, "some changes of a table were not published", "table", g.Table, "noticed", string(g.To), "cause", g.Cause)
	}
}

// AllowOncePerHour limits each warning to one per hour. It reports whether the caller should log
// the warning now, and in that case records the time.
func (s *State) AllowOncePerHour(text string) bool {
	if last, ok := s.warned[text]; ok && time.Since(last) < time.Hour {
		return false
	}

	if len(s.warned) >= MaxCached {
		clear(s.warned)
	}
	s.warned[text] = time.Now()
	return true
}

// RecordLostBinlog stores the captured tables with a gap for each, without needing an open stream.
func (s *State) RecordLostBinlog(ctx context.Context, memory source.PipelineState, covered []source.Coverage, at binlog.Position) error {
	stored := &storedList{memory: memory, state: s}
	return stored.saveTablesAndLogGaps(ctx, covered, gapsForTables(covered, at.Encode(), causeLost))
}

// gapsForTables returns a gap (a record of missed changes) for each table that is not
// dropped.
func gapsForTables(tables []source.Coverage, at source.Position, cause string) []source.Gap {
	gaps := make([]source.Gap, 0, len(tables))
	for _, known := range tables {
		if !known.IsDropped() {
			gaps = append(gaps, source.Gap{Table: known.Table, To: at, Cause: cause})
		}
	}

	return gaps
}
