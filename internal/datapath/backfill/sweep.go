package backfill

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// A snapshot shows which rows exist, but not which were deleted. Consumers find those by mark and
// sweep: each row of a backfill raises their copy's version, and its last message names the version
// below which a copy is stale.

// finishBackfill ends a backfill. After a backfill of the whole table, it first publishes the sweep
// message, which tells consumers to delete the rows that were not sent. If the sweep must
// be postponed, the backfill stays unfinished.
func (w *worker) finishBackfill(ctx context.Context, b *activeBackfill) error {
	if b.Kind.Sweeps() {
		if w.postponeSweepIfRisky(ctx, b) {
			return nil
		}
		if err := w.sweep(ctx, &b.Backfill); err != nil {
			return fmt.Errorf("finishing the backfill of %s: %w", b.Table, err)
		}
		b.SweepAgainAt = w.secondSweepTime(&b.Backfill)
	}

	w.markComplete(b)
	return nil
}

// markComplete has the batch record in Raft that a backfill has sent everything. The same Raft
// entry marks the backfill's gaps (missed changes) as repaired.
func (w *worker) markComplete(b *activeBackfill) {
	complete := b.Backfill
	w.turn.complete = &complete
	b.Withheld = false
	if b.Kind.resendsTable() {
		b.LastRoutine = w.schedule.lastRoutineRepair(&b.Backfill)
	}

	switch {
	case b.Kind.isAwaited():
		b.State = Done
		b.Ended = time.Now()
	case b.Kind == Refresh:
		// A periodic backfill stays stored for its next round, so the summary of this round is
		// saved as a separate entry. If that fails, the previous round's summary remains.
		record := b.completionSummary(time.Now())
		record.ID, record.Revision = 0, 0
		w.turn.summary = &write{backfill: record}

		b.resetProgress()
		b.Began = w.schedule.nextPeriodicBackfillStart(&b.Backfill, time.Now())
	case b.Kind == Repair:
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

	if mustFollowSweep(bf, &row) {
		row.Seq++
		t.sweep = append(t.sweep, row)
	}
	return nil
}

// mustFollowSweep reports whether the row that has lent its id to a sweep must be sent once more.
// There are two reasons:
//   - The row awaits a delay message. The sweep has a higher sequence number, so consumers that
//     compare versions will reject that message.
//   - The row is for all groups of a compacted topic. Its last record must not be one that they
//     skip.
func mustFollowSweep(bf *Backfill, row *kafkasync.Message) bool {
	return row.Delay > 0 || row.For != bf.For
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
	messages[0].For = bf.For // the delete guard may not allow the sweep for other groups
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

	again := mustFollowSweep(bf, &p.messages[0])
	markAsSweep(bf, p.messages)
	if err := c.out.Publish(ctx, p.messages, 0); err != nil || !again {
		return err
	}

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
