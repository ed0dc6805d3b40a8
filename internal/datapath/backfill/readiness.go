package backfill

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A snapshot and a stream must overlap. A transaction that was open at the end of a gap may be
// missing from the stream, and a snapshot that starts before its commit misses it too. A gap is
// therefore ready for its repair only once those transactions have ended.

// longTransactionThreshold is how long the repair of a gap waits for open database transactions
// before the status reports the wait.
const longTransactionThreshold = 10 * time.Minute

// readiness knows which gaps are ready. Only the Runner's goroutine uses it.
type readiness struct {
	waiter *txWaiter
	asked  time.Time        // when the pending request was sent to waiter; zero if none
	fault  *kafkasync.Fault // why waiter is blocked, if an operator can fix it

	ready       gapsByTable     // those that waiter has passed, the oldest first
	unready     gapsByTable     // the others
	outrun      map[string]bool // see keepReadyGaps
	becameReady bool            // see takeBecameReady
}

// update takes the gaps that are open now, and returns those that are not ready. It does not block.
func (r *readiness) update(open gapsByTable) gapsByTable {
	r.keepReadyGaps(open, r.takeAnswer())

	var all []source.Gap
	r.unready = gapsByTable{}
	for table, own := range open {
		r.unready[table] = slicesx.Without(own, r.ready[table]...)
		all = append(all, r.unready[table]...)
	}

	if len(all) == 0 {
		r.fault = nil // nothing is waiting, so the reason is obsolete
	} else if r.asked.IsZero() {
		r.waiter.requests <- all // never blocks: there is only one request at a time
		r.asked = time.Now()
	}
	return r.unready
}

// hasAnswer reports whether update would find that a wait has ended.
func (r *readiness) hasAnswer() bool { return len(r.waiter.answers) > 0 }

// awaitsLog reports whether the transactions have ended, and only the stream is still behind.
func (r *readiness) awaitsLog() bool { return r.waiter.awaitsLog.Load() }

// awaitsMore reports whether a table has gaps that its next repair should wait for.
func (r *readiness) awaitsMore(table string) bool {
	cannotCatchUp := r.outrun[table] && len(r.ready[table]) > 0
	return len(r.unready[table]) > 0 && !cannotCatchUp
}

// takeBecameReady reports whether a gap has become ready since the last call.
func (r *readiness) takeBecameReady() bool {
	became := r.becameReady
	r.becameReady = false
	return became
}

// keepReadyGaps sets ready to those of the open gaps that txWaiter has passed, now or earlier.
//
// A gap may have been replaced by the time it has passed. The repair then waits for the new gap, so
// that one resend serves both. If that happens twice in a row, the table's gaps recur faster than
// txWaiter, and the replaced ones count as ready, or no repair would ever start.
func (r *readiness) keepReadyGaps(open, passed gapsByTable) {
	ready := make(gapsByTable, len(open))
	outrun := map[string]bool{}

	for table, own := range open {
		before := r.ready[table]
		known := slices.Concat(before, passed[table])
		kept := slicesx.Filter(own, func(g source.Gap) bool { return slices.Contains(known, g) })

		switch {
		case len(kept) == len(own):
			ready[table] = kept
		case !r.outrun[table]:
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

	r.ready = ready
	r.outrun = outrun
}

// forget keeps another backfill from claiming repaired gaps before the next poll.
func (r *readiness) forget(table string, repaired []source.Gap) {
	if ready := r.ready[table]; len(ready) > 0 {
		r.ready[table] = slicesx.Without(ready, repaired...)
	}
}

// takeAnswer returns, without blocking, the gaps that txWaiter has just passed. If the wait
// takes too long, or fails with an error that an operator must fix, it records the reason for the
// status.
func (r *readiness) takeAnswer() gapsByTable {
	passed := gapsByTable{}

	select {
	case answer := <-r.waiter.answers:
		r.asked = time.Time{}
		r.waiter.awaitsLog.Store(false)
		r.fault = refusalIn(answer.err)

		for _, g := range answer.gaps {
			passed[g.Table] = append(passed[g.Table], g)
			r.becameReady = true
		}
	default:
		if r.awaitsLog() { // the status shows that wait, and the lag has its own alert
			r.fault = nil
		} else if !r.asked.IsZero() && time.Since(r.asked) > longTransactionThreshold {
			r.fault = &kafkasync.Fault{
				Class: kafkasync.Wait,
				What: "the backfill is waiting for a long-running transaction to end: " +
					"if the backfill started now, it could miss rows that the transaction has changed",
				Fix: "wait until the oldest open transaction in the database has ended, or terminate that transaction",
			}
		}
	}
	return passed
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
