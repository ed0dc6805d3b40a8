package mysql

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// captureState is what the trackers of a pipeline share. It outlives the streams.
type captureState struct {
	selector       source.Selector
	skipUnreadable bool // skip an unreadable event and record a gap, instead of stopping

	log           *slog.Logger
	warned        map[string]time.Time // when each warning was last logged
	originalNames map[string]string    // original names of renamed tables, by current name

	mu      sync.Mutex                  // status requests read skipped concurrently with the stream
	skipped map[string]*kafkasync.Fault // why each table is skipped as unpublishable
}

// newCaptureState returns the state for a pipeline that has had no stream yet.
func newCaptureState(selector source.Selector, skipUnreadable bool, log *slog.Logger) *captureState {
	return &captureState{
		selector:       selector,
		skipUnreadable: skipUnreadable,
		log:            log,
		warned:         map[string]time.Time{},
		skipped:        map[string]*kafkasync.Fault{},
		originalNames:  map[string]string{},
	}
}

// skipTable records why a table is skipped, and logs a new reason.
func (s *captureState) skipTable(ctx context.Context, table string, why error) {
	if s.setReason(table, why) {
		s.log.WarnContext(ctx, "skipping a table that cannot be published; consumers do not receive its changes", "table", table, "err", why)
	}
}

// setReason records why a table is skipped, and reports whether the reason is new.
func (s *captureState) setReason(table string, why error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	before := s.skipped[table]
	_, fault := kafkasync.FaultOf(why)
	s.skipped[table] = &fault
	return before == nil || before.Error() != fault.Error()
}

// isSkipped reports whether a reason for skipping a table is on record.
func (s *captureState) isSkipped(table string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.skipped[table] != nil
}

// reasons returns why each table is skipped.
func (s *captureState) reasons() map[string]*kafkasync.Fault {
	s.mu.Lock()
	defer s.mu.Unlock()

	return maps.Clone(s.skipped)
}

func (s *captureState) forgetSkipped(gone func(table string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	maps.DeleteFunc(s.skipped, func(table string, _ *kafkasync.Fault) bool { return gone(table) })
}

func (s *captureState) logGap(ctx context.Context, g source.Gap) {
	if s.allowOncePerHour(g.Table + " " + g.Cause) {
		s.log.WarnContext(ctx, "some changes of a table were not published", "table", g.Table, "noticed", string(g.To), "cause", g.Cause)
	}
}

// allowOncePerHour limits each warning to one per hour. It reports whether the caller should log
// the warning now, and in that case records the time.
func (s *captureState) allowOncePerHour(text string) bool {
	if last, ok := s.warned[text]; ok && time.Since(last) < time.Hour {
		return false
	}
	if len(s.warned) >= maxCached {
		clear(s.warned)
	}
	s.warned[text] = time.Now()
	return true
}

// recordLostBinlog stores the captured tables with a gap for each, without needing an open stream.
func (s *captureState) recordLostBinlog(ctx context.Context, memory source.PipelineState, covered []source.Coverage, at binlog.Position) error {
	stored := &storedList{memory: memory, state: s}
	return stored.saveTablesAndLogGaps(ctx, covered, gapsForTables(covered, at.Encode(), causeLost))
}

// gapsForTables returns a gap (a record of missed changes) for each table that is not
// dropped.
func gapsForTables(tables []source.Coverage, at source.Position, cause string) []source.Gap {
	gaps := make([]source.Gap, 0, len(tables))
	for _, known := range tables {
		if !isDropped(known) {
			gaps = append(gaps, source.Gap{Table: known.Table, To: at, Cause: cause})
		}
	}
	return gaps
}
