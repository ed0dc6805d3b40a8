package store

import (
	"time"

	"github.com/kafkasync/kafkasync"
)

// committedAt returns a message's commit time by this process's clock. A message from the WAL or
// binlog has the database's time; a message from a backfill or a lookup has the leader's.
func (s *Store) committedAt(m *kafkasync.Message) time.Time {
	offset := s.leaderClock.Offset()
	if m.Pos != "" {
		offset += s.answer.Load().ClockOffset
	}
	return m.Committed.Add(-offset)
}

// dueAt returns the time from which a message counts as lag, by this process's clock.
func (s *Store) dueAt(m *kafkasync.Message) time.Time { return s.committedAt(m).Add(m.Delayed) }
