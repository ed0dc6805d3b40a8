package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// touchRules gives access to the touch rules, by which a change to one row republishes rows
// of other tables.
type touchRules interface {
	HasTouchRules() bool
	TablesRepublishedByChangeTo(table string) []string
	IsUnpublishedTable(table string) bool
	CombineTouchQueries(l *route.TouchQuerySet) []route.TouchQuery
}

// touchQueue implements the `touches` setting, by which a changed row republishes rows of another
// table, such as the order of a changed order line. It collects the WHERE conditions that select
// those rows, and turns them into backfills at each checkpoint. The backfills are queued before the
// position is committed, so a crash cannot lose them. Queueing per checkpoint rather than per batch
// saves work, because many changes select the same rows.
type touchQueue struct {
	queueBackfill func(context.Context, route.TouchQuery) error
	lease         *runLease
	log           *slog.Logger
	failed        wait.ErrorDeduper // for queueBackfill's errors; used only by queueBackfills

	mu         sync.Mutex
	conditions route.TouchQuerySet
}

func (t *touchQueue) add(queries *route.TouchQuerySet) {
	if queries.Empty() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conditions.Merge(queries)
}

// queueBackfills queues backfills that republish the rows selected by the collected conditions.
// checkpoint is the newest position that may be committed. If a backfill cannot be queued, the
// whole table is recorded as having missed changes instead, and a later backfill repairs it.
func (t *touchQueue) queueBackfills(ctx context.Context, checkpoint source.Position) error {
	t.mu.Lock()
	taken := t.conditions
	t.conditions = route.TouchQuerySet{}
	t.mu.Unlock()
	if taken.Empty() {
		return nil
	}

	var missed []source.Gap
	for _, l := range t.lease.router.CombineTouchQueries(&taken) {
		if t.queueBackfill != nil {
			err := t.queueBackfill(ctx, l)
			if err == nil {
				continue
			}
			if t.failed.IsNewError(err) && ctx.Err() == nil { // it may fail again with each checkpoint
				t.log.WarnContext(ctx, "cannot queue a backfill of the related rows (touches setting); "+
					"recording a gap (missed changes) for the whole related table",
					"table", l.Table, "err", err)
			}
		}

		tables := t.lease.router.TablesRepublishedByChangeTo(l.Table)
		if !l.Through {
			tables = append(tables, l.Table)
		}
		for _, table := range tables {
			missed = append(missed, source.Gap{
				Table: table,
				To:    checkpoint,
				Cause: "a related table changed, and the affected rows could not be looked up (touches)",
			})
		}
	}

	if len(missed) == 0 {
		return nil
	}
	err := t.lease.recordGaps(ctx, missed)
	// After an error, Raft has no record that these rows must be republished, so keep them pending
	// in memory. Otherwise the final checkpoint would move past them, and they would be lost.
	if err != nil {
		t.add(&taken)
	}
	return err
}

// runLease wraps a Lease so that missed changes propagate between tables. For example, if changes
// to order lines republish their orders (the `touches` setting), then missed changes of the order
// lines are also recorded for the orders.
type runLease struct {
	Lease
	source.RenameObserver

	names           Names
	router          touchRules
	dependents      Dependents
	drops           Drops
	rows            *rowCounter
	queuePartitions func(context.Context, string, source.Partitions) error // may be nil
	// mu is held while the list of captured tables is saved. recordGaps reads that list and saves
	// it again, and could otherwise overwrite a newer list.
	mu sync.Mutex

	restarted time.Time // when the run began; zero in the first one
}

// SaveCapturedTables implements source.CaptureState.
func (l *runLease) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	covered, gaps = l.names.Review(l.CapturedTables(), covered, gaps)
	covered = l.drops.Review(l.CapturedTables(), covered)
	if len(gaps) > 0 {
		var err error
		if gaps, err = l.dependents.HandleMissedChanges(ctx, l.CapturedTables(), gaps); err != nil {
			return err
		}
	}
	return l.saveTablesAndGaps(ctx, covered, gaps)
}

var _ source.PartitionQueue = (*runLease)(nil)

// QueuePartitions implements source.PartitionQueue.
func (l *runLease) QueuePartitions(ctx context.Context, table string, p source.Partitions) (queued bool, _ error) {
	if l.queuePartitions == nil || l.names.HasFormerNames(table) { // a gap reaches those too
		return false, nil
	}
	if err := l.queuePartitions(ctx, table, p); err != nil {
		return false, fmt.Errorf("queuing a backfill of partitions of %s: %w", table, err)
	}
	return true, nil
}

// recordGaps marks tables for a backfill because their Kafka topics lack messages. It
// leaves the list of captured tables unchanged.
//
// Unlike SaveCapturedTables, it schedules no reconciliation of the stores that join these tables.
// The pipeline did read the changes from the database, and notified those stores through other
// topics.
func (l *runLease) recordGaps(ctx context.Context, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	covered := l.CapturedTables()
	captured := slicesx.Set(source.TablesOf(covered))
	return l.saveTablesAndGaps(ctx, covered, slices.DeleteFunc(gaps, func(g source.Gap) bool { return !captured[g.Table] }))
}

func (l *runLease) saveTablesAndGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	// A routine gap can wait for weeks, during which the count would include rows that are gone.
	routine := slicesx.Filter(gaps, source.Gap.Routine)
	if err := l.rows.doubt(ctx, slicesx.Map(routine, func(g source.Gap) string { return g.Table })); err != nil {
		return err
	}

	if l.router.HasTouchRules() {
		gaps = l.withTouchedTables(covered, gaps)
	}

	gaps = slices.Clone(gaps)
	for i := range gaps {
		if gaps[i].Routine() {
			gaps[i].Since = time.Now().Unix()
		}
	}
	return l.Lease.SaveCapturedTables(ctx, covered, gaps)
}

// withTouchedTables returns the gaps of published tables, and those that follow from them in the
// tables that they touch.
func (l *runLease) withTouchedTables(covered []source.Coverage, gaps []source.Gap) (all []source.Gap) {
	strictest := map[source.Gap]source.Gap{} // by table and range
	add := func(g source.Gap) {
		key := source.Gap{Table: g.Table, From: g.From, To: g.To}
		known, isKnown := strictest[key]
		if (!isKnown || g.Outranks(known)) && !l.router.IsUnpublishedTable(g.Table) {
			strictest[key] = g
			all = append(all, g)
		}
	}

	captured := slicesx.Set(source.TablesOf(covered))
	for _, g := range gaps {
		add(g)
	}
	for _, g := range gaps {
		// The initial load is recorded as a gap too, but causes no touches: no change was missed,
		// and the other tables get their own initial load. An untracked change has had its touches.
		if g.Kind == source.GapInitial || g.Kind == source.GapUntracked {
			continue
		}

		kind := g.Kind // or each routine gap would resend the touched table at once
		if g.Guarded() {
			kind = source.GapMissed
		}

		for _, table := range l.router.TablesRepublishedByChangeTo(g.Table) {
			if captured[table] {
				add(source.Gap{
					Table: table,
					From:  g.From,
					To:    g.To,
					Kind:  kind,
					Cause: "changes to the related table " + g.Table + " were missed (touches)",
				})
			}
		}
	}
	return all
}
