package backfill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxWhere limits the length of a WHERE condition into which queries for related rows are
	// merged.
	maxWhere = 32 << 10
	// maxTouchBackfills limits the unfinished backfills of related rows per table.
	maxTouchBackfills = 8
	// scanPerRow is the estimated time per row of a full table scan. Index searches may take as
	// long in total as that scan, and at least minSearchTime, which also applies if the row count
	// is unknown.
	scanPerRow, minSearchTime = 4 * time.Microsecond, 10 * time.Second
)

// QueueRelatedRowsBackfill stores a backfill of the rows related to a changed row (the touches
// setting). If one for the same table has not started yet, the two are merged, so that any number
// of changes needs only a few backfills. If there are still too many, QueueRelatedRowsBackfill
// stores a backfill of all rows instead.
func QueueRelatedRowsBackfill(ctx context.Context, s Repository, r Router, l route.RelatedRowQuery) error {
	if err := s.Ready(ctx, true); err != nil {
		return err
	}
	for {
		bf, ok := mergeRelatedRowsQuery(s.View().Backfills, l)
		switch {
		case !ok && l.Where != "":
			return queueAllRows(ctx, s, r, l)
		case !ok: // they are paused
			return fmt.Errorf("cannot queue another backfill of related rows (the touches setting), "+
				"because %d such backfills of %s are still unfinished", maxTouchBackfills, l.Table)
		}
		if _, err := s.Save(ctx, bf, nil); !errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}
	}
}

// queueAllRows stores backfills of all rows of l's table, and of all tables whose rows are
// republished when that table changes (its touches setting).
func queueAllRows(ctx context.Context, s Repository, r Router, l route.RelatedRowQuery) error {
	var all route.RelatedRowQuerySet
	all.Add(route.RelatedRowQuery{Table: l.Table, Through: l.Through})
	for _, bf := range r.CombineRelatedRowQueries(&all) {
		if err := QueueRelatedRowsBackfill(ctx, s, r, bf); err != nil {
			return fmt.Errorf("queuing a backfill of all rows of %s: %w", bf.Table, err)
		}
	}
	return nil
}

// mergeRelatedRowsQuery merges l into a backfill that has not started, or else returns a new one.
// It reports false if there are too many. The caller must save the result even if its condition is
// unchanged, because a worker may be starting that backfill and read rows from before the change.
// One of the two saves then gets ErrChanged.
func mergeRelatedRowsQuery(all []Backfill, l route.RelatedRowQuery) (Backfill, bool) {
	count, added := 0, Backfill{Table: l.Table, Where: l.Where, Through: l.Through, Why: Touched, State: Running}
	for _, bf := range all {
		if !bf.canMergeWith(&added) || bf.hasEnded() {
			continue
		}
		count++
		if bf.State != Running || bf.Since != 0 || len(bf.Where)+len(l.Where) > maxWhere {
			continue
		}
		if bf.Where != l.Where {
			bf.Where += " OR " + l.Where
		}
		return bf, true
	}
	return added, count < maxTouchBackfills
}

// canMergeWith reports whether both backfills publish related rows of the same table in the same
// way, so that they can be merged.
func (b *Backfill) canMergeWith(other *Backfill) bool {
	return b.Why == Touched && other.Why == Touched && b.Table == other.Table && b.Through == other.Through && b.selectsRelatedRows() == other.selectsRelatedRows()
}

// usesIndexSearch reports whether the next page of related rows is found by an index search. Each
// search finds all remaining rows, so for very many rows the searches soon cost more than one table
// scan. The backfill then switches to a scan from its last key.
func (b *active) usesIndexSearch() bool {
	return b.selectsRelatedRows() && b.searched <= max(minSearchTime, time.Duration(b.Total)*scanPerRow)
}

// isCausedByWhereClause reports whether a read failed because of the WHERE condition that selects
// the related rows. It tests whether the table can be read without the condition.
func (w *worker) isCausedByWhereClause(ctx context.Context, bf *Backfill, err error) bool {
	var readErr readError
	if !bf.selectsRelatedRows() || !errors.As(err, &readErr) || errors.Is(err, source.ErrLocked) || errors.Is(err, source.ErrExhausted) {
		return false
	}
	_, err = w.copier.estimateRowCount(ctx, bf.Table)
	return err == nil
}

// fallBackToAllRows replaces a backfill of related rows whose WHERE condition cannot be used with
// backfills of all rows. A stored condition cannot be corrected, and it may include the conditions
// of other changes. The original is kept as a failed backfill, so that the status shows why all
// rows are sent.
func (w *worker) fallBackToAllRows(ctx context.Context, b *active, why error, fix string) {
	fault := &kafkasync.Fault{
		What: fmt.Sprintf("all rows of the table are resent, "+
			"because the query for the related rows (touches setting, WHERE %s) failed", human.Abbreviate(b.Where, 100)), Err: why, Fix: fix,
	}
	err := queueAllRows(ctx, w.Repository, w.Router, route.RelatedRowQuery{Table: b.Table, Through: b.Through})
	if err == nil {
		level := slog.LevelWarn
		if w.schedule.hasFallenBackToAllRows(b.Table) { // there may be several a second
			level = slog.LevelDebug
		}
		w.Logger.Log(ctx, level, "the query for related rows (touches setting) failed", "table", b.Table, "err", fault)
		b.State, b.Ended = Failed, time.Now()
		b.SetFault(fault)
		err = w.schedule.save(ctx, b, nil)
	}
	if err != nil {
		b.notBefore = time.Now().Add(retryAfter)
		w.Logger.DebugContext(ctx, "the query for related rows (touches setting) failed, "+
			"and the fallback backfill of the whole table could not be started", "table", b.Table, "err", err)
	}
}

// hasFallenBackToAllRows reports whether the status already shows that a query for related rows of
// the table failed.
func (s *schedule) hasFallenBackToAllRows(table string) bool {
	for _, b := range s.backfills {
		if b.Why == Touched && b.State == Failed && b.Table == table {
			return true
		}
	}
	return false
}

// buildRelatedRowMessages builds the messages of related rows as if each had been updated, and the
// messages of the rows related to those in turn.
func (c *copier) buildRelatedRowMessages(ctx context.Context, bf *Backfill, p *pageBuffer) error {
	add := c.Router.Append
	if bf.Through {
		add = c.Router.AppendRelatedRows
	}
	var err error
	for i := range p.batch.Changes {
		row := &p.batch.Changes[i]
		row.Op = kafkasync.Updated
		if p.messages, err = add(p.messages, &p.buf, row); err != nil {
			return err
		}
	}
	for _, l := range c.Router.CombineRelatedRowQueries(&p.buf.TouchQueries) {
		if err := QueueRelatedRowsBackfill(ctx, c.Repository, c.Router, l); err != nil {
			return fmt.Errorf("queuing a backfill of the related rows (touches setting) in %s: %w", l.Table, err)
		}
	}
	return nil
}
