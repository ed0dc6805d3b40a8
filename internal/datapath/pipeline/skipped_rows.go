package pipeline

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// skippedRows turns rows that have no message, such as one with a NULL in its key, into gaps, so
// that one table does not stop the others. The gaps are stored before the checkpoint passes the
// rows.
type skippedRows struct {
	enabled bool
	lease   *runLease
	log     *slog.Logger

	mu     sync.Mutex
	causes map[string]string // by table, for the gaps that are not stored yet
	logged map[string]string // by table, the last cause in the log
}

func newSkippedRows(enabled bool, lease *runLease, log *slog.Logger) *skippedRows {
	return &skippedRows{enabled: enabled, lease: lease, log: log, causes: map[string]string{}, logged: map[string]string{}}
}

// skip reports whether a change may be skipped although the router has returned err.
func (s *skippedRows) skip(c *source.Change, err error) bool {
	row, ok := errors.AsType[route.RowError](err)
	if !ok || !s.enabled {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	table := c.Table.Name
	s.causes[table] = row.What

	if s.logged[table] != row.What {
		s.logged[table] = row.What
		s.log.Warn("skipping a row that cannot be published; the whole table is resent instead", "table", table, "why", row.What)
	}
	return true
}

// recordGaps stores the gaps of the rows skipped so far. published is the newest position that may
// be committed.
//
// The gap of a new table waits until the table is in the list of captured tables. If the pipeline
// ends before that, the source finds a table with rows, and records a gap itself.
func (s *skippedRows) recordGaps(ctx context.Context, published source.Position) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.causes) == 0 {
		return nil
	}

	captured := slicesx.Set(source.TablesOf(s.lease.CapturedTables()))
	tables := slicesx.Filter(slices.Sorted(maps.Keys(s.causes)), func(table string) bool { return captured[table] })
	if len(tables) == 0 {
		return nil
	}

	gaps := slicesx.Map(tables, func(table string) source.Gap {
		return source.Gap{Table: table, To: published, Cause: s.causes[table]}
	})
	if err := s.lease.recordGaps(ctx, gaps); err != nil {
		return err
	}

	maps.DeleteFunc(s.causes, func(table, _ string) bool { return captured[table] })
	return nil
}
