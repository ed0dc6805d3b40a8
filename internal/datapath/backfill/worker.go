package backfill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Reading a table fails in many ways: a lock, a revoked privilege, a corrupt block, DDL in the
// middle. None of them may hold up the other tables, or be retried so often that it burdens the
// server. This file runs one time slice of a backfill, and picks the backoff for each kind of
// failure.

const (
	// turnTime is how long a backfill runs before the next one gets its turn. Progress is stored at
	// the end of each turn, so this is also how much work a crash repeats.
	turnTime = time.Second
	// maxTurn caps the time that one turn (time slice) adds to Backfill.Took, not counting the read
	// of the last page. Only a Kafka outage makes a turn last longer. The outage must not count,
	// because the table's next automatic backfill has to wait ten times Backfill.Took.
	maxTurn = 5 * time.Second
	// retryAfter is the delay before retrying a table that could not be read.
	retryAfter = 10 * time.Second
)

// worker runs the backfills in turns of a fixed length, so that a small table does not wait for a
// large one.
type worker struct {
	Config

	schedule *schedule
	copier   *copier
	gapWatch *gapWatch
	turn     *turn // the current one
	batch    batch
	// unindexed holds the tables on which a touch query has timed out. Such a query selects the
	// rows affected by a change to another table. The value is the earliest time to try another
	// touch query on the table; see handlePageTimeout.
	unindexed map[string]time.Time
}

// runOneTurn reads and publishes the rows of one backfill for about a second. If that fails, it
// decides whether and when the backfill is retried.
func (w *worker) runOneTurn(ctx context.Context, b *activeBackfill) {
	if b.Recent.IsUnfinished() {
		if !w.repairIfSmall(ctx, b) {
			w.runRecentTurn(ctx, b)
		}
		return
	}
	if w.touchQueryRecentlyTimedOut(&b.Backfill) {
		w.fallBackToWholeTableBackfill(ctx, b, errSlow, step.Prose(missingIndexAdvice(b.Table)))
		return
	}

	err := w.copyPagesUntilTurnEnds(ctx, b)
	b.lastServed = time.Now()

	fault := refusalIn(err)
	switch {
	case err == nil || ctx.Err() != nil:
	case errors.Is(err, ErrChanged):
		w.schedule.awaitReload(b)
	case w.Again(err):
		b.limit = minRows // a small page is published before many rows change
		b.notBefore = b.lastServed.Add(retryAfter)
	case isPageTimeout(err):
		w.handlePageTimeout(ctx, b, err)
	case fault != nil && b.Kind == Partitions && w.Router.IsUnpublishedTable(b.Table) && !errors.Is(err, source.ErrLocked):
		w.touchAllRelatives(ctx, b, fault)
	case fault != nil:
		if w.isCausedByWhereClause(ctx, &b.Backfill, err) {
			why := fault.Err
			fix := step.Prose("correct the where condition under touches in the config file; " +
				"the condition must be valid SQL for every value that replaces a $column placeholder")
			if fault.Class == kafkasync.Wait {
				// The condition is valid, but reads a table for which the role lacks a privilege.
				why = errors.New(fault.Summary())
				fix = fault.FixSteps()
			}
			w.fallBackToWholeTableBackfill(ctx, b, why, fix)
			return
		}
		w.saveFaultAndDelayRetry(ctx, b, fault)
	default:
		w.handleTransientError(ctx, b, err)
	}
}

// refusalIn returns the Fault in err if a server has responded, and a prompt retry would not help.
func refusalIn(err error) *kafkasync.Fault {
	if fault, ok := errors.AsType[*kafkasync.Fault](err); ok && !fault.Unreachable && fault.Class != kafkasync.Retry {
		return fault
	}
	return nil
}

// handleTransientError schedules a retry after an error that may be transient. If the database is
// unreachable, all backfills wait. If only one page cannot be read, only its backfill waits.
//
// If the page keeps failing, as on a corrupt block, the status reports that and the backoff grows.
// The cause may also be a WHERE condition that selects the rows affected by a change to another
// table. In that case all rows are republished instead.
func (w *worker) handleTransientError(ctx context.Context, b *activeBackfill, err error) {
	const maxFailures = 5
	var readErr readError
	w.copier.disconnect()
	if _, connectErr := w.copier.ensureConnected(ctx); connectErr != nil || !errors.As(err, &readErr) {
		w.Logger.WarnContext(ctx, "a backfill was interrupted; resuming in a second", "table", b.Table, "err", err)
		wait.For(ctx, time.Second)
		return
	}

	b.limit = minRows // so that an unreadable row blocks fewer other rows
	b.failures++
	if b.failures < maxFailures {
		w.Logger.WarnContext(ctx, "a backfill page could not be read; retrying in a second", "table", b.Table, "err", err)
		b.notBefore = time.Now().Add(time.Second)
		return
	}

	const fix = "check the database server's log for the cause"
	if w.isCausedByWhereClause(ctx, &b.Backfill, err) {
		w.fallBackToWholeTableBackfill(ctx, b, readErr.error, fix)
		return
	}

	b.retryBackoff = b.retryBackoff.doubled()
	what, cause := "the backfill cannot read the first rows of "+b.Table, readErr.error
	if b.After != "" {
		what = "the backfill cannot read the rows of " + b.Table
		cause = fmt.Errorf("after the key %s: %w", b.After, cause)
	}
	w.saveFaultAndDelayRetry(ctx, b, &kafkasync.Fault{Class: kafkasync.Wait, What: what, Err: cause, Fix: fix})
	b.notBefore = b.retryBackoff.until
}

// saveFaultAndDelayRetry stores why a table cannot be read, and delays the backfill's next turn,
// because an operator must act first.
func (w *worker) saveFaultAndDelayRetry(ctx context.Context, b *activeBackfill, fault *kafkasync.Fault) {
	after := retryAfter
	switch {
	case errors.Is(fault, source.ErrExhausted):
		w.schedule.backoffs[b.Table] = w.schedule.backoffs[b.Table].doubled()
	case fault.Class == kafkasync.Stop:
		// Retry rarely, and with the smallest page size. Kafka may be rejecting a single row, and
		// each retry republishes the rows of the page that precede the rejected row.
		after = w.Timing.RetryRefusedAfter
		b.limit = minRows
	}

	b.notBefore = w.schedule.retryTime(after)
	if b.Kind.CarriesChanges() || b.For != "" { // there are few of these, and a user waits for them
		b.notBefore = time.Now().Add(after)
	}

	isLockedTouch := b.Kind == Touch && errors.Is(fault, source.ErrLocked)
	if b.Error == fault.Error() || isLockedTouch {
		// Do not save the fault to Raft if it is already there.
		//
		// Do not save a table lock error for a touch backfill either. With a saved error, each
		// further change would start its own backfill, instead of joining the one that waits behind
		// b; see mustWaitForRunningTouch.
		return
	}

	w.Logger.WarnContext(ctx, "a backfill is waiting", "table", b.Table, "err", fault)
	b.SetFault(fault)
	if fault.Class == kafkasync.Stop && b.Kind.isAwaited() {
		b.State = Failed
		b.Ended = time.Now()
	}
	if err := w.schedule.saveProgress(ctx, b); err != nil {
		w.Logger.DebugContext(ctx, "could not save the reason why a backfill is waiting", "table", b.Table, "err", err)
	}
}

// copyPagesUntilTurnEnds publishes pages for turnTime. It reads each page while the previous one is
// being published.
func (w *worker) copyPagesUntilTurnEnds(ctx context.Context, b *activeBackfill) error {
	if b.Since == 0 {
		if err := w.startBackfill(ctx, b); err != nil {
			return err
		}
	}
	if w.Router.IsUnpublishedTable(b.Table) && b.Kind != Partitions {
		// This table's own rows are never published, so the backfill is already complete. Reading
		// the table could even fail, because an unpublished table need not have a primary key.
		w.markComplete(b)
		return nil
	}
	if b.Kind == NamedIDs {
		return w.publishIDs(ctx, b)
	}

	var before *pageBuffer
	began := time.Now()
	after := b.After
	until := began.Add(turnTime)
	for i := 0; ; i++ {
		p := &w.copier.pages[i%2]
		w.awaitNextPage(ctx, b)
		if after == "" && b.failures == 0 {
			w.copier.planAhead(ctx, b.Table, w.schedule.upcomingTables)
		}

		err := w.copier.readPage(ctx, b, after, p)
		if err == nil {
			w.schedule.throttleNextPage(b, &p.progress)
			w.schedule.noteScan(b, &p.progress)
		}
		if publishErr := w.copier.awaitPublish(b, before); publishErr != nil {
			return publishErr
		}

		reshaped := b.tableSchemaChanged(p)
		if err != nil && !reshaped {
			// Return the error only if the table's key and columns are unchanged. Otherwise the
			// backfill restarts below: the query may have failed only because the saved position
			// refers to the old key.
			return err
		}
		if reshaped || b.tableSchemaOrTopicChanged(p) {
			w.Logger.InfoContext(ctx, "restarting a backfill from scratch, because the table, "+
				"its key or its topic has changed", "table", b.Table)
			b.resetProgress()
			return nil
		}

		if p.full {
			w.flushBatch(ctx)
		} else if after == "" && !b.Kind.CarriesChanges() && !b.alone {
			return w.finishSmallTable(ctx, b, p)
		}

		before, after = p, p.progress.Last
		w.copier.startPublish(ctx, b, p)
		if p.full && timex.Later(time.Now(), w.schedule.nextPageAllowedAt(b)).Before(until) && b.Kind != Refresh && !w.isHeld(&b.Backfill) {
			continue
		}

		if err := w.copier.awaitPublish(b, before); err != nil {
			return err
		}
		b.Took += min(time.Since(began), maxTurn+p.progress.Took)
		if p.full && !w.copier.hasCopiedAllPreexistingRows(ctx, b) {
			return w.schedule.saveProgress(ctx, b)
		}

		b.end = tableEnd{} // if the sweep is postponed, also send the rows inserted meanwhile
		return w.finishBackfill(ctx, b)
	}
}

// startBackfill records the sequence number at which a backfill starts (its rows all get higher
// numbers), and the missed changes that the backfill will repair.
func (w *worker) startBackfill(ctx context.Context, b *activeBackfill) error {
	var gaps []source.Gap
	if b.Kind.closesGaps() {
		gaps = w.schedule.readiness.ready[b.Table]
	}

	since, err := w.copier.out.ReserveSequenceNumbers(ctx, 2) // one for each sweep
	if err != nil {
		return fmt.Errorf("starting a backfill of %s: %w", b.Table, err)
	}

	b.Since = since
	b.Gaps = gaps
	b.CountAtStart = w.copier.out.RowCount(b.Table).Rows
	b.end = tableEnd{}
	if b.Kind != Refresh { // each round of a refresh begins when it is due
		b.Began = time.Now()
	}

	if b.Kind.policy().start == inLine {
		// Record in Raft that the backfill has started, so that QueueTouchBackfill stops adding
		// WHERE conditions to it. Each added condition would restart the backfill, which might then
		// never finish.
		return w.schedule.saveProgress(ctx, b)
	}
	return nil
}
