package pipeline

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// relatedRowRules are the rules under which a change to one row also counts as a change to related
// rows in other tables.
type relatedRowRules interface {
	HasRelatedRowRules() bool
	RelatedTables(table string) []string
	PublishesOnlyRelatedRows(table string) bool
	CombineRelatedRowQueries(l *route.RelatedRowQuerySet) []route.RelatedRowQuery
}

// relatedRowQueue collects the conditions that select the rows related to changed rows (the touches
// setting), and queues backfills for them at each checkpoint. That happens before the position is
// committed, so a crash cannot lose them. It does not happen for every batch, because many changes
// have the same related rows.
type relatedRowQueue struct {
	queueBackfill func(context.Context, route.RelatedRowQuery) error
	lease         *runLease
	log           *slog.Logger
	failed        wait.ErrorDeduper // deduplicates errors of queueBackfill; used only by flush

	mu         sync.Mutex
	conditions route.RelatedRowQuerySet
}

func (t *relatedRowQueue) add(more *route.RelatedRowQuerySet) {
	if more.Empty() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conditions.Merge(more)
}

// queueBackfills queues backfills for the rows related to the rows that changed before position at.
// If a backfill cannot be queued, for example while a node of an older release is in the cluster,
// the table is recorded as having missed changes (a gap) instead. Every release can read a gap, and
// a later backfill closes it.
func (t *relatedRowQueue) queueBackfills(ctx context.Context, at source.Position) error {
	t.mu.Lock()
	taken := t.conditions
	t.conditions = route.RelatedRowQuerySet{}
	t.mu.Unlock()
	if taken.Empty() {
		return nil
	}
	var missed []source.Gap
	// After a Fault, such as an unresponsive node, queue no further backfills: each attempt would
	// take just as long to fail.
	var refused *kafkasync.Fault
	for _, l := range t.lease.router.CombineRelatedRowQueries(&taken) {
		if t.queueBackfill != nil && refused == nil {
			err := t.queueBackfill(ctx, l)
			if err == nil {
				continue
			}
			errors.As(err, &refused)
			if t.failed.Is(err) && ctx.Err() == nil { // it may fail again with each checkpoint
				t.log.WarnContext(ctx, "cannot queue a backfill of the related rows (touches setting); "+
					"recording a gap (missed changes) for the whole related table",
					"table", l.Table, "err", err)
			}
		}
		tables := t.lease.router.RelatedTables(l.Table)
		if !l.Through {
			tables = append(tables, l.Table)
		}
		for _, table := range tables {
			missed = append(missed, source.Gap{
				Table: table, To: at, Cause: "a related table changed, and the affected rows could not be looked up (touches)",
			})
		}
	}
	if len(missed) == 0 {
		return nil
	}
	err := t.lease.recordMissedChanges(ctx, missed)
	// Keep the conditions, because the run's final checkpoint may still follow.
	if err != nil {
		t.add(&taken)
	}
	return err
}

// runLease wraps a run's lease. It extends each gap (missed changes) to the related tables that the
// touches setting of the gap's table names.
type runLease struct {
	Lease

	router     relatedRowRules
	dependents Dependents
	// mu is held while the list of captured tables is stored, so that recordMissedChanges cannot
	// restore an older list.
	mu sync.Mutex
}

// SaveCapturedTables implements source.Register.
func (l *runLease) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(gaps) > 0 {
		var err error
		if gaps, err = l.dependents.Gaps(ctx, l.CapturedTables(), gaps); err != nil {
			return err
		}
	}
	return l.saveTablesAndMissedChanges(ctx, covered, gaps)
}

// recordMissedChanges records that the topics of captured tables lack messages, and leaves the list
// of captured tables unchanged. The stores' dependency tracker is not notified: it has seen every
// change to these tables, and its own messages go to the topics of the stores' tables.
func (l *runLease) recordMissedChanges(ctx context.Context, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	covered := l.CapturedTables()
	return l.saveTablesAndMissedChanges(ctx, covered, slices.DeleteFunc(gaps, func(g source.Gap) bool { return !isTableCaptured(covered, g.Table) }))
}

func isTableCaptured(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return c.Table == table })
}

func (l *runLease) saveTablesAndMissedChanges(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if !l.router.HasRelatedRowRules() {
		return l.Lease.SaveCapturedTables(ctx, covered, gaps)
	}
	var all []source.Gap
	add := func(g source.Gap) {
		known := slices.ContainsFunc(all, func(other source.Gap) bool { return other.Table == g.Table && other.From == g.From && other.To == g.To })
		if !known && !l.router.PublishesOnlyRelatedRows(g.Table) {
			all = append(all, g)
		}
	}
	for _, g := range gaps {
		add(g)
	}
	for _, g := range gaps {
		// The related tables get an initial backfill of their own.
		if g.Cause == source.Existing {
			continue
		}
		for _, table := range l.router.RelatedTables(g.Table) {
			if isTableCaptured(covered, table) {
				add(source.Gap{
					Table: table, From: g.From, To: g.To, Cause: "changes to the related table " + g.Table + " were missed (touches)",
				})
			}
		}
	}
	return l.Lease.SaveCapturedTables(ctx, covered, all)
}
