package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// stream is an open binlog stream. The dump's goroutine fills the queue, Next drains it, and the
// monitor polls the server in its own goroutine.
type stream struct {
	dump     *dump.Dump
	decoder  *decoder
	cursor   *cursor          // shared with the decoder
	coverage *capture.Tracker // likewise
	catalog  *catalog.Client  // likewise
	history  *history.Tables  // likewise
	cascades *cascades        // likewise
	semiSync *semiSync
	dialer   *server.Dialer

	waiting *events.Event // the event that did not fit into the last batch, or nil
	held    atomic.Int64  // see source.BatchLinger.HeldBytes
	// pendingErr is an error that followed the changes of the last batch. Next returns it.
	pendingErr error

	// What the next stream must know: see stream_progress.go.
	serverID  gtid.UUID
	memory    source.PipelineState
	marks     *markHistory // which the monitor keeps current
	readAhead *source.ReadAhead[resume.Published]
	published resume.Published
	pastStart bool // the stream has reached the end that the binlog had at Open

	monitor    *monitor
	monitoring sync.WaitGroup
	cancel     context.CancelFunc
	closing    sync.Once
}

var _ source.ReplicaLagReporter = (*stream)(nil)

var _ interface {
	source.LagReporter
	source.SilenceReporter
	source.ClockReporter
	source.ReplicaLagReporter
} = (*stream)(nil)

// newStream connects the parts of a stream.
func (s *Source) newStream(from *resume.Start, d *dump.Dump, memory source.PipelineState, listed *capture.Listing, stored *definition.Set) *stream {
	pinned := s.dialer.Pin(from.Session)
	client := &catalog.Client{Server: pinned}
	cur := &cursor{at: from.At.WithReread(nil).Clone(), log: s.log}
	coverage := s.captured.NewTracker(memory, client, &cur.at, listed)
	definitions := history.New(stored, history.Options{
		MariaDB: s.dialer.MariaDB, Selector: s.selector, Catalog: client, Cursor: cur, Gaps: coverage, Log: s.log,
		OldestReread: memory.PositionMinutesAgo,
	})
	acked := newSemiSync(from.Role.SemiSync)
	marks := &markHistory{earlier: from.Origin.Mark}

	return &stream{
		dialer:    s.dialer,
		serverID:  pinned.Server.UUID,
		memory:    memory,
		readAhead: &s.resumer.ReadAhead,
		dump:      d,
		cursor:    cur,
		decoder:   newDecoder(pinned.Server, cur, client, s.captured, coverage, definitions),
		history:   definitions,
		coverage:  coverage,
		catalog:   client,
		semiSync:  acked,
		marks:     marks,
		monitor: &monitor{
			dialer:      s.dialer,
			server:      pinned,
			selector:    s.selector,
			log:         s.log,
			dump:        d,
			semiSync:    acked,
			marks:       marks,
			commitTimes: &cur.commitTimes,
			replicaLag:  &cur.replicaLag,
			problems:    &s.problems,
			listed:      make(chan struct{}, 1),
		},
	}
}

// startMonitor starts the monitor, which outlives ctx and runs until Close.
func (s *stream) startMonitor(ctx context.Context) {
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.monitoring.Go(func() { s.monitor.run(ctx) })

	if s.cascades != nil {
		s.monitoring.Go(func() { s.cascades.follower.Run(ctx) })
	}
}

// Next implements source.Stream.
func (s *stream) Next(ctx context.Context, b *source.Batch) error {
	if err := s.awaitBatch(ctx, b); err != nil {
		return err
	}

	b.Synchronous = s.semiSync.isEnabled()
	s.cursor.tx.trackPublishedChanges(b)
	s.trackReadAhead(b)
	return nil
}

// knownLagBytes returns a lower bound on the unread binlog. Before the monitor's first poll, it is
// 0 only if the stream has caught up, or each reconnect would reset the pipeline's lag.
func (s *stream) knownLagBytes() int64 {
	lag := s.monitor.lagBytes()
	if lag < 0 && !s.coverage.CaughtUp {
		return 1
	}
	return max(0, lag)
}

func (s *stream) awaitBatch(ctx context.Context, b *source.Batch) error {
	b.Reset()
	if s.pendingErr != nil {
		return s.pendingErr
	}

	defer s.held.Store(0)
	var g source.BatchLinger

	for {
		changes := len(b.Changes)
		pos := b.Pos
		if err := s.addQueuedEventsToBatch(ctx, b); err != nil {
			err = s.dialer.WithPipelineName(err)
			if !g.IsWaiting() {
				return err
			}

			// A rollback may have removed changes.
			b.Changes = b.Changes[:min(changes, len(b.Changes))]
			b.Pos = pos
			s.pendingErr = err
			return nil
		}

		b.Behind = s.knownLagBytes()
		if g.IsBatchReady(b, time.Now()) {
			return nil
		}

		s.held.Store(g.HeldBytes(b))
		until := g.Deadline()
		if until.IsZero() {
			until = s.flushDeadline()
		}

		if err := s.awaitInput(ctx, g.Busy(), s.cascades.earlierDeadline(until)); err != nil {
			if g.IsWaiting() {
				return nil // return the batch: its changes would not be read again
			}
			return err
		}
	}
}

// awaitInput blocks until there is more to process, or until the deadline if it is not zero.
func (s *stream) awaitInput(ctx context.Context, busy <-chan struct{}, until time.Time) error {
	var late <-chan time.Time
	if !until.IsZero() {
		late = time.After(time.Until(until))
	}

	select {
	case <-s.dump.Queue.Filled:
	case <-s.semiSync.released:
	case <-s.monitor.listed:
	case <-busy:
	case <-late:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	return nil
}

// addQueuedEventsToBatch reads the events that have arrived, up to the limit of a batch.
func (s *stream) addQueuedEventsToBatch(ctx context.Context, b *source.Batch) error {
	defer s.catalog.Close()

	ended, err := s.readEvents(ctx, b)
	if err != nil {
		return err
	}

	s.monitor.setStreamPosition(s.cursor.file, s.cursor.offset, s.cursor.at)
	s.addUnloggedGTIDsToPosition(ctx)
	s.cursor.warnIfXAStaysPrepared(ctx)

	if err := s.syncWithServerTableList(ctx); err != nil {
		return err
	}
	if stored, err := s.flush(ctx, ended != nil); err != nil || !stored {
		return err
	}

	if e, ok := s.takeCheckpoint(); ok {
		b.Pos = e.At.Encode()
		s.saveOrigin(e)
		return s.coverage.UpdateTablesIfCaughtUp(ctx, e.At.WithReread(nil))
	}

	if !s.cursor.tx.open {
		// The checkpoint is held back, for example by a transaction that no replica has
		// acknowledged. The Tracker must still learn how far the stream has read.
		if err := s.coverage.UpdateTablesIfCaughtUp(ctx, s.cursor.at); err != nil {
			return err
		}
	}

	switch {
	case ended == nil || len(b.Changes) > 0 || b.Pos != "":
		return nil
	case errors.Is(ended, events.ErrClosed):
		return ended
	}

	return s.dump.Classify(ended)
}

// takeCheckpoint returns the newest position at which a stream may resume, if it is new.
func (s *stream) takeCheckpoint() (binlog.TransactionEnd, bool) {
	if s.cascades.isBusy() {
		return binlog.TransactionEnd{}, false
	}
	return s.semiSync.takeCommittedPosition(s.cursor.takeNextCheckpoint)
}

// flush stores the gaps and then the definitions, and reports whether the checkpoint may advance.
// In the other order, a crash would leave a new definition without the gap that it has caused.
// Unless now is true, it may put the writes off until flushDeadline.
func (s *stream) flush(ctx context.Context, now bool) (bool, error) {
	s.history.Advance(ctx)
	if err := s.settleDefinitions(ctx); err != nil {
		return false, err
	}

	// No checkpoint could follow now. After the round its gaps would have to wait, and so on for
	// as long as parents are deleted.
	if !now && s.cascades.isBusy() {
		return false, nil
	}
	if stored, err := s.coverage.Flush(ctx, now); err != nil || !stored {
		return false, err
	}
	return s.history.Flush(ctx, now)
}

// settleDefinitions adopts what the catalog has shown up to the stream's position, unless a
// transaction is open. A corrected definition may make a skipped table publishable.
func (s *stream) settleDefinitions(ctx context.Context) error {
	if s.cursor.tx.open {
		return nil
	}

	corrected, err := s.history.Settle(ctx)
	skipped := slices.DeleteFunc(corrected, func(table string) bool { return !s.decoder.captured.IsSkipped(table) })
	if err != nil || len(skipped) == 0 || !s.coverage.CaughtUp {
		return err
	}
	return s.coverage.ResumeFixedTables(ctx, s.cursor.at, func(table string) bool { return slices.Contains(skipped, table) })
}

// flushDeadline returns when flush has more to do, or else the zero time.
func (s *stream) flushDeadline() time.Time {
	if s.cascades.isBusy() {
		return time.Time{}
	}
	if deadline := s.coverage.FlushDeadline(); !deadline.IsZero() {
		return deadline
	}
	return s.history.FlushDeadline()
}

// addUnloggedGTIDsToPosition adds to the stream's position the transactions that the server has
// executed but never written to the binlog, as after restoring a dump. Without their GTIDs in the
// position, the next stream would seem to need purged binlog.
//
// The GTIDs come from gtid_purged, which also contains transactions that were logged and then
// purged. The stream must have read those first. So the monitor queries the end of the binlog
// together with gtid_purged, and this function does nothing until the stream has read that far.
//
// The added transactions are recorded as a gap (missed changes). The exception is a replica that
// does not log replicated changes, which would get a new gap every second. There, the pipeline's
// status reports the problem instead (see warnIfChangesAreMissing).
func (s *stream) addUnloggedGTIDsToPosition(ctx context.Context) {
	gone := s.monitor.purged.Load()
	if gone == nil || s.cursor.tx.open || s.cursor.isCurrentEventBefore(&gone.asOf) {
		return
	}

	s.monitor.purged.CompareAndSwap(gone, nil)
	if s.cursor.addPurgedGTIDs(gone.set) && !gone.appliesUnlogged {
		s.cascades.observeUnreadChanges(ctx)
		s.coverage.QueueGap(ctx, capture.CauseUnlogged, s.coverage.CapturedTables()...)
	}
}

// syncWithServerTableList updates the stored list of captured tables from the server's latest table
// list. It does nothing in the middle of a transaction: the stream's position is then still before
// the transaction, although some of the transaction's rows may already have been skipped.
func (s *stream) syncWithServerTableList(ctx context.Context) error {
	if s.cursor.tx.open || s.monitor.listing.Load() == nil {
		return nil
	}

	l := s.monitor.listing.Swap(nil)
	// Reconnect the catalog client: an older connection may not see a listed table that became
	// visible through a recent GRANT.
	s.catalog.Close()

	if s.coverage.IsSkippedTableNewlyVisible(l) {
		s.decoder.tables.invalidate() // the catalog can now describe these tables
		if s.coverage.CaughtUp {
			if err := s.coverage.ResumeFixedTables(ctx, s.cursor.at, capture.MatchEveryTable); err != nil {
				return err
			}
		}
	}

	s.cascades.observeListing(ctx, l.Tables)
	s.history.ObserveListing(l.Tables)
	s.history.ReadNewTables(ctx) // before a new table's gap starts a backfill
	return s.coverage.CaptureNewlyVisibleTables(ctx, l)
}

// readEvents processes events until the queue is empty or the batch is full. If the dump has ended,
// ended is the cause.
func (s *stream) readEvents(ctx context.Context, b *source.Batch) (ended, err error) {
	began := time.Now()

	for !b.IsFull() {
		e := s.waiting
		if e == nil {
			if settled, err := s.cascades.settle(ctx, b, false); settled || err != nil {
				return nil, err
			}

			next, ok, ended := s.dump.Queue.Pop()
			if !ok && ended == nil && s.awaitRestOfTransaction(ctx, began) {
				continue
			}
			if !ok {
				_, err := s.cascades.settle(ctx, b, true)
				return ended, err
			}
			e = &next
		}

		s.waiting = e
		err := s.decoder.processEvent(ctx, b, e)
		if errors.Is(err, errBatchFull) {
			break
		}
		if err != nil {
			return nil, err
		}
		s.waiting = nil

		if err := s.settleDefinitions(ctx); err != nil {
			return nil, err
		}

		// Check for newly visible tables after each event, not each batch: the check works only
		// between transactions, and under load every batch ends inside a transaction.
		if err := s.syncWithServerTableList(ctx); err != nil {
			return nil, err
		}
		s.catalog.Close()
	}

	return nil, nil
}

// Behind implements source.LagReporter. It returns the lag in bytes of binlog, and when the stream
// was last caught up.
func (s *stream) Behind() (bytes int64, since time.Time) {
	if bytes = s.monitor.lagBytes(); bytes >= 0 {
		bytes += s.held.Load()
	}
	return bytes, s.monitor.lastCaughtUp()
}

// Silence implements source.SilenceReporter.
func (s *stream) Silence() time.Duration { return s.dump.Silence() }

// ClockOffset implements source.ClockReporter.
func (s *stream) ClockOffset() time.Duration { return s.monitor.clock.Offset() }

// ReplicaLag implements source.ReplicaLagReporter.
func (s *stream) ReplicaLag() time.Duration { return s.monitor.replicaLag.Lag(s.monitor.serverTime()) }

// Confirm only validates the position, because binlog retention does not depend on readers.
func (s *stream) Confirm(_ context.Context, p source.Position) error {
	if _, err := binlog.ParsePosition(p); err != nil {
		return fmt.Errorf("confirming the position: %w", err)
	}
	return nil
}

// Close implements source.Stream.
func (s *stream) Close() error {
	s.closing.Do(func() {
		s.cancel()
		s.dump.Close()
		s.monitoring.Wait()

		if s.cascades != nil {
			s.cascades.follower.Close()
		}

		if s.waiting != nil {
			s.waiting.Free()
			s.waiting = nil
		}
		s.decoder.freeCompressedTransaction()
	})

	return nil
}

// maxTransactionWait limits how long a read waits for the rest of a transaction. The server sends a
// transaction only after logging all of it, so the rest normally arrives immediately.
const maxTransactionWait = 100 * time.Millisecond

// awaitRestOfTransaction waits for the next event of an open MariaDB transaction, and reports
// whether an event arrived. Waiting keeps the transaction in one batch if it fits, so that a
// rollback can drop its rows before they are published. The deadline is the time `began` plus
// maxTransactionWait.
func (s *stream) awaitRestOfTransaction(ctx context.Context, began time.Time) bool {
	if !s.cursor.tx.open || !s.dialer.MariaDB {
		return false
	}

	select {
	case <-s.dump.Queue.Filled:
		return true
	case <-time.After(time.Until(began.Add(maxTransactionWait))):
	case <-ctx.Done():
	}

	return false
}
