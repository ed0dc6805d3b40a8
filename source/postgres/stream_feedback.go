package postgres

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// feedbackInterval returns how often to send feedback: a third of wal_sender_timeout, but at most
// feedbackEvery. The server drops a connection that is silent for wal_sender_timeout.
func feedbackInterval(ctx context.Context, conn *pgconn.PgConn) (time.Duration, error) {
	ms, err := server.QueryInt(ctx, conn, "SELECT setting FROM pg_settings WHERE name = 'wal_sender_timeout'")
	if err != nil {
		return 0, server.Classify(err, "asking for wal_sender_timeout")
	}
	if ms == 0 { // no timeout
		return feedbackEvery, nil
	}

	third := time.Duration(ms) * time.Millisecond / 3
	return max(minFeedbackEvery, min(feedbackEvery, third)), nil
}

// Confirm implements source.Stream.
func (s *stream) Confirm(_ context.Context, p source.Position) error {
	at, err := server.ParsePosition(p)
	if err != nil {
		return fmt.Errorf("confirming the position: %w", err)
	}

	s.confirmed.Store(uint64(at.LSN))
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
	if err := send(s.conn.Conn(), appendStatusUpdate(updates, write, 0, checkpoint, now, ask)); err != nil {
		return server.Classify(err, "confirming the position to the server")
	}

	s.reported = write
	s.applied = checkpoint
	s.reportedAt = now
	if ask {
		s.unanswered++
	}
	return nil
}

func send(conn net.Conn, message []byte) error {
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

	if err := send(s.conn.Conn(), []byte{'c', 0, 0, 0, 4}); err != nil { // CopyDone
		return err
	}
	return s.awaitReadyForQuery()
}
