package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A message can lack the change of a tracked column, mostly because the database does not log old
// values. Its table then gets a gap without an end, which the status shows and no backfill takes.
// The gap ends once the database logs the values, and the pipeline has read the older log. So the
// table is resent once, however long the cause has lasted.

// untrackedPollInterval is how often the database is asked whether such a cause persists.
const untrackedPollInterval = 5 * time.Second

// Tracking tells a pipeline when the changes of tracked columns can be known again.
type Tracking interface {
	// Gaps returns the pipeline's stored gaps.
	Gaps() []source.Gap
	// Trackable returns those of the tables whose next changes will be known.
	Trackable(ctx context.Context, tables []string) ([]string, error)
}

// unknownChanges opens and ends the gaps of kind source.GapUntracked.
type unknownChanges struct {
	tracking Tracking
	lease    *runLease
	log      *slog.Logger

	mu      sync.Mutex
	pending map[string]string // by table, the causes that may have no gap yet
	// byDefinition holds the tables whose old values this run's stream takes for unlogged.
	byDefinition map[string]bool
}

func (p *Pipeline) newUnknownChanges(lease *runLease) *unknownChanges {
	return &unknownChanges{tracking: p.cfg.Tracking, lease: lease, log: p.log, pending: map[string]string{}, byDefinition: map[string]bool{}}
}

func (u *unknownChanges) add(byTable map[string]route.UnknownChange) {
	if len(byTable) == 0 {
		return
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	for table, change := range byTable {
		u.pending[table] = change.Cause
		u.byDefinition[table] = u.byDefinition[table] || change.IsByDefinition
	}
}

// openGaps returns the gaps that have no end yet, by table.
func (u *unknownChanges) openGaps() map[string]source.Gap {
	open := map[string]source.Gap{}
	for _, g := range u.tracking.Gaps() {
		if g.AwaitsTracking() {
			open[g.Table] = g
		}
	}
	return open
}

// recordGaps opens the gaps of the changes so far. It precedes a checkpoint. As in
// skippedRows.recordGaps, the gap of a new table waits until the table is listed.
func (u *unknownChanges) recordGaps(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()

	if len(u.pending) == 0 {
		return nil
	}

	open := u.openGaps()
	maps.DeleteFunc(u.pending, func(table, _ string) bool { return open[table].AwaitsTracking() })
	if len(u.pending) == 0 {
		return nil
	}

	var gaps []source.Gap
	for _, table := range source.TablesOf(u.lease.CapturedTables()) {
		if cause, isPending := u.pending[table]; isPending {
			// Without From, it would replace gaps that must not wait as long.
			gaps = append(gaps, source.Gap{Table: table, From: u.lease.Position(), Kind: source.GapUntracked, Cause: cause})
		}
	}
	if len(gaps) == 0 {
		return nil
	}
	if err := u.lease.recordGaps(ctx, slices.Clone(gaps)); err != nil {
		return err
	}

	for _, g := range gaps {
		delete(u.pending, g.Table)
		u.log.WarnContext(ctx, "messages lack the changes of a tracked column; the table is resent once that has ended", "table", g.Table, "why", g.Cause)
	}
	return nil
}

// endGaps ends each gap whose cause is gone, until ctx is canceled.
func (u *unknownChanges) endGaps(ctx context.Context, end *logEnd) error {
	var failed wait.ErrorDeduper

	for range wait.Ticks(ctx, untrackedPollInterval) {
		open := u.openGaps()
		if len(open) == 0 {
			continue
		}

		tables, err := u.awaitTrackable(ctx, end, slices.Sorted(maps.Keys(open)))
		if failed.IsNewError(err) && ctx.Err() == nil {
			u.log.WarnContext(ctx, "the definitions of tracked tables could not be read; retrying", "err", err)
		}
		if err != nil || len(tables) == 0 {
			continue
		}

		// Postgres describes a partition again only before its next row. The stream would doubt the
		// rows of all other partitions until then, which may be forever.
		if u.isAnyByDefinition(tables) {
			return fmt.Errorf("the old values of tracked columns are logged again: %w", source.ErrRestart)
		}

		gaps := slicesx.Map(tables, func(table string) source.Gap {
			return source.Gap{Table: table, To: end.published(), Kind: source.GapUntracked, Cause: open[table].Cause}
		})
		if err := u.lease.recordGaps(ctx, gaps); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// awaitTrackable returns the tables whose changes can be known again, once the checkpoint has
// passed the log that was written before. No later run reads that log again.
func (u *unknownChanges) awaitTrackable(ctx context.Context, end *logEnd, tables []string) ([]string, error) {
	tables, err := u.tracking.Trackable(ctx, tables)
	if err != nil || len(tables) == 0 {
		return nil, err
	}

	passed, err := end.newCheck(ctx, end.published())
	if err != nil {
		return nil, fmt.Errorf("querying the current WAL or binlog position: %w", err)
	}
	return tables, pollUntil(ctx, func() bool { return passed(u.lease.Position()) })
}

func (u *unknownChanges) isAnyByDefinition(tables []string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.ContainsFunc(tables, func(table string) bool { return u.byDefinition[table] })
}

// noTracking is the Tracking of a pipeline whose gaps nobody can read.
type noTracking struct{}

func (noTracking) Gaps() []source.Gap                                    { return nil }
func (noTracking) Trackable(context.Context, []string) ([]string, error) { return nil, nil }
