package backfill

import (
	"context"
	"log/slog"
	"maps"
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
// that must wait for open database transactions to end.
func (s *schedule) gapsNeedingBackfill(gaps []source.Gap, alreadyAssigned map[source.Gap]bool) (now, later gapsByTable) {
	s.checkIfTransactionsEnded()

	var open []source.Gap
	now, later = gapsByTable{}, gapsByTable{}
	still := make(map[source.Gap]bool, len(s.readyToBackfill))
	s.readyGaps = make(gapsByTable, len(s.readyGaps))
	s.tablesAwaitingTransactions = map[string]bool{}

	for _, g := range gaps {
		if g.To == "" || !s.covered[g.Table] {
			continue // the gap is still growing
		}

		tables := now
		if s.readyToBackfill[g] {
			still[g] = true
			s.readyGaps[g.Table] = append(s.readyGaps[g.Table], g)
		} else {
			open = append(open, g)
			tables = later
			s.tablesAwaitingTransactions[g.Table] = true
		}

		if s.Mode.ShouldStartBackfillFor(g) && !alreadyAssigned[g] {
			tables[g.Table] = append(tables[g.Table], g)
		}
	}
	s.readyToBackfill = still

	if len(open) == 0 {
		s.txWaitFault = nil // nothing is waiting, so the reason is obsolete
	} else if s.txWaitStarted.IsZero() {
		s.txWaiter.requests <- open // never blocks: there is only one request at a time
		s.txWaitStarted = time.Now()
	}
	return now, later
}

// forgetGaps keeps another backfill from claiming repaired gaps before the next poll.
func (s *schedule) forgetGaps(table string, repaired []source.Gap) {
	if ready := s.readyGaps[table]; len(ready) > 0 {
		s.readyGaps[table] = slicesx.Without(ready, repaired...)
	}
}

// checkIfTransactionsEnded checks, without blocking, whether txWaiter has seen the open database
// transactions end. If so, it marks the waiting gaps as ready to backfill. If the wait takes too
// long, or fails with an error that an operator must fix, it records the reason for the status.
func (s *schedule) checkIfTransactionsEnded() {
	select {
	case answer := <-s.txWaiter.answers:
		s.txWaitStarted = time.Time{}
		s.txWaitFault = refusalIn(answer.err)

		for _, g := range answer.gaps {
			s.readyToBackfill[g] = true
			s.gapsBecameReady = true
		}
	default:
		if !s.txWaitStarted.IsZero() && time.Since(s.txWaitStarted) > longTransactionThreshold {
			s.txWaitFault = &kafkasync.Fault{
				Class: kafkasync.Wait,
				What: "the backfill is waiting for a long-running transaction to end: " +
					"if the backfill started now, it could miss rows that the transaction has changed",
				Fix: "wait until the oldest open transaction in the database has ended, or terminate that transaction",
			}
		}
	}
}

// scheduleGapBackfills schedules a backfill for each table with missed changes. It also
// drops scheduled backfills that are not in Raft yet and have become unnecessary, for example
// because an operator's backfill has repaired the table.
//
// If a table was repaired only recently, it will probably miss changes again. Its new backfill
// therefore waits for a cooldown, and then repairs all missed changes at once.
func (s *schedule) scheduleGapBackfills(tables gapsByTable) {
	maps.DeleteFunc(s.backfills, func(_ backfillKey, b *activeBackfill) bool { return b.ID == 0 && tables[b.Table] == nil })
	for table := range tables {
		bf := Backfill{Table: table, Why: GapRepair, State: Running}
		if s.backfills[scheduleKey(&bf)] == nil {
			s.backfills[scheduleKey(&bf)] = &activeBackfill{Backfill: bf, notBefore: s.cooldownEnd(table)}
		}
	}
}

// cooldownEnd returns when a table may be resent automatically, or zero if it has no cooldown.
func (s *schedule) cooldownEnd(table string) time.Time {
	if last := s.lastFullBackfill[table]; last != nil && last.RepairsLostChanges() && !s.Timing.Unguarded {
		return last.EarliestNextAutoBackfill()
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
// The wait is usually short. A backfill that an operator requested waits for at most maxWait.
func (s *schedule) mustWaitForTransactions(b *activeBackfill, now time.Time) bool {
	const maxWait = 10 * time.Second
	if b.Since != 0 || b.Recent.IsUnfinished() || !b.canRepairGaps() || !s.tablesAwaitingTransactions[b.Table] {
		return false
	}
	return b.Why == GapRepair && b.ID != 0 || b.Why == Requested && now.Sub(b.firstSeen) < maxWait
}

// txWaiter delays the repair of a gap (a range of missed changes) until the transactions that were
// open at the gap's end have finished. Their writes may be missing from the change stream, and a
// backfill cannot see them before they commit. txWaiter has its own connection, so that a
// transaction that stays open for hours does not block the backfills of other tables.
type txWaiter struct {
	source   source.Readable
	logger   *slog.Logger
	requests chan []source.Gap // buffers one request
	answers  chan txWaitResult // buffers one answer
}

// txWaitResult is the outcome of one wait for open database transactions: either the missed changes
// that can now be backfilled, or an error.
type txWaitResult struct {
	gaps []source.Gap
	err  error
}

func newTxWaiter(s source.Readable, logger *slog.Logger) *txWaiter {
	return &txWaiter{source: s, logger: logger, requests: make(chan []source.Gap, 1), answers: make(chan txWaitResult, 1)}
}

// run loops until ctx ends. Each time it receives a list of missed changes, it waits for the
// transactions that are currently open, and then sends the list back on w.answers.
func (w *txWaiter) run(ctx context.Context) {
	var failed wait.ErrorDeduper
	for {
		select {
		case gaps := <-w.requests:
			err := w.awaitOpenTransactions(ctx)
			if failed.IsNewError(err) && ctx.Err() == nil {
				w.logger.WarnContext(ctx, "missed changes cannot be backfilled, "+
					"because the query for the database's open transactions failed", "err", err)
			}

			if err != nil {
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

func (w *txWaiter) awaitOpenTransactions(ctx context.Context) error {
	reader, err := w.source.Read(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = reader.Close() }() // the connection was only read from
	return reader.AwaitOpenTransactions(ctx)
}
