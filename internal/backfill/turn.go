package backfill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// turnTime is how long a backfill works before the next one has its turn. Its progress is stored at the end of
	// the turn, so this is also how much is repeated after a crash.
	turnTime = time.Second
	// maxTurn is the longest time that a turn adds to Backfill.Took, beside reading its last page. A longer turn was blocked by a Kafka
	// outage, which would postpone the table's next repair by ten times the outage: see Backfill.Rested.
	maxTurn = 5 * time.Second
	// retryAfter is the pause before a table that could not be read is tried again.
	retryAfter = 10 * time.Second
)

// worker gives the backfills of a run their turns, which take a fixed time, so that a small table does not wait for a large one.
type worker struct {
	Config

	schedule  *schedule
	copier    *copier
	unindexed map[string]time.Time // by table, until when no touched rows are looked up; see slowDown
}

// serve gives a backfill its turn, and handles the error.
func (w *worker) serve(ctx context.Context, b *active) {
	if w.lacksIndex(&b.Backfill) {
		w.widen(ctx, b, errSlow, indexFix(b.Table))
		return
	}
	err := w.turn(ctx, b)
	b.lastServed = time.Now()
	var fault *kafkasync.Fault
	switch {
	case err == nil || ctx.Err() != nil:
	case errors.Is(err, ErrChanged): // an operator has changed the backfill, or it was forgotten
		b.notBefore, w.schedule.lastPoll = b.lastServed.Add(pollEvery), time.Time{}
	case w.Again(err):
		b.notBefore = b.lastServed.Add(retryAfter)
	case isSlow(err):
		w.slowDown(ctx, b, err)
	case errors.As(err, &fault) && !fault.Unreachable && fault.Class != kafkasync.Retry:
		if w.unusable(ctx, &b.Backfill, err) {
			why, fix := fault.Err, "correct the where condition under touches in the config file; "+
				"the condition must be valid SQL for every value that replaces a $column placeholder"
			if fault.Class == kafkasync.Wait { // the condition is right, and reads a table that the role may not read
				why, fix = errors.New(fault.Summary()), fault.Fix
			}
			w.widen(ctx, b, why, fix)
			return
		}
		w.storeFault(ctx, b, fault)
	default:
		w.interrupted(ctx, b, err)
	}
}

// interrupted handles an error that may pass by itself. If the server does not answer, all backfills wait. Else only this one does. If its page fails
// again and again, as at a damaged block, the status says so, and the pauses grow. Touched rows are replaced by all rows: their condition may be why.
func (w *worker) interrupted(ctx context.Context, b *active, err error) {
	const patience = 5
	var unread unreadError
	w.copier.disconnect()
	if _, away := w.copier.connected(ctx); away != nil || !errors.As(err, &unread) {
		w.Logger.WarnContext(ctx, "a backfill was interrupted; resuming in a second", "table", b.Table, "err", err)
		wait.For(ctx, time.Second)
		return
	}
	b.limit = minRows // so that fewer rows wait with the one that cannot be read
	if b.failures++; b.failures < patience {
		w.Logger.WarnContext(ctx, "a backfill page could not be read; retrying in a second", "table", b.Table, "err", err)
		b.notBefore = time.Now().Add(time.Second)
		return
	}
	const fix = "check the database server's log for the cause"
	if w.unusable(ctx, &b.Backfill, err) {
		w.widen(ctx, b, unread.error, fix)
		return
	}
	b.slow = b.slow.longer()
	what := "the backfill cannot read the first rows of " + b.Table
	if b.After != "" {
		what = fmt.Sprintf("the backfill cannot read the rows of %s after the key %s", b.Table, b.After)
	}
	w.storeFault(ctx, b, &kafkasync.Fault{Class: kafkasync.Wait, What: what, Err: unread.error, Fix: fix})
	b.notBefore = b.slow.until
}

// storeFault stores why a table cannot be read, and delays its next turn: an operator has to change something first.
func (w *worker) storeFault(ctx context.Context, b *active, fault *kafkasync.Fault) {
	after := retryAfter
	switch {
	case errors.Is(fault, source.ErrExhausted):
		w.schedule.rests[b.Table] = w.schedule.rests[b.Table].longer()
	case fault.Class == kafkasync.Stop: // Kafka may refuse a single row: its page is published again, as far as that row
		after, b.limit = w.Timing.RetryRefusedAfter, minRows
	}
	b.notBefore = time.Now().Add(after)
	if b.Error == fault.Error() || errors.Is(fault, source.ErrLocked) && b.selects() {
		return // not stored: lookedUp makes later touches wait only for a backfill without an error
	}
	w.Logger.WarnContext(ctx, "a backfill is waiting", "table", b.Table, "err", fault)
	b.SetFault(fault)
	if fault.Class == kafkasync.Stop && b.Why == Ordered {
		b.State, b.Ended = Failed, time.Now()
	}
	if err := w.schedule.save(ctx, b, nil); err != nil {
		w.Logger.DebugContext(ctx, "could not save the reason why a backfill is waiting", "table", b.Table, "err", err)
	}
}

// turn publishes pages for turnTime, and reads each one while the one before it is published.
func (w *worker) turn(ctx context.Context, b *active) error {
	if b.Since == 0 {
		if err := w.begin(ctx, b); err != nil {
			return err
		}
	}
	if w.Router.Unpublished(b.Table) { // there is nothing to send, and the table may have no key by which it could be read
		return w.complete(ctx, b)
	}
	var before *rows
	began := time.Now()
	after, until := b.After, began.Add(turnTime)
	for i := 0; ; i++ {
		p := &w.copier.pages[i%2]
		wait.For(ctx, time.Until(w.schedule.allowed(b)))
		err := w.copier.read(ctx, b, after, p)
		if err == nil {
			w.schedule.pace(b, &p.progress)
		}
		if landed := w.copier.awaitPublish(b, before); landed != nil {
			return landed
		}
		reshaped := b.reshaped(p)
		if err != nil && !reshaped { // in a table of another shape, the key of the last row may fit no more
			return err
		}
		if reshaped || b.changed(p) {
			w.Logger.InfoContext(ctx, "restarting a backfill from scratch, because the table, "+
				"its key or its topic has changed", "table", b.Table)
			b.restart()
			return nil
		}
		before, after = p, p.progress.Last
		w.copier.startPublish(ctx, b, p)
		if p.full && later(time.Now(), w.schedule.allowed(b)).Before(until) && b.Why != Refresh {
			continue
		}
		if err := w.copier.awaitPublish(b, before); err != nil {
			return err
		}
		b.Took += min(time.Since(began), maxTurn+p.progress.Took)
		if p.full && !w.copier.passedEnd(ctx, b) {
			return w.schedule.save(ctx, b, nil)
		}
		b.end = tableEnd{} // if the sweep waits, the rows that come meanwhile are sent, too
		return w.finish(ctx, b)
	}
}

// begin reserves the sequence number that precedes the first row, and records the gaps that the backfill will close.
func (w *worker) begin(ctx context.Context, b *active) error {
	var gaps []source.Gap
	if b.closesGaps() && b.Why != Refresh {
		for _, g := range w.Store.View().Gaps {
			if g.Table == b.Table && w.schedule.closable[g] {
				gaps = append(gaps, g)
			}
		}
	}
	since, err := w.copier.out.Number(ctx, 1)
	if err != nil {
		return fmt.Errorf("starting a backfill of %s: %w", b.Table, err)
	}
	b.Since, b.Gaps, b.end = since, gaps, tableEnd{}
	if b.Why != Refresh { // each round of a refresh begins when it is due
		b.Began = time.Now()
	}
	if b.Why == Touched { // so that LookUp adds no more rows to it: with each addition it would begin again, and never end
		return w.schedule.save(ctx, b, nil)
	}
	return nil
}
