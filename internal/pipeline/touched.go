package pipeline

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// touches are the rules by which a change of a row is a change of rows of other tables, too.
type touches interface {
	HasTouches() bool
	Touched(table string) []string
	Unpublished(table string) bool
	Needed(l *route.Lookups) []route.Lookup
}

// touchedRows holds the touched rows that have to be looked up, until they are stored. That happens before the position of the changes
// is committed, so no crash can lose them, and not with every batch, because many changes touch the same rows.
type touchedRows struct {
	lookUp func(context.Context, route.Lookup) error
	lease  *runLease
	log    *slog.Logger
	failed wait.News // of lookUp; only store uses it

	mu      sync.Mutex
	lookups route.Lookups
}

func (t *touchedRows) add(more *route.Lookups) {
	if more.Empty() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lookups.Merge(more)
}

// store stores the lookups of all changes before the position at. A table whose lookup cannot be stored, as while a node of an older
// release is in the cluster, gets a gap: all releases can read that, and a backfill closes it later.
func (t *touchedRows) store(ctx context.Context, at source.Position) error {
	t.mu.Lock()
	taken := t.lookups
	t.lookups = route.Lookups{}
	t.mu.Unlock()
	if taken.Empty() {
		return nil
	}
	var missed []source.Gap
	var refused *kafkasync.Fault // why the cluster stores no lookup now: it would take as long to say so of the others
	for _, l := range t.lease.router.Needed(&taken) {
		if t.lookUp != nil && refused == nil {
			err := t.lookUp(ctx, l)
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
		tables := t.lease.router.Touched(l.Table)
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
	err := t.lease.addGaps(ctx, missed)
	if err != nil { // the last checkpoint of the run may come after this one
		t.add(&taken)
	}
	return err
}

// runLease is the lease of a run. A gap of a table is also a gap of the tables that it touches.
type runLease struct {
	Lease

	router     touches
	dependents Dependents
	mu         sync.Mutex // held while the coverage is stored, so that addGaps cannot bring an older one back
}

// Cover is described at source.Register.
func (l *runLease) Cover(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(gaps) > 0 {
		var err error
		if gaps, err = l.dependents.Gaps(ctx, l.Covered(), gaps); err != nil {
			return err
		}
	}
	return l.cover(ctx, covered, gaps)
}

// addGaps stores that the topics of covered tables lack messages, and leaves the coverage as it is. The dependents are not told: they
// have seen every change of these tables, and their own messages go to the topics of the stores' tables.
func (l *runLease) addGaps(ctx context.Context, gaps []source.Gap) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	covered := l.Covered()
	return l.cover(ctx, covered, slices.DeleteFunc(gaps, func(g source.Gap) bool { return !covers(covered, g.Table) }))
}

func covers(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return c.Table == table })
}

func (l *runLease) cover(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if !l.router.HasTouches() {
		return l.Lease.Cover(ctx, covered, gaps)
	}
	var all []source.Gap
	add := func(g source.Gap) {
		known := slices.ContainsFunc(all, func(other source.Gap) bool { return other.Table == g.Table && other.From == g.From && other.To == g.To })
		if !known && !l.router.Unpublished(g.Table) {
			all = append(all, g)
		}
	}
	for _, g := range gaps {
		add(g)
	}
	for _, g := range gaps {
		if g.Cause == source.Existing { // of the touched tables, all rows are published as well
			continue
		}
		for _, table := range l.router.Touched(g.Table) {
			if covers(covered, table) {
				add(source.Gap{
					Table: table, From: g.From, To: g.To, Cause: "changes to the related table " + g.Table + " were missed (touches)",
				})
			}
		}
	}
	return l.Lease.Cover(ctx, covered, all)
}
