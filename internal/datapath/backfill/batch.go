package backfill

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A table that fits into one page spends most of its time on round trips: Kafka acknowledges its
// rows, then its sweep, and Raft stores the result. With thousands of tables, that would take
// hours. A batch takes each of those steps once for many tables.

const (
	// batchTime is how long a batch collects turns.
	batchTime = time.Second / pagesPerSecond
	// maxBatchTurns limits the turns in a batch. Its rows are limited like those of a page.
	maxBatchTurns = 512
	// maxLoggedTables is how many of a batch's completed backfills are logged one by one.
	maxLoggedTables = 20
)

// errStaleBatch fails a batch that has waited for a slow query. Its rows may be outdated.
var errStaleBatch = errors.New("the rows were read too long ago")

// batch collects what is left to do for turns that have ended.
type batch struct {
	turns       []*turn
	began       time.Time
	rows, bytes int
}

func (b *batch) isEmpty() bool { return len(b.turns) == 0 }

// isDueAt reports whether the batch must be flushed before the given time.
func (b *batch) isDueAt(t time.Time) bool {
	full := len(b.turns) >= maxBatchTurns || b.rows >= maxRows || b.bytes >= source.MaxBatchBytes
	isOld := !b.isEmpty() && t.Sub(b.began) >= batchTime
	return full || isOld
}

// turn is one turn of a backfill. The backfill's fields run ahead of Kafka and Raft until the
// turn's batch is flushed.
type turn struct {
	backfill *activeBackfill
	before   Backfill // to go back to if the batch fails

	page        *pageBuffer // holds the whole table; nil if the turn has published its rows itself
	rows, sweep []kafkasync.Message
	bytes       int

	progress *write    // stores the backfill; may be nil
	summary  *write    // stores the result of a periodic backfill's round; may be nil
	complete *Backfill // the backfill as it has ended, or nil
}

// keep returns a copy of messages that outlives their page.
func (t *turn) keep(messages []kafkasync.Message) []kafkasync.Message {
	kept := slices.Clone(messages)

	for i := range kept {
		m := &kept[i]
		m.Key = slices.Clone(m.Key)
		m.Value = slices.Clone(m.Value)
		t.bytes += len(m.Key) + len(m.Value)
	}
	return kept
}

// saveLater stores the backfill once Kafka has the turn's messages. The same Raft entry marks the
// given gaps as repaired.
func (t *turn) saveLater(repaired []source.Gap) {
	t.progress = &write{backfill: t.backfill.Backfill, repaired: repaired}
}

// undo makes the backfill repeat the turn.
func (t *turn) undo() {
	t.backfill.Backfill = t.before
	t.backfill.sweepPostponedReason = ""
}

// runTurnInBatch runs a turn, and adds what it has left to do to the batch.
func (w *worker) runTurnInBatch(ctx context.Context, b *activeBackfill) {
	if w.batch.isDueAt(time.Now()) {
		w.flushBatch(ctx)
	}
	w.copier.renewConnectionIfWorn()

	t := &turn{backfill: b, before: b.Backfill}
	w.turn = t
	w.runOneTurn(ctx, b)
	if t.page == nil && t.progress == nil {
		return
	}

	if w.batch.isEmpty() {
		w.batch.began = time.Now()
	}
	b.inBatch = true
	w.batch.turns = append(w.batch.turns, t)
	w.batch.rows += len(t.rows)
	w.batch.bytes += t.bytes
}

// awaitNextPage waits until the rate limits allow a backfill's next page. It first flushes the
// batch, if that cannot wait as long.
func (w *worker) awaitNextPage(ctx context.Context, b *activeBackfill) {
	at := timex.Later(time.Now(), w.schedule.nextPageAllowedAt(b))
	if w.batch.isDueAt(at) || w.copier.out.ReplicationLag() > maxStreamLag {
		w.flushBatch(ctx)
	}
	wait.For(ctx, time.Until(at))
}

// finishSmallTable ends a backfill whose first page is also its last, and leaves the messages to
// the batch.
func (w *worker) finishSmallTable(ctx context.Context, b *activeBackfill, p *pageBuffer) error {
	t := w.turn
	t.page = p
	t.rows = t.keep(p.messages)
	b.recordPublished(p)
	b.Took += p.progress.Took

	err := w.finishBackfill(ctx, b)
	if err != nil {
		t.undo()
		t.page = nil
	}
	return err
}

// flushBatch publishes the batch's rows, then their sweeps, and then stores the backfills. No other
// page may be in flight.
func (w *worker) flushBatch(ctx context.Context) {
	due := w.batch
	w.batch = batch{}

	for _, t := range due.turns {
		t.backfill.inBatch = false
	}

	if err := w.publishBatch(ctx, &due); err != nil {
		// One row may be to blame. On its own, each table meets only its own error.
		w.Logger.DebugContext(ctx, "the rows of small tables could not be published together", "err", err)
		due.turns = slices.DeleteFunc(due.turns, func(t *turn) bool {
			if t.page != nil {
				t.undo()
				t.backfill.alone = true
			}
			return t.page != nil
		})
	}

	w.storeTurns(ctx, due.turns)
}

func (w *worker) publishBatch(ctx context.Context, b *batch) error {
	if !b.isEmpty() && time.Since(b.began) > maxTurn {
		return errStaleBatch
	}

	rows := make([]kafkasync.Message, 0, b.rows)
	var sweeps []kafkasync.Message
	for _, t := range b.turns {
		rows = append(rows, t.rows...)
		sweeps = append(sweeps, t.sweep...)
	}

	for _, messages := range [][]kafkasync.Message{rows, sweeps} {
		if len(messages) == 0 {
			continue
		}
		if err := w.copier.out.Publish(ctx, messages, 0); err != nil {
			return err
		}
	}
	return nil
}

func (w *worker) storeTurns(ctx context.Context, turns []*turn) {
	turns = slices.DeleteFunc(turns, func(t *turn) bool { return t.progress == nil })

	var writes []*write
	for _, t := range turns {
		writes = append(writes, t.progress)
		if t.summary != nil {
			writes = append(writes, t.summary)
		}
	}
	if err := w.restartRowCounts(ctx, turns); err == nil {
		saveAll(ctx, w.Repository, writes)
	} else {
		for _, unsaved := range writes {
			unsaved.err = err
		}
	}

	var complete []*Backfill
	var failed wait.ErrorDeduper
	for _, t := range turns {
		b := t.backfill

		switch err := t.progress.err; {
		case err == nil:
			w.schedule.recordSaved(b, t.progress.stored)
			w.schedule.readiness.forget(b.Table, t.progress.repaired)
			if t.complete != nil {
				complete = append(complete, t.complete)
			}
		case errors.Is(err, ErrChanged):
			t.undo()
			w.schedule.awaitReload(b)
		default:
			t.undo()
			b.notBefore = time.Now().Add(time.Second)
			if failed.IsNewError(err) && ctx.Err() == nil {
				w.Logger.WarnContext(ctx, "a backfill could not be saved; resuming in a second", "table", b.Table, "err", err)
			}
		}
	}

	w.logComplete(ctx, complete)
}

// logComplete logs backfills that have ended together. Many get one line, except at debug level.
func (w *worker) logComplete(ctx context.Context, all []*Backfill) {
	many := len(all) > maxLoggedTables
	var rows int64

	for _, bf := range all {
		rows += bf.Rows

		level := slog.LevelInfo
		if many || bf.Kind == Touch { // there may be several touches a second
			level = slog.LevelDebug
		}

		if bf.IsInitialLoad() { // "gap" would read as if changes had been lost
			w.Logger.Log(ctx, level, "the initial load is complete", "table", bf.Table, "rows", bf.Rows)
		} else {
			w.Logger.Log(ctx, level, "a backfill is complete", "table", bf.Table, "rows", bf.Rows, "why", string(bf.Kind.Why()), "gaps", len(bf.Gaps))
		}
	}

	if many {
		w.Logger.InfoContext(ctx, "the backfills of many tables are complete",
			"tables", len(all), "rows", rows, "first", all[0].Table, "last", all[len(all)-1].Table)
	}
}
