package mysql

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// stream is one open log. The dump's goroutine fills the queue, Next empties it, and the monitor watches the server in
// a goroutine of its own.
type stream struct {
	source   *Source
	server   server
	dump     *dump
	journal  *journal
	catalog  *questions // of the journal
	semiSync *semiSync
	monitor  *monitor
	cancel   context.CancelFunc
	waiting  *events.Event // did not fit into the last batch; nil: none
	closing  sync.Once
}

// newStream makes the stream that begins at a place. waits is whether the server waits for a replica before it
// commits.
func (s *Source) newStream(from server, d *dump, at place, c *coverage, waits bool) *stream {
	acked := newSemiSync(waits)
	catalog := &questions{lookup: lookup{s, from}}
	at.set, at.maria = at.set.Clone(), at.maria.Clone() // the journal adds to them
	j := &journal{folds: from.folds, selector: s.selector, coverage: c, log: s.log, at: at, guesses: map[string]guess{}, sideEffects: map[uncapturedTable]string{}}
	j.tables = newTables(s.mariaDB(), s.selector, catalog, j)
	c.fits, c.readTo = j.tables.fits, j.readTo
	return &stream{
		source: s, server: from, dump: d, journal: j,
		catalog: catalog, semiSync: acked,
		monitor: newMonitor(catalog.lookup, s.log, acked, d.logConn.noteAnswer, func(err error) {
			d.queue.End(err)
			d.logConn.close()
		}),
	}
}

// launch starts the monitor. It lives until Close, longer than the call that opens the stream.
func (s *stream) launch(ctx context.Context) {
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go s.monitor.run(ctx)
}

// Next is described at source.Stream.
func (s *stream) Next(ctx context.Context, b *source.Batch) error {
	if err := s.gather(ctx, b); err != nil {
		return err
	}
	s.journal.handsOut(b)
	return nil
}

func (s *stream) gather(ctx context.Context, b *source.Batch) error {
	b.Reset()
	var g source.Gathering
	for {
		if err := s.fill(ctx, b); err != nil {
			return s.source.explain(s.endCause(err))
		}
		b.Behind = max(0, s.monitor.behind())
		if g.Enough(b, time.Now()) {
			return nil
		}
		until := g.Until()
		if until.IsZero() {
			until = s.journal.coverage.due()
		}
		if err := s.wait(ctx, until); err != nil {
			if g.Begun() {
				return nil // the changes in the batch are not read again
			}
			return err
		}
	}
}

// wait waits for more of the log, at most until then if that is set.
func (s *stream) wait(ctx context.Context, until time.Time) error {
	var late <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case <-s.dump.queue.Filled:
	case <-s.semiSync.released:
	case <-s.monitor.listed:
	case <-late:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// fill reads the events that have arrived, up to the limit of a batch.
func (s *stream) fill(ctx context.Context, b *source.Batch) error {
	defer s.catalog.done()
	ended, err := s.read(ctx, b)
	if err != nil {
		return err
	}
	s.monitor.reached(s.journal.file, s.journal.offset, s.journal.at)
	s.takePurged(ctx)
	s.journal.warnHeld(ctx)
	s.journal.warnForgotten(ctx)
	if err := s.takeListing(ctx); err != nil {
		return err
	}
	if stored, err := s.journal.coverage.storeNoted(ctx, ended != nil); err != nil || !stored {
		return err
	}
	if e, ok := s.semiSync.take(s.journal.take); ok {
		b.Pos = e.at.position()
		s.noteRead(e)
		return s.journal.coverage.reached(ctx, e.at)
	}
	if !s.journal.tx.open { // transactions that are prepared, or that no replica has yet, move no position
		if err := s.journal.coverage.reached(ctx, s.journal.at); err != nil {
			return err
		}
	}
	if ended != nil && len(b.Changes) == 0 && b.Pos == "" {
		return endOfLog{ended}
	}
	return nil
}

// takePurged adds the transactions to the position that the server counts as executed and has in no log, as after a restored dump, and
// records a gap. Without them, the next stream would seem to need log that is gone. The others among them were read, once all is read that the
// log had at that look. While the server applies changes of others and does not log them, there is no gap: there would be one each second.
// The status says then that they are missing: see notePartly.
func (s *stream) takePurged(ctx context.Context) {
	gone := s.monitor.purged.Load()
	if gone == nil || s.journal.tx.open || s.journal.isBefore(&gone.known) {
		return
	}
	s.monitor.purged.CompareAndSwap(gone, nil)
	if s.journal.passOver(gone.set) && !gone.applies {
		s.journal.coverage.note(ctx, s.journal.at, causeUnlogged, s.journal.coverage.all()...)
	}
}

// takeListing compares the register with a new listing of the server's tables. Within a transaction it waits for its end: the
// position is that before the transaction, and some of its rows may have been passed over.
func (s *stream) takeListing(ctx context.Context) error {
	if s.journal.tx.open || s.monitor.listing.Load() == nil {
		return nil
	}
	l := s.monitor.listing.Swap(nil)
	s.catalog.done() // the connection that an event has opened may not see a table that is new in the listing
	if s.journal.coverage.regains(l) {
		s.journal.tables.forget() // the catalog describes these tables now
		if s.journal.coverage.caughtUp {
			if err := s.journal.coverage.reconsider(ctx, s.journal.at, anyTable); err != nil {
				return err
			}
		}
	}
	return s.journal.coverage.discover(ctx, l, s.journal.at)
}

// read reads until the queue is empty or the batch is full. If the log has ended, ended says why.
func (s *stream) read(ctx context.Context, b *source.Batch) (ended, err error) {
	began := time.Now()
	for len(b.Changes) < source.MaxBatchChanges && b.Size() < source.MaxBatchBytes {
		e := s.waiting
		if e == nil {
			next, ok, ended := s.dump.queue.Pop()
			if !ok && ended == nil && s.restComes(ctx, began) {
				continue
			}
			if !ok {
				return ended, nil
			}
			e = &next
		}
		s.waiting = e
		err := s.journal.read(ctx, b, e)
		if errors.Is(err, errFull) {
			break
		}
		if err != nil {
			return nil, err
		}
		s.waiting = nil
		if err := s.takeListing(ctx); err != nil { // under load, each batch ends within a transaction
			return nil, err
		}
		s.catalog.done()
	}
	return nil, nil
}

// endOfLog wraps the error of the server, or of the connection, that has ended the log.
type endOfLog struct{ err error } //nolint:errname // says where an error is from, it is not one of its own

func (e endOfLog) Error() string { return e.err.Error() }
func (e endOfLog) Unwrap() error { return e.err }

// endCause returns why the server, or the connection, has ended the log. An err that is about something else stays as
// it is.
func (s *stream) endCause(err error) error {
	var end endOfLog
	if !errors.As(err, &end) || errors.Is(err, events.ErrClosed) {
		return err
	}
	return s.source.dumpFault(s.dump, s.server, end.err)
}

// Behind is described at source.Watched.
func (s *stream) Behind() (bytes int64, since time.Time) {
	return s.monitor.behind(), s.monitor.since()
}

// Confirm only validates the position: a server keeps its log by its own rules.
func (s *stream) Confirm(_ context.Context, p source.Position) error {
	if _, err := parsePosition(p); err != nil {
		return fmt.Errorf("confirming the position: %w", err)
	}
	return nil
}

// Close is described at source.Stream.
func (s *stream) Close() error {
	s.closing.Do(func() {
		s.cancel()
		s.dump.close()
		s.monitor.wait()
		if s.waiting != nil {
			s.waiting.Free()
			s.waiting = nil
		}
		s.journal.freePayload()
	})
	return nil
}
