package backfill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// finishBackfill ends a backfill. After a backfill of the whole table, it first publishes the sweep
// message, which tells consumers to delete the rows that were not sent. If the sweep must
// be postponed, the backfill stays unfinished.
func (w *worker) finishBackfill(ctx context.Context, b *activeBackfill) error {
	if b.endsWithSweep() {
		if w.postponeSweepIfRisky(ctx, b) {
			return nil
		}
		if err := w.sweep(ctx, &b.Backfill); err != nil {
			return fmt.Errorf("finishing the backfill of %s: %w", b.Table, err)
		}
	}

	w.markComplete(b)
	return nil
}

// markComplete has the batch record in Raft that a backfill has sent everything. The same Raft
// entry marks the backfill's gaps (missed changes) as repaired.
func (w *worker) markComplete(b *activeBackfill) {
	complete := b.Backfill
	w.turn.complete = &complete
	if b.canRepairGaps() {
		b.LastRoutine = w.schedule.lastRoutineRepair(&b.Backfill)
	}

	switch {
	case b.Why == Requested:
		b.State = Done
		b.Ended = time.Now()
	case b.Why == Refresh:
		// A periodic backfill stays stored for its next round, so the summary of this round is
		// saved as a separate entry. If that fails, the previous round's summary remains.
		record := b.completionSummary(time.Now())
		record.ID, record.Revision = 0, 0
		w.turn.summary = &write{backfill: record}

		b.resetProgress()
		b.Began = w.schedule.nextPeriodicBackfillStart(&b.Backfill, time.Now())
	case b.canRepairGaps():
		b.Backfill = b.completionSummary(time.Now())
	default:
		b.State = ""
	}

	w.turn.saveLater(complete.Gaps)
}

func (w *worker) sweep(ctx context.Context, bf *Backfill) error {
	if w.turn.page != nil {
		return w.sweepSmallTable(ctx, bf, w.turn)
	}
	return w.copier.publishSweep(ctx, bf)
}

// sweepSmallTable gives the turn the messages that publishSweep would publish. It need not read the
// first row again: the turn's page has just been read, and has two sequence numbers to spare.
func (w *worker) sweepSmallTable(ctx context.Context, bf *Backfill, t *turn) error {
	if len(t.rows) == 0 {
		if err := w.copier.buildSweepForEmptyTable(ctx, bf, t.page); err != nil {
			return err
		}
		t.sweep = t.keep(t.page.messages)
		markAsSweep(bf, t.sweep)
		return nil
	}

	row := t.rows[0]
	row.Seq = t.rows[len(t.rows)-1].Seq + 1
	t.sweep = []kafkasync.Message{row}
	markAsSweep(bf, t.sweep)

	if row.Delay > 0 {
		row.Seq++
		t.sweep = append(t.sweep, row)
	}
	return nil
}

// markAsSweep turns the messages of one row, if there are any, into a backfill's sweep.
func markAsSweep(bf *Backfill, messages []kafkasync.Message) {
	if len(messages) == 0 {
		return
	}

	// The sweep gets no delay message. It carries the id of an ordinary row, and only the newest
	// pending delay message of each id is published, so a later change to that row could replace
	// it.
	for i := range messages {
		messages[i].Delay = 0
	}

	messages[0].Sweep = bf.Since
	bf.Topic = messages[0].Topic
}

// publishSweep ends a backfill of a whole table with the message that tells consumers to delete the
// rows that were not sent. A consumer that does not look for that message processes it as an
// ordinary row. To make that harmless, the message carries the id of an existing row, unless the
// table is empty.
func (c *copier) publishSweep(ctx context.Context, bf *Backfill) error {
	p := &c.pages[0]
	first := source.Page{Table: bf.Table, Limit: 1}
	if err := c.fetchPage(ctx, bf, first, p); err != nil {
		return err
	}
	if len(p.messages) == 0 {
		if err := c.buildSweepForEmptyTable(ctx, bf, p); err != nil {
			return err
		}
	}
	if len(p.messages) == 0 { // the table has no messages of its own
		return nil
	}

	delayed := p.messages[0].Delay > 0
	markAsSweep(bf, p.messages)
	if err := c.out.Publish(ctx, p.messages, 0); err != nil || !delayed {
		return err
	}

	// Publish the table's first row again, to schedule a new delay message. The row already
	// awaits a delay message, but the sweep has just used the row's id with a higher sequence
	// number. Consumers that compare versions will therefore reject that earlier delay message.
	if err := c.fetchPage(ctx, bf, first, p); err != nil {
		return err
	}
	return c.out.Publish(ctx, p.messages, 0)
}

// buildSweepForEmptyTable builds the message that tells consumers to delete their stale rows
// of a table. That message normally carries the id of an existing row. An empty table has none, so
// the function makes up a row and treats it as deleted. A compacted topic thus also gets a
// tombstone, which removes the made-up key again.
func (c *copier) buildSweepForEmptyTable(ctx context.Context, bf *Backfill, p *pageBuffer) error {
	first, err := c.out.ReserveSequenceNumbers(ctx, 1)
	if err != nil {
		return err
	}

	table := bf.Table
	if bf.Tenants != nil {
		table = c.tenants.lastRead
	}
	if err := c.reader.BuildRowWithZeroKey(ctx, table, &p.batch); err != nil {
		return err
	}

	for i := range p.batch.Changes {
		row := &p.batch.Changes[i]
		row.Op = kafkasync.Deleted
		row.Old = row.New
		row.New = nil
	}

	if err := c.buildPageMessages(ctx, bf, first, p); err != nil {
		return err
	}
	for i := range p.messages {
		p.messages[i].Op = kafkasync.Refreshed
		p.messages[i].Seq = first
	}
	return nil
}

// The sweep at the end of a backfill is the only thing that makes consumers delete rows
// without a delete in the WAL or binlog. The sweep is therefore postponed if the table may have
// been emptied by mistake, or is still being loaded. Meanwhile the missed changes do not count as
// repaired, and the backfill keeps sending the rows that appear after its last key. An operator can
// force the sweep by requesting a backfill, which is never postponed and repairs the same missed
// changes.

// maxSweepDelay limits how long the sweep waits for a problem that may resolve
// itself.
const maxSweepDelay = time.Hour

// postponeSweepIfRisky reports whether a backfill must postpone the message that makes
// consumers delete stale rows. If so, it stores the reason and schedules the next check.
func (w *worker) postponeSweepIfRisky(ctx context.Context, b *activeBackfill) bool {
	first := b.Sent.IsZero()
	if first {
		b.Sent = time.Now()
	}

	why := w.reasonToPostponeSweep(b)
	if why == nil {
		return false
	}

	switch w.explainLoss(b) {
	case explained:
		return false
	case undecided:
		b.notBefore = w.schedule.retryTime(pollInterval)
		if first {
			w.turn.saveLater(nil)
		}
		return true
	case unexplained:
	}

	if w.mustRestartBackfill(b) {
		b.resetProgress()
		return true
	}

	b.notBefore = w.schedule.retryTime(retryAfter)
	if why.Class == kafkasync.Wait {
		b.notBefore = w.schedule.retryTime(w.Timing.RetryRefusedAfter)
		b.SetFault(why)
	}

	if b.sweepPostponedReason == "" {
		w.Logger.WarnContext(ctx, "a backfill has postponed its final step, the purge of stale rows (sweep)", "table", b.Table, "err", why)
	}

	if !first && b.sweepPostponedReason == why.What {
		return true
	}
	b.sweepPostponedReason = why.What
	w.turn.saveLater(nil)
	return true
}

// reasonToPostponeSweep returns why a backfill must not yet tell consumers to delete the rows
// that it did not send, or nil. If only an operator can decide, the fault's Class is
// kafkasync.Wait. A restart does not change the result, because all inputs are either stored or
// measured again.
func (w *worker) reasonToPostponeSweep(b *activeBackfill) *kafkasync.Fault {
	before, known := w.schedule.lastFullBackfill[b.Table]
	mayResolve := time.Since(b.Sent) < maxSweepDelay
	switch {
	case b.Why == Requested && !b.Automatic, w.Timing.Unguarded, w.SweepIsGuarded != nil && w.SweepIsGuarded(b.Table):
	case mayResolve && b.repairsGapOfKind(source.GapRecreated) && w.mayHaveRecentInserts(b):
		return &kafkasync.Fault{What: b.Table + " was dropped and created again, and rows are still being loaded into the new table"}
	case known && 2*b.Rows < before.Rows:
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("%s has shrunk from %s to %s rows; as a precaution, "+
				"the missing rows are not yet purged from stores and consumers",
				b.Table, human.WithCommas(before.Rows), human.WithCommas(b.Rows)),
			Fix: "if the rows were deleted on purpose: " + source.BackfillCommand(w.Pipeline, b.Table) +
				"; if not, restore the rows",
		}
	// The table may have been emptied by mistake. That is possible even if the previous backfill
	// also found it empty, because any number of rows may have been inserted in between.
	case mayResolve && b.Rows == 0 && (!known || b.Why == GapRepair) && !b.repairsGapOfKind(source.GapInitial):
		return &kafkasync.Fault{What: b.Table + " is empty, and kafkasync cannot tell whether its rows were deleted by mistake"}
	}
	return nil
}

// mayHaveRecentInserts reports whether rows may have been inserted into the table within the last
// Timing.QuietFor. It also returns true if the table has been watched for less than that time, or
// if the pipeline has lagged during that time.
func (w *worker) mayHaveRecentInserts(b *activeBackfill) bool {
	created := w.copier.out.PublishedInsertCount(b.Table)
	if b.quietSince.IsZero() || created != b.insertCount || w.copier.out.ReplicationLag() > maxStreamLag {
		b.insertCount = created
		b.quietSince = time.Now()
	}
	return time.Since(b.quietSince) < w.Timing.QuietFor
}

// mustRestartBackfill reports whether a backfill that has sent all rows, and is waiting to remove
// stale rows, must start over at the first row. There are two reasons:
//   - More changes were missed in the meantime.
//   - The database's row estimate shows that deleted rows were restored. Their keys may sort before
//     the last key that was sent.
func (w *worker) mustRestartBackfill(b *activeBackfill) bool {
	if time.Now().Before(b.EarliestNextAutoBackfill()) {
		return false
	}
	if before := w.schedule.lastFullBackfill[b.Table]; before != nil && 2*b.Rows < before.Rows && 2*b.Total >= before.Rows {
		return true
	}

	// Start over if more changes were missed, but only if the backfill has sent rows. If the table
	// was empty, each attempt to finish reads the table from the start anyway. Starting over would
	// then only reset the maxSweepDelay timer, so consumers would keep their stale rows longer.
	return b.Why == GapRepair && b.Rows > 0 && !slicesx.ContainsAll(b.Gaps, w.schedule.readyGaps[b.Table])
}

func (b *Backfill) repairsGapOfKind(kind source.GapKind) bool {
	return slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Kind == kind })
}
