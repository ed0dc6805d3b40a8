package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/coalesce"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	feedbackEvery    = 5 * time.Second // or a third of wal_sender_timeout, which is 60 s by default
	minFeedbackEvery = 10 * time.Millisecond
	writeTimeout     = 10 * time.Second
	// silenceTimeout is how long the server may be silent before the stream asks, on another
	// connection, whether its walsender is still decoding. A live server answers a keepalive
	// request at once unless it is decoding a huge transaction. The watchdog detects a dead server
	// sooner, but cannot detect that only this connection is dead.
	silenceTimeout = 12 * time.Second
	// limitPollInterval is how often a position that waits for a poll of the catalog tries to move.
	limitPollInterval = 100 * time.Millisecond
)

// stream reads the WAL from one replication connection. Only the goroutine in stream.run uses the
// connection. That goroutine keeps running between calls to Next, so that the server gets feedback
// while Kafka is unavailable.
type stream struct {
	pipeline string
	log      *slog.Logger
	plugin   *plugin
	failover *failoverState

	conn     *pgconn.PgConn
	wire     *messageReader
	pacer    *coalesce.Pacer
	decoder  pgoutput.Decoder
	skipped  *capture.SkippedTables
	monitor  *monitor
	watchdog *watchdog
	watchers sync.WaitGroup // all goroutines but run

	feedbackEvery time.Duration
	serverVersion int           // server_version_num
	promotedAt    pglogrepl.LSN // see history.promotedAt
	// isDecoding asks the server whether our walsender is busy.
	isDecoding func(context.Context) (bool, error)

	requests          chan batchRequest
	confirm           chan struct{} // capacity 1; signals that there may be new feedback
	confirmed         atomic.Uint64 // the server may remove WAL before this LSN
	flushed           atomic.Uint64 // as much of confirmed as the server was told: see confirmGate
	gate              confirmGate
	reached           atomic.Uint64 // at.lsn, for other goroutines
	openTxEnd         atomic.Uint64 // commit LSN of the transaction that is being read; 0 if there is none
	openTxUnreadBytes atomic.Uint64 // bytes of that transaction that are still unread
	held              atomic.Int64  // see source.BatchLinger.HeldBytes
	cancel            context.CancelCauseFunc
	ended             chan struct{} // closed when the goroutine has ended; err is valid from then on
	err               error
	closed            bool // Close was called; only Close uses it

	// The fields below belong to the run goroutine.
	at        server.Position // position up to which Next has returned changes
	changeLSN pglogrepl.LSN   // LSN of the newest change
	published pglogrepl.LSN   // see failoverState.published
	// streamedLSN is how far the server had decoded when it sent the latest chunk of an in-progress
	// transaction.
	streamedLSN pglogrepl.LSN
	reported    pglogrepl.LSN // the write position of the last feedback
	applied     pglogrepl.LSN // its applied position
	reportedAt  time.Time
	receivedAt  time.Time
	unanswered  int       // keepalive requests sent since the server's last message
	askedAt     time.Time // when isDecoding last returned
	idleAt      time.Time // when it last found the walsender idle
	// pendingErr is an error that followed complete transactions in the same batch; the next call
	// to Next returns it. If the batch were dropped instead, an error that recurs in every run
	// would keep those transactions from ever reaching Kafka.
	pendingErr error

	opened time.Time
	// received is when the server's last message arrived, in nanoseconds since stream.opened. Other
	// goroutines read it. It is -1 while no call to Next is reading.
	received atomic.Int64
}

// The pipeline finds these interfaces by type assertion.
var _ interface {
	source.LagReporter
	source.ClockReporter
	source.SilenceReporter
} = (*stream)(nil)

// batchRequest is sent by Next to the goroutine in stream.run, to have a batch filled. That
// goroutine always replies on the done channel. To cancel a request, close its stop channel and
// then call interruptRead.
type batchRequest struct {
	batch *source.Batch
	stop  <-chan struct{}
	done  chan<- error
}

// errClosed is the cause with which Close cancels the stream's context. Later calls to Next return
// this error.
var errClosed = errors.New("the stream is closed")

// errStopped means that Next was cancelled while its batch was being filled. The stream stays open.
var errStopped = errors.New("stopped")

// run is the stream's goroutine. It owns the connection until ctx ends or the connection breaks.
func (s *stream) run(ctx context.Context) {
	defer close(s.ended)
	defer s.decoder.Close()
	defer func() {
		if s.err != nil {
			// Disconnect now. Close may be called much later, and the slot would stay active until
			// then.
			_ = s.conn.Conn().Close()
		}
	}()

	tick := time.NewTicker(s.feedbackEvery)
	defer tick.Stop()

	for s.err == nil {
		select {
		case <-ctx.Done():
			if cause := context.Cause(ctx); !errors.Is(cause, errClosed) {
				s.err = cause
			}
			return
		case r := <-s.requests:
			err := s.fillBatch(ctx, r)
			if !errors.Is(err, errStopped) {
				s.err = err
			}
			r.done <- err
		case <-s.confirm:
			if s.hasNewFeedback() {
				s.err = s.sendFeedback()
			}
		case <-tick.C:
			s.err = s.sendFeedback()
		}

		if s.err != nil && s.pendingErr != nil {
			s.err = s.pendingErr // the root cause: the server disconnected after this error
		}
	}
}

// Next implements source.Stream.
func (s *stream) Next(ctx context.Context, b *source.Batch) error {
	b.Reset()

	stop := context.AfterFunc(ctx, s.interruptRead)
	defer stop()

	done := make(chan error, 1)
	select {
	case s.requests <- batchRequest{b, ctx.Done(), done}:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-s.ended:
		return s.terminationError()
	}

	var err error
	select { // the run goroutine writes to b until it replies
	case err = <-done:
	case <-b.Busy:
		s.interruptRead()
		err = <-done
	}

	if errors.Is(err, errStopped) {
		return context.Cause(ctx)
	}

	last, _ := s.gate.state()
	b.Synchronous = last.Standbys != ""
	return faults.WithPipelineName(err, s.pipeline)
}

func (s *stream) terminationError() error {
	if s.err != nil {
		return faults.WithPipelineName(s.err, s.pipeline)
	}
	return errClosed
}

// interruptRead interrupts a blocking read. It may be called from any goroutine.
func (s *stream) interruptRead() {
	// The only failure is a closed connection, which ends the read as well.
	_ = s.conn.Conn().SetReadDeadline(time.Unix(1, 0))
}

// fillBatch reads until the batch is ready: see source.BatchLinger.
func (s *stream) fillBatch(ctx context.Context, r batchRequest) error {
	if s.pendingErr != nil {
		return s.pendingErr
	}

	// The connection is not read between calls to Next, so that time does not count as silence.
	s.resetServerSilenceTimer()
	defer s.received.Store(-1)
	defer s.held.Store(0)

	var g source.BatchLinger
	for {
		if err := s.decodeReceivedMessages(ctx, r.batch); err != nil {
			return err
		}

		g.InTx = s.decoder.Open && !s.decoder.InStream()
		if s.pendingErr != nil || g.IsBatchReady(r.batch, time.Now()) {
			return nil
		}

		s.held.Store(g.HeldBytes(r.batch))
		until := g.Deadline()
		switch {
		case !until.IsZero() || s.decoder.End <= s.at.LSN:
		case s.monitor.positionLimit() <= s.at.LSN:
			until = time.Now().Add(limitPollInterval)
		default:
			until = s.skipped.NextGapSaveTime()
		}

		err := s.receiveIntoBuffer(ctx, r.stop, g.Busy(), until)
		if err != nil && g.IsWaiting() {
			if !errors.Is(err, errStopped) {
				s.pendingErr = err
			}
			return nil // return the partial batch, because the server will not resend its changes
		}
		if err != nil {
			return err
		}
	}
}

// receiveIntoBuffer waits for more bytes from the server, and sends feedback when it is due. If the
// argument until is not zero, the wait ends at that time.
//
// A server that is busy decoding does not read from the connection. Hours of regular feedback would
// fill the socket buffers, and the connection would time out (see package peer). So after two
// unanswered keepalive requests, only new positions are sent.
//
// One request is not enough. The server may have read it without flushing the reply, and would then
// see no more feedback and time us out. The second request stays unread in the socket, and shows
// the server that we are alive.
func (s *stream) receiveIntoBuffer(ctx context.Context, stop, busy <-chan struct{}, until time.Time) error {
	if s.hasNewFeedback() || s.unanswered < 2 && time.Since(s.reportedAt) >= s.feedbackEvery {
		if err := s.sendFeedback(); err != nil {
			return err
		}
	}

	deadline := s.reportedAt.Add(s.feedbackEvery)
	if s.unanswered >= 2 {
		deadline = time.Now().Add(s.feedbackEvery)
	}
	deadline = timex.EarlierKnown(deadline, until)
	if err := s.conn.Conn().SetReadDeadline(deadline); err != nil {
		return fmt.Errorf("reading the WAL: %w", err)
	}

	// interruptRead works by expiring the read deadline, and SetReadDeadline above may have
	// overwritten that deadline. So check for each reason to interrupt: a stop, a cancellation, an
	// idle caller or a new confirmed position. An interruptRead after this point does end the read.
	select {
	case <-busy:
		return nil
	case <-stop:
		return errStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	default:
	}
	if s.hasNewFeedback() {
		return nil
	}

	if resumeAt := s.pacer.ResumeAt(s.wire.total, s.hasBacklog()); !resumeAt.IsZero() {
		pauseUntil(timex.EarlierKnown(resumeAt, until), busy)
		return nil
	}

	s.logLargeMessage(ctx)
	err := s.wire.fillBuffer()
	switch {
	case err == nil:
		s.resetServerSilenceTimer()
	case !errors.Is(err, os.ErrDeadlineExceeded):
		return server.Classify(err, "reading the WAL")
	case min(time.Since(s.receivedAt), time.Since(s.askedAt)) > silenceTimeout:
		return s.requireDecoding(ctx)
	}
	return nil
}

// pauseUntil waits for some milliseconds, or until the caller of Next can use the batch.
func pauseUntil(end time.Time, busy <-chan struct{}) {
	select {
	case <-busy:
	case <-time.After(time.Until(end)):
	}
}

// resetServerSilenceTimer records that the server has sent something.
func (s *stream) resetServerSilenceTimer() {
	s.receivedAt = time.Now()
	s.unanswered = 0
	s.received.Store(int64(s.receivedAt.Sub(s.opened)))
}

// timeSinceLastMessage returns how long the server has been silent during the current call to Next.
// It returns 0 if no call to Next is reading.
func (s *stream) timeSinceLastMessage() time.Duration {
	received := s.received.Load()
	if received < 0 {
		return 0
	}
	return time.Since(s.opened) - time.Duration(received)
}

// Close stops the stream's goroutine and ends replication. The server's reply shows that the server
// has read the last confirmed position and released the slot.
func (s *stream) Close() error {
	if s.closed {
		return nil
	}

	s.closed = true
	s.cancel(errClosed)
	s.interruptRead()
	<-s.ended
	s.watchers.Wait()

	// Close the socket directly. pgx would first send Terminate, but the walsender has already
	// ended replication.
	defer func() { _ = s.conn.Conn().Close() }()
	if s.err != nil || s.conn.IsClosed() {
		return nil // the connection is broken
	}

	if err := s.endReplication(); err != nil {
		return fmt.Errorf("closing the stream: %w", err)
	}
	return nil
}

// requireDecoding fails the second time during one silence that it finds the walsender idle. The
// first time, the walsender may have just finished a huge transaction, with its rows on their way.
func (s *stream) requireDecoding(ctx context.Context) error {
	busy, err := s.isDecoding(ctx)
	s.askedAt = time.Now()

	switch {
	case err != nil: // the server may be decoding, but have no free connection for the check
		s.log.WarnContext(ctx, "the server is silent, and the query that checks whether it is still decoding WAL failed", "err", err)
	case busy:
	case s.idleAt.After(s.receivedAt):
		return fmt.Errorf("the server has sent nothing for %v, and is not decoding its WAL", time.Since(s.receivedAt).Round(time.Second))
	default:
		s.idleAt = s.askedAt
	}
	return nil
}

// logLargeMessage logs a very large change before memory is allocated for it. If the node then runs
// out of memory, nothing else would explain the crash, and the next node would crash the same way.
func (s *stream) logLargeMessage(ctx context.Context) {
	const large = 64 << 20
	if size, err := s.wire.pendingMessageSize(); err == nil && size > max(large, len(s.wire.buf)) {
		s.log.WarnContext(ctx, "receiving a very large row change, which must be held entirely in memory",
			"bytes", size, "after", string(s.at.Encode()))
	}
}
