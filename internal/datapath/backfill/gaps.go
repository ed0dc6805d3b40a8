package backfill

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// longTransactionThreshold is how long the repair of a gap (missed changes) waits for open database
// transactions before the status reports the wait.
const longTransactionThreshold = 10 * time.Minute

type gapsByTable map[string][]source.Gap

// gapsNeedingBackfill returns the missed changes that need an automatic backfill and have
// none yet. The first result holds those that can be backfilled immediately. The second holds those
// that must wait for txWaiter.
func (s *schedule) gapsNeedingBackfill(gaps []source.Gap, alreadyAssigned map[source.Gap]bool) (now, later gapsByTable) {
	closed := gapsByTable{}
	for _, g := range gaps {
		if g.To != "" && s.covered[g.Table] { // otherwise the gap is still growing
			closed[g.Table] = append(closed[g.Table], g)
		}
	}
	s.keepReadyGaps(closed, s.takeTxWaitResult())

	var unready []source.Gap
	now, later = gapsByTable{}, gapsByTable{}
	s.tablesAwaitingTransactions = map[string]bool{}
	needsBackfill := func(g source.Gap) bool { return s.Mode.ShouldStartBackfillFor(g) && !alreadyAssigned[g] }

	for table, own := range closed {
		ready := s.readyGaps[table]
		waiting := slicesx.Without(own, ready...)
		unready = append(unready, waiting...)
		s.tablesAwaitingTransactions[table] = len(waiting) > 0

		if needed := slicesx.Filter(ready, needsBackfill); len(needed) > 0 {
			now[table] = needed
		}
		if needed := slicesx.Filter(waiting, needsBackfill); len(needed) > 0 {
			later[table] = needed
		}
	}

	if len(unready) == 0 {
		s.txWaitFault = nil // nothing is waiting, so the reason is obsolete
	} else if s.txWaitStarted.IsZero() {
		s.txWaiter.requests <- unready // never blocks: there is only one request at a time
		s.txWaitStarted = time.Now()
	}
	return now, later
}

// keepReadyGaps sets readyGaps to those of the open gaps that txWaiter has passed, now or earlier.
//
// A gap may have been replaced by the time it has passed. The repair then waits for the new gap, so
// that one resend serves both. If that happens twice in a row, the table's gaps recur faster than
// txWaiter, and the replaced ones count as ready, or no repair would ever start.
func (s *schedule) keepReadyGaps(open, passed gapsByTable) {
	ready := make(gapsByTable, len(open))
	outrun := map[string]bool{}

	for table, own := range open {
		before := s.readyGaps[table]
		known := slices.Concat(before, passed[table])
		kept := slicesx.Filter(own, func(g source.Gap) bool { return slices.Contains(known, g) })

		switch {
		case len(kept) == len(own):
			ready[table] = kept
		case !s.outrun[table]:
			ready[table] = kept
			outrun[table] = len(passed[table]) > 0
		case len(passed[table]) > 0:
			ready[table] = slices.Concat(kept, slicesx.Without(passed[table], kept...))
			outrun[table] = true
		default:
			ready[table] = before
			outrun[table] = true
		}
	}

	s.readyGaps = ready
	s.outrun = outrun
}

// forgetGaps keeps another backfill from claiming repaired gaps before the next poll.
func (s *schedule) forgetGaps(table string, repaired []source.Gap) {
	if ready := s.readyGaps[table]; len(ready) > 0 {
		s.readyGaps[table] = slicesx.Without(ready, repaired...)
	}
}

// takeTxWaitResult returns, without blocking, the gaps that txWaiter has just passed. If the wait
// takes too long, or fails with an error that an operator must fix, it records the reason for the
// status.
func (s *schedule) takeTxWaitResult() gapsByTable {
	passed := gapsByTable{}

	select {
	case answer := <-s.txWaiter.answers:
		s.txWaitStarted = time.Time{}
		s.txWaiter.awaitsLog.Store(false)
		s.txWaitFault = refusalIn(answer.err)

		for _, g := range answer.gaps {
			passed[g.Table] = append(passed[g.Table], g)
			s.gapsBecameReady = true
		}
	default:
		if s.txWaiter.awaitsLog.Load() { // the status shows that wait, and the lag has its own alert
			s.txWaitFault = nil
		} else if !s.txWaitStarted.IsZero() && time.Since(s.txWaitStarted) > longTransactionThreshold {
			s.txWaitFault = &kafkasync.Fault{
				Class: kafkasync.Wait,
				What: "the backfill is waiting for a long-running transaction to end: " +
					"if the backfill started now, it could miss rows that the transaction has changed",
				Fix: "wait until the oldest open transaction in the database has ended, or terminate that transaction",
			}
		}
	}
	return passed
}

// scheduleGapBackfills schedules a backfill for each table with missed changes. It also
// drops scheduled backfills that are not in Raft yet and have become unnecessary, for example
// because an operator's backfill has repaired the table.
func (s *schedule) scheduleGapBackfills(tables gapsByTable) {
	maps.DeleteFunc(s.backfills, func(_ backfillKey, b *activeBackfill) bool { return b.ID == 0 && tables[b.Table] == nil })
	for table := range tables {
		bf := Backfill{Table: table, Why: GapRepair, State: Running}
		if s.backfills[scheduleKey(&bf)] == nil {
			s.backfills[scheduleKey(&bf)] = &activeBackfill{Backfill: bf}
		}
	}
}

// cooldownEnd returns when a table may be resent automatically, or zero if it has no cooldown. A
// table that was repaired only recently will probably miss changes again. Its next backfill
// therefore waits, and then repairs all missed changes at once.
func (s *schedule) cooldownEnd(table string) time.Time {
	if last := s.lastFullBackfill[table]; last != nil && !s.Timing.Unguarded {
		return last.CooldownEnd(s.readyGaps[table])
	}
	return time.Time{}
}

// saveBlockedBackfills saves a backfill for each table whose gaps cannot be repaired yet. The
// status and the metrics then show why the repair is blocked.
//
// The gaps are assigned to that backfill right away. Otherwise, if an operator paused or canceled
// the backfill, a new one would start for the same gaps automatically.
func (s *schedule) saveBlockedBackfills(ctx context.Context, tables gapsByTable) {
	if s.txWaitFault == nil || len(tables) == 0 {
		return
	}

	var writes []*write
	for table, gaps := range tables {
		bf := Backfill{Table: table, Why: GapRepair, State: Running, Total: -1, Gaps: gaps}
		bf.SetFault(s.txWaitFault)
		writes = append(writes, &write{backfill: bf})
	}
	s.createAll(ctx, writes)
}

// mustWaitForTransactions reports whether a backfill must wait for open database transactions to
// end. A backfill cannot see uncommitted rows. To repair a gap, it must therefore start after every
// transaction that was open at the end of the gap has finished.
//
// The wait is usually short. A backfill that an operator requested waits for at most maxWait, but
// never overtakes the changes that precede its gaps.
func (s *schedule) mustWaitForTransactions(b *activeBackfill, now time.Time) bool {
	const maxWait = 10 * time.Second
	if b.Since != 0 || b.Recent.IsUnfinished() || !b.canRepairGaps() {
		return false
	}

	hasReadyGaps := len(s.readyGaps[b.Table]) > 0
	awaitsMore := s.tablesAwaitingTransactions[b.Table] && (!hasReadyGaps || !s.outrun[b.Table])

	switch b.Why {
	case GapRepair:
		return !hasReadyGaps || awaitsMore && b.ID != 0
	case Requested:
		return awaitsMore && (now.Sub(b.firstSeen) < maxWait || s.txWaiter.awaitsLog.Load())
	default:
		return false
	}
}

// txWaiter delays the repair of a gap (a range of missed changes) until the transactions that were
// open at the gap's end have finished. Their writes may be missing from the change stream, and a
// backfill cannot see them before they commit. txWaiter has its own connection, so that a
// transaction that stays open for hours does not block the backfills of other tables.
//
// It then waits until the log's present end is published. Changes from before the gap would
// otherwise follow the repair, and win by their higher sequence numbers.
type txWaiter struct {
	source   source.Readable
	out      Publisher
	logger   *slog.Logger
	requests chan []source.Gap // buffers one request
	answers  chan txWaitResult // buffers one answer

	awaitsLog atomic.Bool // from the end of the transactions until the answer is taken
}

// txWaitResult is the outcome of one wait for open database transactions: either the missed changes
// that can now be backfilled, or an error.
type txWaitResult struct {
	gaps []source.Gap
	err  error
}

func newTxWaiter(s source.Readable, out Publisher, logger *slog.Logger) *txWaiter {
	return &txWaiter{source: s, out: out, logger: logger, requests: make(chan []source.Gap, 1), answers: make(chan txWaitResult, 1)}
}

// run loops until ctx ends. Each time it receives a list of missed changes, it waits for the
// transactions that are currently open, and then sends the list back on w.answers.
func (w *txWaiter) run(ctx context.Context) {
	var failed wait.ErrorDeduper
	for {
		select {
		case gaps := <-w.requests:
			err := w.await(ctx, gaps)
			if failed.IsNewError(err) && ctx.Err() == nil {
				w.logger.WarnContext(ctx, "missed changes cannot be backfilled, "+
					"because the query for the database's open transactions or its position failed", "err", err)
			}

			if err != nil {
				w.awaitsLog.Store(false)
				wait.For(ctx, retryAfter)
				gaps = nil
			}
			// Never blocks, because the next request is sent only after this answer is received.
			w.answers <- txWaitResult{gaps, err}
		case <-ctx.Done():
			return
		}
	}
}

func (w *txWaiter) await(ctx context.Context, gaps []source.Gap) error {
	if err := w.awaitOpenTransactions(ctx); err != nil {
		return err
	}

	// After an initial snapshot, the stream has every later change, so it ends with the last.
	if !slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Kind != source.GapInitial }) {
		return nil
	}

	w.awaitsLog.Store(true)
	return w.out.AwaitLogEnd(ctx)
}

func (w *txWaiter) awaitOpenTransactions(ctx context.Context) error {
	reader, err := w.source.Read(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = reader.Close() }() // the connection was only read from
	return reader.AwaitOpenTransactions(ctx)
}
