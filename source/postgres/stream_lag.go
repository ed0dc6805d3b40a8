package postgres

import (
	"time"

	"github.com/jackc/pglogrepl"
)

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
	var rest pglogrepl.LSN
	end := s.streamedLSN

	switch {
	case s.decoder.InStream(): // the transaction is uncommitted, so none of it counts as lag
		s.streamedLSN = max(s.streamedLSN, s.changeLSN)
		end = s.streamedLSN
	case s.decoder.IsDecodingBufferedTx(): // its WAL is already read, so count the buffered changes
		end = s.decoder.CommitLSN
		rest = pglogrepl.LSN(s.decoder.BufferedBytesLeft())
	case s.decoder.Open && s.changeLSN < s.decoder.CommitLSN:
		end = s.decoder.CommitLSN
		rest = s.decoder.CommitLSN - s.changeLSN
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

// hasBacklog reports whether the server has so much left to send that throughput matters more than
// latency. Unlike the lag, it ignores what is received, but held back from the position.
func (s *stream) hasBacklog() bool {
	const minBacklogBytes = 1 << 20

	received := max(s.decoder.End, pglogrepl.LSN(s.openTxEnd.Load()))
	return s.monitor.lagBytes(received)+int64(s.openTxUnreadBytes.Load()) >= minBacklogBytes
}

// ClockOffset implements source.ClockReporter.
func (s *stream) ClockOffset() time.Duration { return s.monitor.clock.Offset() }

// Silence implements source.SilenceReporter.
func (s *stream) Silence() time.Duration { return s.watchdog.silence() }
