package postgres

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// readBufferSize is the size of the read buffer. Reading in large chunks matters as
// much for speed as decoding: one system call then returns thousands of rows.
const readBufferSize = 1 << 20

// maxFrame limits the size of a message. Postgres itself sends at most 1 GB.
const maxFrame = 1 << 30

// messageReader reads whole protocol messages from a connection in large reads, and does all
// buffering. During start-up and queries, pgx reads through Read, which never returns bytes past
// the end of a message. So no bytes are left in pgx's buffer when the stream takes over with
// nextMessage and fillBuffer.
type messageReader struct {
	r        io.Reader
	buf      []byte
	from, to int // buf[from:to] is not read yet
	left     int // bytes left of the message that Read is returning
}

// newFrontend is the BuildFrontend hook that makes pgx read the connection through w. It resets w,
// because pgx calls it again for each address that it tries.
func (w *messageReader) newFrontend(r io.Reader, to io.Writer) *pgproto3.Frontend {
	*w = messageReader{r: r, buf: make([]byte, readBufferSize)}
	return pgproto3.NewFrontend(w, to)
}

// Read returns at most the rest of one message.
func (w *messageReader) Read(p []byte) (int, error) {
	for w.left == 0 {
		if w.to-w.from >= 5 {
			size, err := w.messageSize()
			if err != nil {
				return 0, err
			}
			w.left = size
			break
		}
		if err := w.fillBuffer(); err != nil {
			return 0, err
		}
	}
	if w.from == w.to {
		if err := w.fillBuffer(); err != nil {
			return 0, err
		}
	}
	n := copy(p, w.buf[w.from:min(w.to, w.from+w.left)])
	w.from += n
	w.left -= n
	return n, nil
}

// nextMessage returns the next message if all of it has arrived. body is valid until fillBuffer.
func (w *messageReader) nextMessage() (kind byte, body []byte, ok bool, err error) {
	if w.to-w.from < 5 {
		return 0, nil, false, nil
	}
	size, err := w.messageSize()
	if err != nil || w.to-w.from < size {
		return 0, nil, false, err
	}
	kind, body = w.buf[w.from], w.buf[w.from+5:w.from+size]
	w.from += size
	return kind, body, true, nil
}

// messageSize returns the size of the message that starts at w.from, including its type byte.
func (w *messageReader) messageSize() (int, error) {
	size := int(binary.BigEndian.Uint32(w.buf[w.from+1:])) + 1
	if size < 5 || size > maxFrame {
		return 0, fmt.Errorf("reading from the server: a message of %d bytes is invalid", size)
	}
	return size, nil
}

// pendingMessageSize returns the size of the next message if its beginning has arrived, else 0.
func (w *messageReader) pendingMessageSize() (int, error) {
	if w.to-w.from < 5 || w.left > 0 {
		return 0, nil
	}
	return w.messageSize()
}

// logLargeMessage logs a very large change before memory is allocated for it. If the node then runs
// out of memory, nothing else would explain the crash, and the next node would crash the same way.
func (s *stream) logLargeMessage(ctx context.Context) {
	const large = 64 << 20
	if size, err := s.wire.pendingMessageSize(); err == nil && size > max(large, len(s.wire.buf)) {
		s.source.log.WarnContext(ctx, "receiving a very large row change, which must be held entirely in memory",
			"bytes", size, "after", string(s.at.position()))
	}
}

// fillBuffer reads once from the connection, after making room for the rest of the next message.
func (w *messageReader) fillBuffer() error {
	need, err := w.pendingMessageSize()
	if err != nil {
		return err
	}
	switch {
	case need > len(w.buf): // one row larger than the buffer
		grown := make([]byte, need)
		w.to = copy(grown, w.buf[w.from:w.to])
		w.from, w.buf = 0, grown
	case len(w.buf) > readBufferSize && need <= readBufferSize && w.to-w.from <= readBufferSize:
		small := make([]byte, readBufferSize)
		w.to = copy(small, w.buf[w.from:w.to])
		w.from, w.buf = 0, small
	case w.from > 0:
		w.to = copy(w.buf, w.buf[w.from:w.to])
		w.from = 0
	}
	n, err := w.r.Read(w.buf[w.to:])
	w.to += n
	if n > 0 {
		return nil // any error recurs on the next read
	}
	return err
}

// checkNoticeForSkippedChanges decodes a notice of the server, and returns an error if it means
// that changes were skipped.
func checkNoticeForSkippedChanges(body []byte) error {
	var m pgproto3.NoticeResponse
	if err := m.Decode(body); err != nil {
		return fmt.Errorf("reading a notice from the server: %w", err)
	}
	return errorIfServerSkippedChanges(&m)
}

// errorIfServerSkippedChanges returns an error for the warning that the server skipped changes, or
// nil for any other notice. The server skips changes that were written while the publication did
// not exist. Postgres 18 and later report that with a warning instead of an error.
func errorIfServerSkippedChanges(m *pgproto3.NoticeResponse) error {
	if m.Routine != "LoadPublications" && !strings.Contains(m.Message, "skipped loading publication") {
		// The notice is not about skipped changes. Its text may be localized, so the condition also
		// checks Routine, the name of the server's C function that raised the notice.
		return nil
	}
	fault := walOlderThanPublicationFault()
	fault.Operation, fault.Cause = "reading the WAL", fault.What
	fault.What, fault.Err = fault.Operation+": "+fault.Cause, fmt.Errorf("%s: %s", m.Severity, m.Message)
	return source.WrapInLostError(fault)
}

// parseErrorResponse returns the error in an ErrorResponse.
func parseErrorResponse(body []byte) error {
	var m pgproto3.ErrorResponse
	if err := m.Decode(body); err != nil {
		return fmt.Errorf("reading an error from the server: %w", err)
	}
	return classifyError(pgconn.ErrorResponseToPgError(&m), "reading the WAL")
}

// feedbackInterval returns how often to send feedback: a third of wal_sender_timeout, but at most
// feedbackEvery. The server drops a connection that is silent for wal_sender_timeout.
func feedbackInterval(ctx context.Context, conn *pgconn.PgConn) (time.Duration, error) {
	ms, err := queryInt(ctx, conn, "SELECT setting FROM pg_settings WHERE name = 'wal_sender_timeout'")
	if err != nil {
		return 0, classifyError(err, "asking for wal_sender_timeout")
	}
	if ms == 0 { // no timeout
		return feedbackEvery, nil
	}
	third := time.Duration(ms) * time.Millisecond / 3
	return max(minFeedbackEvery, min(feedbackEvery, third)), nil
}

// Confirm implements source.Stream.
func (s *stream) Confirm(_ context.Context, p source.Position) error {
	at, err := parsePosition(p)
	if err != nil {
		return fmt.Errorf("confirming the position: %w", err)
	}
	s.confirmed.Store(uint64(at.lsn))
	s.monitor.gatePoller.checkpointMoved()
	s.requestFeedback()
	return nil
}

// requestFeedback makes the stream's goroutine send positions that have changed.
func (s *stream) requestFeedback() {
	wait.Notify(s.confirm)
	s.interruptRead()
}

// hasNewFeedback reports whether a position has changed since the last feedback.
func (s *stream) hasNewFeedback() bool {
	checkpoint := s.confirmedLSN()
	write, flush := s.gate.positions(checkpoint)
	return write > s.reported || flush > s.flushedLSN() || checkpoint > s.applied
}

// flushedLSN returns the slot's position, once the server has processed our feedback.
func (s *stream) flushedLSN() pglogrepl.LSN { return pglogrepl.LSN(s.flushed.Load()) }

// confirmedLSN returns the LSN that was confirmed last.
func (s *stream) confirmedLSN() pglogrepl.LSN { return pglogrepl.LSN(s.confirmed.Load()) }

// sendFeedback advances the slot as far as the confirmGate allows. It always ends with a flush
// position of 0, which leaves the slot where it is, and makes us no candidate for a synchronous
// standby. The applied position is the checkpoint, for those who monitor replay_lsn. If the server
// has been silent, the feedback also requests a keepalive.
func (s *stream) sendFeedback() error {
	now := time.Now()
	checkpoint := s.confirmedLSN()
	write, flush := s.gate.positions(checkpoint)
	write = max(write, s.reported)
	ask := now.Sub(s.receivedAt) > s.feedbackEvery/2

	var updates []byte
	if flush > s.flushedLSN() {
		updates = appendStatusUpdate(updates, flush, flush, flush, now, false)
		s.flushed.Store(uint64(flush))
	}
	if err := s.send(appendStatusUpdate(updates, write, 0, checkpoint, now, ask)); err != nil {
		return classifyError(err, "confirming the position to the server")
	}

	s.reported, s.applied, s.reportedAt = write, checkpoint, now
	if ask {
		s.unanswered++
	}
	return nil
}

// requireDecoding fails the second time during one silence that it finds the walsender idle. The
// first time, the walsender may have just finished a huge transaction, with its rows on their way.
func (s *stream) requireDecoding(ctx context.Context) error {
	busy, err := s.isDecoding(ctx)
	switch s.askedAt = time.Now(); {
	case err != nil: // the server may be decoding, but have no free connection for the check
		s.source.log.WarnContext(ctx, "the server is silent, and the query that checks whether it is still decoding WAL failed", "err", err)
	case busy:
	case s.idleAt.After(s.receivedAt):
		return fmt.Errorf("the server has sent nothing for %v, and is not decoding its WAL", time.Since(s.receivedAt).Round(time.Second))
	default:
		s.idleAt = s.askedAt
	}
	return nil
}

func (s *stream) send(message []byte) error {
	conn := s.conn.Conn()
	if err := conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	_, err := conn.Write(message)
	return err
}

// appendStatusUpdate appends a standby status update as CopyData (manual, "Streaming
// Replication Protocol").
func appendStatusUpdate(m []byte, write, flush, applied pglogrepl.LSN, now time.Time, ask bool) []byte {
	m = append(m, 'd', 0, 0, 0, 38, 'r')
	for _, lsn := range []pglogrepl.LSN{write, flush, applied} {
		m = binary.BigEndian.AppendUint64(m, uint64(lsn))
	}
	m = binary.BigEndian.AppendUint64(m, uint64(now.UnixMicro()-pgoutput.Epoch))
	if ask {
		return append(m, 1)
	}
	return append(m, 0)
}

// endReplication sends the last confirmed position and CopyDone, and waits for ReadyForQuery. That
// reply shows that the server has read both messages and released the slot.
func (s *stream) endReplication() error {
	s.gate.close(time.Now())
	if err := s.sendFeedback(); err != nil {
		return err
	}
	if err := s.send([]byte{'c', 0, 0, 0, 4}); err != nil { // CopyDone
		return err
	}
	return s.awaitReadyForQuery()
}

// awaitReadyForQuery discards messages until the server is ready for a query, for at most
// closeTimeout.
func (s *stream) awaitReadyForQuery() error {
	if err := s.conn.Conn().SetReadDeadline(time.Now().Add(closeTimeout)); err != nil {
		return err
	}
	for {
		kind, _, ok, err := s.wire.nextMessage()
		switch {
		case err != nil:
			return err
		case ok && kind == 'Z':
			return nil
		case ok:
			continue
		}
		if err := s.wire.fillBuffer(); err != nil {
			return nil //nolint:nilerr // the server is busy decoding, or down; it will notice the closed connection
		}
	}
}

// Behind implements source.LagReporter.
func (s *stream) Behind() (bytes int64, since time.Time) {
	caughtUpAt := s.monitor.caughtUpAt.Load()
	if caughtUpAt == nil {
		return -1, time.Time{}
	}
	return s.unreadBytes() + s.held.Load(), *caughtUpAt
}

// updateUnreadBytes records how much of the open transaction remains, for unreadBytes.
func (s *stream) updateUnreadBytes() {
	end, rest := s.streamedLSN, pglogrepl.LSN(0)
	switch {
	case s.decoder.InStream(): // the transaction is uncommitted, so none of it counts as lag
		s.streamedLSN = max(s.streamedLSN, s.changeLSN)
		end = s.streamedLSN
	case s.decoder.IsDecodingBufferedTx(): // its WAL is already read, so count the buffered changes
		end, rest = s.decoder.CommitLSN, pglogrepl.LSN(s.decoder.BufferedBytesLeft())
	case s.decoder.Open && s.changeLSN < s.decoder.CommitLSN:
		end, rest = s.decoder.CommitLSN, s.decoder.CommitLSN-s.changeLSN
	}
	s.openTxEnd.Store(uint64(end))
	s.openTxUnreadBytes.Store(uint64(rest))
}

// unreadBytes returns how many bytes of WAL Next has not yet returned as changes. Normally this is
// the WAL after the stream's position. In the middle of a committed transaction, it is the unread
// part of that transaction plus the WAL after its commit.
func (s *stream) unreadBytes() int64 {
	end := max(s.reached.Load(), s.openTxEnd.Load())
	return s.monitor.lagBytes(pglogrepl.LSN(end)) + int64(s.openTxUnreadBytes.Load())
}
