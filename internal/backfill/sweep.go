package backfill

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// finish ends a backfill. If that was of the whole table, it publishes the sweep after the last row, unless that has to wait.
func (w *worker) finish(ctx context.Context, b *active) error {
	if b.sweeps() {
		if held, err := w.hold(ctx, b); held || err != nil {
			return err
		}
		if err := w.copier.sweep(ctx, &b.Backfill); err != nil {
			return fmt.Errorf("finishing the backfill of %s: %w", b.Table, err)
		}
	}
	return w.complete(ctx, b)
}

// complete stores that a backfill has sent everything, and closes its gaps in the same step.
func (w *worker) complete(ctx context.Context, b *active) error {
	closed := b.Gaps
	level := slog.LevelInfo
	if b.selects() { // there may be several a second
		level = slog.LevelDebug
	}
	if b.FirstFill() { // "gap" would read as if changes had been lost
		w.Logger.InfoContext(ctx, "the initial load is complete", "table", b.Table, "rows", b.Rows)
	} else {
		w.Logger.Log(ctx, level, "a backfill is complete", "table", b.Table, "rows", b.Rows, "why", string(b.Why), "gaps", len(closed))
	}
	switch {
	case b.Why == Ordered:
		b.State, b.Ended = Done, time.Now()
	case b.Why == Refresh: // it goes on with the next round, so its record is stored beside it
		record := b.record(time.Now())
		record.ID, record.Revision = 0, 0
		if _, err := w.Store.Save(ctx, record, nil); err != nil {
			return fmt.Errorf("saving the result of a recurring backfill of %s: %w", b.Table, err)
		}
		b.restart()
		b.Began = w.schedule.nextRound(&b.Backfill, time.Now())
	case b.closesGaps():
		b.Backfill = b.record(time.Now())
	default:
		b.State = ""
	}
	return w.schedule.save(ctx, b, closed)
}

// sweep publishes the message that ends a backfill of a whole table. Consumers of earlier releases handle it like any
// other message, so it is about a row that exists, except if the table is empty.
func (c *copier) sweep(ctx context.Context, one *Backfill) error {
	p, first := &c.pages[0], source.Page{Table: one.Table, Limit: 1}
	if err := c.fetch(ctx, one, first, p); err != nil {
		return err
	}
	if len(p.messages) == 0 {
		if err := c.blank(ctx, one, p); err != nil {
			return err
		}
	}
	if len(p.messages) == 0 { // the table has no messages of its own
		return nil
	}
	delayed := p.messages[0].Delay > 0
	for i := range p.messages {
		p.messages[i].Delay = 0 // of several delayed messages about a row only the newest is published, and the sweep could be lost
	}
	p.messages[0].Sweep = one.Since
	one.Topic = p.messages[0].Topic
	if err := c.out.Publish(ctx, p.messages, 0); err != nil || !delayed {
		return err
	}
	// The row needs a delay message. Stores with versions refuse those of its earlier messages now, because the sweep has a higher number.
	if err := c.fetch(ctx, one, first, p); err != nil {
		return err
	}
	return c.out.Publish(ctx, p.messages, 0)
}

// blank makes a message about a row that does not exist. It is routed as a delete, so that a compacted topic also
// gets the tombstone that removes the message again.
func (c *copier) blank(ctx context.Context, one *Backfill, p *rows) error {
	first, err := c.out.Number(ctx, 1)
	if err != nil {
		return err
	}
	if err := c.reader.Blank(ctx, one.Table, &p.batch); err != nil {
		return err
	}
	for i := range p.batch.Changes {
		row := &p.batch.Changes[i]
		row.Op, row.Old, row.New = kafkasync.Deleted, row.New, nil
	}
	if err := c.route(ctx, one, first, p); err != nil {
		return err
	}
	for i := range p.messages {
		p.messages[i].Op, p.messages[i].Seq = kafkasync.Refreshed, first
	}
	return nil
}

// Only a sweep makes consumers delete rows that no change in the log has deleted. So it waits if the table may have been emptied by mistake, or is
// still being loaded. The gaps that the backfill closes stay open meanwhile, and it goes on sending the rows that follow its last one. A
// backfill that a person has ordered never waits, and closes the same gaps.

// maxHeld is how long a sweep waits for what may pass by itself.
const maxHeld = time.Hour

// hold reports whether the sweep of a backfill has to wait. Then it stores why, and plans the next look.
func (w *worker) hold(ctx context.Context, b *active) (bool, error) {
	first := b.Sent.IsZero()
	if first {
		b.Sent = time.Now()
	}
	why := w.whyHeld(b)
	if why == nil {
		return false, nil
	}
	if w.outdated(b) {
		b.restart()
		return true, nil
	}
	b.notBefore = time.Now().Add(retryAfter)
	if why.Class == kafkasync.Wait {
		b.notBefore = time.Now().Add(w.Timing.RetryRefusedAfter)
		b.SetFault(why)
	}
	if b.held == "" {
		w.Logger.WarnContext(ctx, "a backfill has postponed its final step, the purge of stale rows (sweep)", "table", b.Table, "err", why)
	}
	if !first && b.held == why.What {
		return true, nil
	}
	b.held = why.What
	return true, w.schedule.save(ctx, b, nil)
}

// whyHeld returns why the sweep of a backfill has to wait; nil if it need not. The class is Wait if only a person can decide. All that counts is
// stored, or learned anew by the next run.
func (w *worker) whyHeld(b *active) *kafkasync.Fault {
	before, known := w.schedule.complete[b.Table]
	passes := time.Since(b.Sent) < maxHeld
	switch {
	case b.Why == Ordered, w.Timing.Unguarded:
	case passes && b.closes(source.Recreated) && w.grows(b):
		return &kafkasync.Fault{What: b.Table + " was dropped and created again, and rows are still being loaded into the new table"}
	case known && 2*b.Rows < before.Rows:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("%s has shrunk from %s to %s rows; as a precaution, "+
				"the missing rows are not yet purged from stores and consumers",
				b.Table, grouped(before.Rows), grouped(b.Rows)),
			Fix: fmt.Sprintf("if the rows were deleted on purpose: kafkasync backfill start %s --table %s; "+
				"if not, restore the rows", w.Pipeline, b.Table),
		}
	// A table that was empty at its last backfill, as at the first start of an application, may have got any number of rows since.
	case passes && b.Rows == 0 && (!known || b.Why == Closing) && !b.closes(source.Existing):
		return &kafkasync.Fault{What: b.Table + " is empty, and kafkasync cannot tell whether its rows were deleted by mistake"}
	}
	return nil
}

// grows reports whether rows of a table were created lately. A run that has just begun does not know, nor one that is behind.
func (w *worker) grows(b *active) bool {
	created := w.copier.out.Created(b.Table)
	if b.quietSince.IsZero() || created != b.created || w.copier.out.Behind() > maxBehind {
		b.created, b.quietSince = created, time.Now()
	}
	return time.Since(b.quietSince) < w.Timing.QuietFor
}

// outdated reports whether a backfill whose sweep waits has to send the whole table again: more changes were lost since it began, or the server
// says that rows have come back, which may stand before the last one that was sent.
func (w *worker) outdated(b *active) bool {
	if time.Now().Before(b.Rested()) {
		return false
	}
	if before := w.schedule.complete[b.Table].Rows; 2*b.Rows < before && 2*b.Total >= before {
		return true
	}
	// One that has found no row reads from the beginning at each look anyway. If it began again, so would the hour that its sweep waits.
	return b.Why == Closing && b.Rows > 0 && slices.ContainsFunc(w.Store.View().Gaps, func(g source.Gap) bool {
		return g.Table == b.Table && w.schedule.closable[g] && !slices.Contains(b.Gaps, g)
	})
}

// closes reports whether the backfill closes a gap whose cause begins like this.
func (b *Backfill) closes(cause string) bool {
	return slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return strings.HasPrefix(g.Cause, cause) })
}

// grouped writes a number with commas.
func grouped(n int64) string {
	digits := strconv.FormatInt(n, 10)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}
