package mysql

import (
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// semiSync delays a checkpoint until the server has committed all transactions up to it. With
// semi-synchronous replication, the server sends a transaction to binlog readers immediately, but
// commits it only after a replica acknowledges it. If the server fails in between, the promoted
// replica may lack the transaction, and a checkpoint that includes it would be invalid there.
type semiSync struct {
	pending  chan struct{} // signaled when a position is waiting
	released chan struct{} // signaled when the position may be released

	mu              sync.Mutex
	waitsForReplica bool                   // the server waits for a replica before it commits
	done            binlog.Committed       // as of the last poll
	next            *binlog.TransactionEnd // the waiting position, or nil
	since           time.Time
}

func newSemiSync(waitsForReplica bool) *semiSync {
	return &semiSync{waitsForReplica: waitsForReplica, pending: make(chan struct{}, 1), released: make(chan struct{}, 1)}
}

// takeCommittedPosition returns the newest position that is safe to checkpoint. It returns false if
// there is no new position, or if the position's transactions are still waiting for a replica's
// acknowledgement. readLatest must return the end of the last transaction that the stream has read,
// or false if there is no new one.
func (s *semiSync) takeCommittedPosition(readLatest func() (binlog.TransactionEnd, bool)) (newest binlog.TransactionEnd, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.next == nil {
		e, moved := readLatest()

		// Two kinds of position are returned without waiting for the server's commit:
		//   - A file and offset without GTIDs. Such a position is useless after a failover anyway.
		//   - A MariaDB GTID position without a file name. This is either the stream's start
		//     position, which covers no newly read transaction, or a position in an InnoDB-based
		//     binlog, which is written as part of the commit.
		if !moved || !s.waitsForReplica || e.At.Kind == binlog.KindFile || e.At.Kind == binlog.KindMariaDB && e.File == "" {
			return e, moved
		}

		e.At = e.At.Clone() // the decoder mutates it
		s.next = &e
		s.since = time.Now()
	}

	if s.waitsForReplica && !s.done.Includes(s.next) {
		wait.Notify(s.pending)
		return binlog.TransactionEnd{}, false
	}

	newest = *s.next
	s.next = nil
	return newest, true
}

// setWaitsForReplica records whether the server waits for a replica before it commits. If it no
// longer does, the stream is woken up to checkpoint the position that was held back.
func (s *semiSync) setWaitsForReplica(replica bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.waitsForReplica = replica
	if !replica && s.next != nil {
		wait.Notify(s.released)
	}
}

func (s *semiSync) isEnabled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waitsForReplica
}

// updateCommittedPosition records how far the server has committed. It returns how long the pending
// checkpoint has been waiting for a commit, or 0 if none is waiting.
func (s *semiSync) updateCommittedPosition(committed binlog.Committed) (waited time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.done = committed
	switch {
	case s.next == nil:
		return 0
	case committed.Includes(s.next):
		wait.Notify(s.released)
		return 0
	}

	wait.Notify(s.pending)
	return time.Since(s.since)
}

// refreshLastCommittedPosition queries how far the server has committed, and updates semiSync.
func (m *monitor) refreshLastCommittedPosition(ctx context.Context, c *server.Session) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	done, err := c.QueryLastCommittedPosition(ctx)
	if err != nil {
		return err
	}

	const long = time.Minute
	waited := m.semiSync.updateCommittedPosition(done)
	if waited >= long && m.uncommitted < long {
		m.log.WarnContext(ctx, "the pipeline's binlog position cannot advance until a replica acknowledges the pending transactions, "+
			"or rpl_semi_sync_source_timeout expires", "since", waited.Round(time.Second))
	}

	m.uncommitted = waited
	return nil
}
