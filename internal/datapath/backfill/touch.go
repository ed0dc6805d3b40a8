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
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// A denormalized document goes stale when a row that it joins changes, and one renamed category can
// fan out to a million products. The stream cannot wait for that query, so it is queued as a
// backfill. Changes that arrive meanwhile are coalesced into one condition.

const (
	// maxWhere limits the length of a touch backfill's WHERE condition, which grows as the
	// conditions for further changed rows are added with OR.
	maxWhere = 32 << 10
	// maxTouchBackfills limits how many unfinished touch backfills one table may have. Such a
	// backfill republishes the rows that a change to another table affects.
	maxTouchBackfills = 8
	// A touch backfill switches from index queries to a table scan once the index queries have
	// taken longer in total than a scan would, estimated at scanPerRow per row. It never switches
	// before minSearchTime, which is also the limit if the row count is unknown.
	scanPerRow    = 4 * time.Microsecond
	minSearchTime = 10 * time.Second
)

// QueueTouchBackfill stores a backfill of the rows that a change to another table affects (the
// `touches` setting). If such a backfill of the same table has not started yet, the two are merged,
// so that many changes need only a few backfills. If the table still has too many backfills, a
// backfill of all rows is stored instead.
func QueueTouchBackfill(ctx context.Context, repo Repository, r Router, query route.TouchQuery) error {
	for {
		bf, ok := mergeQueryIntoPendingBackfill(repo.View().Backfills, query)
		switch {
		case !ok && query.Where != "":
			return queueWholeTableBackfills(ctx, repo, r, query)
		case !ok: // the table's unfinished backfills are paused
			return fmt.Errorf("cannot queue another backfill of related rows (the touches setting), "+
				"because %d such backfills of %s are still unfinished", maxTouchBackfills, query.Table)
		}

		if _, err := repo.Save(ctx, bf, nil); !errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}
	}
}

// queueWholeTableBackfills stores a backfill of all rows of query.Table, ignoring query.Where. It
// does the same for every table that a change to query.Table touches.
func queueWholeTableBackfills(ctx context.Context, repo Repository, r Router, query route.TouchQuery) error {
	var all route.TouchQuerySet
	all.Add(route.TouchQuery{Table: query.Table, Through: query.Through})
	for _, bf := range r.CombineTouchQueries(&all) {
		if err := QueueTouchBackfill(ctx, repo, r, bf); err != nil {
			return fmt.Errorf("queuing a backfill of all rows of %s: %w", bf.Table, err)
		}
	}
	return nil
}

// mergeQueryIntoPendingBackfill returns a backfill that republishes the rows that query selects. If
// a similar backfill has not started yet, the result is that backfill, with the query's WHERE
// condition ORed in. Otherwise the result is a new backfill, and the bool is false if the table
// already has maxTouchBackfills unfinished ones.
//
// The caller must save the result even if its condition is unchanged, to detect a race. A worker
// may be starting that backfill right now, and may read the rows too early to see the change behind
// query. The worker saves the backfill when starting it, so the two saves conflict: one fails with
// ErrChanged and is retried.
func mergeQueryIntoPendingBackfill(all []Backfill, query route.TouchQuery) (Backfill, bool) {
	count := 0
	added := Backfill{Table: query.Table, Where: query.Where, Through: query.Through, Kind: Touch, State: Running}
	if query.Where == "" {
		added.Kind = TouchAll
	}

	for i := range all {
		if !all[i].canMergeWith(&added) || all[i].hasEnded() {
			continue
		}

		bf := all[i]
		count++
		if bf.State != Running || bf.Since != 0 || len(bf.Where)+len(query.Where) > maxWhere {
			continue
		}
		if bf.Where != query.Where {
			bf.Where += " OR " + query.Where
		}
		return bf, true
	}
	return added, count < maxTouchBackfills
}

// canMergeWith reports whether two backfills can be merged into one.
func (b *Backfill) canMergeWith(other *Backfill) bool {
	return b.Kind.policy().start == inLine && b.Kind == other.Kind && b.Table == other.Table && b.Through == other.Through
}

// shouldUseIndexScan reports whether the query for the next page should use a database index for
// the backfill's WHERE condition. Such a query returns only one page, but has to visit all
// remaining matches to do so. With very many matches, these queries soon cost more in total than
// one table scan. The backfill then switches to a scan from its last key.
func (b *activeBackfill) shouldUseIndexScan() bool {
	return b.Kind == Touch && b.indexQueryTime <= max(minSearchTime, time.Duration(b.Total)*scanPerRow)
}

// isCausedByWhereClause reports whether a read failed because of the WHERE condition of a touch
// backfill. It tests whether the table can be read without the condition.
func (w *worker) isCausedByWhereClause(ctx context.Context, bf *Backfill, err error) bool {
	if bf.Kind != Touch || !errors.As(err, new(readError)) ||
		errors.Is(err, source.ErrLocked) || errors.Is(err, source.ErrExhausted) {
		return false
	}
	_, err = w.copier.estimateRowCount(ctx, bf.Table)
	return err == nil
}

// fallBackToWholeTableBackfill queues backfills of all rows, after the query for the rows affected
// by a change to another table has failed. The original backfill is kept as failed, so that the
// status shows why all rows are sent.
//
// Retrying would not help, because correcting the config file does not change the WHERE condition
// stored in Raft. Simply dropping the backfill would lose updates, because it may combine the
// conditions of many changes with OR, and only one of them may be invalid.
func (w *worker) fallBackToWholeTableBackfill(ctx context.Context, b *activeBackfill, why error, fix step.List) {
	fault := new(kafkasync.Fault{
		What: fmt.Sprintf("all rows of the table are resent, "+
			"because the query for the related rows (touches setting, WHERE %s) failed", human.Abbreviate(b.Where, 100)),
		Err: why,
	}).WithFix(fix)

	err := queueWholeTableBackfills(ctx, w.Repository, w.Router, route.TouchQuery{Table: b.Table, Through: b.Through})
	if err == nil {
		level := slog.LevelWarn
		if w.schedule.hasFailedTouchBackfill(b.Table) { // there may be several a second
			level = slog.LevelDebug
		}
		w.Logger.Log(ctx, level, "the query for related rows (touches setting) failed", "table", b.Table, "err", fault)

		b.State = Failed
		b.Ended = time.Now()
		b.SetFault(fault)
		err = w.schedule.saveProgress(ctx, b)
	}

	if err != nil {
		b.notBefore = time.Now().Add(retryAfter)
		w.Logger.DebugContext(ctx, "the query for related rows (touches setting) failed, "+
			"and the fallback backfill of the whole table could not be started", "table", b.Table, "err", err)
	}
}

// hasFailedTouchBackfill reports whether the table already has a failed touch backfill, which
// fallBackToWholeTableBackfill leaves behind for the status to show.
func (s *schedule) hasFailedTouchBackfill(table string) bool {
	for _, b := range s.touches {
		if b.State == Failed && b.Table == table {
			return true
		}
	}
	return false
}

// buildTouchMessages builds an update message for each row of a page. The rows are republished
// because another table has changed. They may in turn affect a third table, as in image -> variant
// -> product. The function then also builds the messages for the third table, or queues a backfill
// of it.
func (c *copier) buildTouchMessages(ctx context.Context, bf *Backfill, p *pageBuffer) error {
	add := c.Router.Append
	if bf.Through {
		add = c.Router.AppendTouchMessages
	}

	var err error
	for i := range p.batch.Changes {
		row := &p.batch.Changes[i]
		if row.Op != kafkasync.Deleted {
			row.Op = kafkasync.Updated
		}
		if p.messages, err = add(p.messages, &p.buf, row); err != nil {
			return err
		}
	}

	for _, l := range c.Router.CombineTouchQueries(&p.buf.TouchQueries) {
		if err := QueueTouchBackfill(ctx, c.Repository, c.Router, l); err != nil {
			return fmt.Errorf("queuing a backfill of the related rows (touches setting) in %s: %w", l.Table, err)
		}
	}
	return nil
}
